//! Exports of volumes whose small files are repacked afterwards.

use super::{chunks_of, chunks_on_disks};
use holdfast_tests::block::run_of_blocks;
use holdfast_tests::posix::write_synced;
use holdfast_tests::wait::{self, seconds};
use holdfast_tests::{Cluster, Room};
use std::fs;

const FILES: u64 = 40;

fn content(file: u64) -> Vec<u8> {
    run_of_blocks(file, 0, 5, 1)
}

/// A volume of small files, and its export.
struct Exported {
    name: &'static str,
    file: String,
    /// (volume, chunk) of each file.
    chunks: Vec<(u64, u64)>,
}

impl Exported {
    fn new(cluster: &Cluster, name: &'static str, flags: &[&str]) -> Self {
        let volume = cluster.admin_json(&["volume", "create", name, "--json"])["id"].as_u64().unwrap();
        let mounted = cluster.mount_with(name, &["-o", "noinline"]);
        let paths = (0..FILES).map(|file| mounted.point().join(file.to_string()));
        paths.clone().zip(0..).for_each(|(path, file)| write_synced(&path, &content(file)).unwrap());
        let chunks = paths.step_by(13).flat_map(|path| chunks_of(&path)).map(|chunk| (volume, chunk)).collect();
        mounted.unmount();
        let file = cluster.root().join(name).with_extension("metadata").display().to_string();
        cluster.admin_ok(&[&["volume", "export-metadata", name, &file], flags].concat());
        Self { name, file, chunks }
    }

    fn is_deleted(&self, cluster: &Cluster) -> bool {
        chunks_on_disks(cluster).iter().all(|(volume, _, chunk)| !self.chunks.contains(&(*volume, *chunk)))
    }

    fn holds(&self, cluster: &Cluster) -> serde_json::Value {
        cluster.admin_json(&["volume", "holds", self.name, "--json"])
    }

    fn import<'a>(&'a self, flags: &[&'a str]) -> Vec<&'a str> {
        [&["volume", "import-metadata", self.name, &self.file], flags].concat()
    }

    fn readable_count(&self, cluster: &Cluster) -> u64 {
        let mounted = cluster.mount_again(self.name);
        let is_right = |file: &u64| fs::read(mounted.point().join(file.to_string())).ok() == Some(content(*file));
        let count = (0..FILES).filter(is_right).count() as u64;
        mounted.unmount();
        count
    }
}

pub(super) fn a_held_export_restores_repacked_files_and_one_without_a_hold_is_refused(_: &mut Room) {
    let cluster = Cluster::start_with_short_timers();
    // Nothing is repacked before its export.
    cluster.admin_ok(&["pause-healing"]);
    let held = Exported::new(&cluster, "held", &[]);
    let released = Exported::new(&cluster, "released", &["--hold", "1h"]);
    let unheld = Exported::new(&cluster, "unheld", &["--hold", "0"]);
    cluster.admin_ok(&["resume-healing"]);
    let all_bytes = FILES * 3 * content(0).len() as u64;
    wait::for_state("the files are repacked, and their old chunks retained", seconds(120), || {
        [&held, &released].iter().all(|volume| volume.holds(&cluster)["retained_bytes"] == all_bytes)
    });
    wait::for_state("the volume shows that space", seconds(30), || {
        cluster.admin_json(&["volume", "show", "held", "--json"])["retained_bytes"] == all_bytes
    });
    let hold = released.holds(&cluster)["holds"][0].clone();
    assert_eq!(hold["expires_ns"].as_i64().unwrap() - hold["created_ns"].as_i64().unwrap(), 3_600_000_000_000);
    cluster.admin_ok(&["volume", "release-hold", "released", hold["id"].as_str().unwrap()]);
    wait::for_state("chunks without a hold are deleted", seconds(120), || {
        released.is_deleted(&cluster) && unheld.is_deleted(&cluster)
    });

    assert_eq!(cluster.admin_json(&held.import(&["--yes", "--json"]))["unrestorable_files"], 0);
    assert_eq!(held.readable_count(&cluster), FILES);
    assert_eq!(held.holds(&cluster)["holds"].as_array().unwrap().len(), 1, "the export stays protected");

    for flags in [&["--dry-run"][..], &["--yes"], &["--yes", "--force"]] {
        let refused = cluster.admin(&unheld.import(flags));
        let is_told =
            refused.stderr.contains("would destroy 40 files") && refused.stderr.contains("--discard-unchanged-files");
        assert!(refused.status.unwrap().code() == Some(1) && is_told, "{}", refused.describe());
    }
    assert_eq!(unheld.readable_count(&cluster), FILES);
    assert_eq!(unheld.holds(&cluster)["holds"].as_array().unwrap().len(), 0, "the check leaves no hold behind");
    let done = cluster.admin_json(&unheld.import(&["--yes", "--discard-unchanged-files", "--json"]));
    assert_eq!([&done["unrestorable_files"], &done["unrestorable_unchanged_files"]], [FILES, FILES]);
}
