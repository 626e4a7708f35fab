//! Data directories that former builds wrote (`tests/golden/`): each opens and reads back equal.

use holdfast_tests::hosts::Hosts;
use holdfast_tests::variables::short_or_long;
use holdfast_tests::{Claim, Cluster, Room, claims, golden};
use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;

const CLAIMS: &[Claim] = &claims![
    450 => every_feature_of_a_released_cluster_is_unchanged_and_usable,
    430 => what_former_builds_wrote_reads_back_equal,
    120 => volumes_that_a_long_name_has_stopped_start_with_nothing_lost,
    60 => a_directory_of_a_newer_format_is_refused_with_a_sentence,
];

/// More would not be one sentence.
const SENTENCE_BYTES_MAX: usize = 400;
/// Builds that only the long form writes to. The short form reads their archives in `features/`, and uses earlier and later ones.
const LONG_BUILDS: [&str; 3] = ["b5365c1", "0a5a01f", "08d2674"];

pub(crate) fn claims() -> Vec<Claim> {
    CLAIMS.to_vec()
}

fn is_used(manifest: &Path) -> bool {
    !LONG_BUILDS.iter().any(|build| manifest.file_stem().unwrap() == *build) || short_or_long(false, true)
}

fn what_former_builds_wrote_reads_back_equal(room: &mut Room) {
    room.drop_cluster();
    for manifest in manifests(&golden::directory()).into_iter().filter(|it| is_used(it)) {
        eprintln!("{}", manifest.display());
        let mut cluster = Cluster::prepare(&[]);
        golden::unpack(&manifest.with_extension("tar.xz"), &cluster.data());
        cluster.up();
        reads_back_equal(&mut cluster, &manifest);
    }
}

fn every_feature_of_a_released_cluster_is_unchanged_and_usable(_: &mut Room) {
    for manifest in manifests(&golden::features_directory()) {
        let mut hosts = Hosts::new(1);
        let host = hosts.host(1);
        golden::unpack(&manifest.with_extension("tar.xz"), &host.path(golden::HOST_DATA));
        fs::copy(&manifest, host.path("/srv/home/expected")).unwrap();
        golden::run_script(host, &golden::features_directory(), if is_used(&manifest) { "check" } else { "compare" });
    }
}

fn volumes_that_a_long_name_has_stopped_start_with_nothing_lost(_: &mut Room) {
    let (mut hosts, directory) = (Hosts::new(1), golden::directory().join("stopped"));
    let host = hosts.host(1);
    golden::unpack(&directory.join("08d2674.tar.xz"), &host.path(golden::HOST_DATA));
    golden::run_script(host, &directory, "check");
}

fn a_directory_of_a_newer_format_is_refused_with_a_sentence(room: &mut Room) {
    /// Offset of a superblock's version.
    const VERSION_AT: u64 = 8;
    /// Superblocks have one copy in it, so that no other takes the place of the changed one.
    const BUILD: &str = "f335d94.tar.xz";
    room.drop_cluster();
    for superblock in ["superblock", "meta-2/superblock", "data-3/disk/superblock"] {
        let mut cluster = Cluster::prepare(&[]);
        golden::unpack(&golden::directory().join(BUILD), &cluster.data());
        let file = OpenOptions::new().write(true).open(cluster.data().join(superblock)).unwrap();
        file.write_all_at(&[200], VERSION_AT).unwrap();
        let status = cluster.try_up().expect_err("a version that nobody knows was opened");
        is_refused_with_a_sentence(&cluster, status);
    }
}

fn manifests(directory: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let mut manifests: Vec<_> = files.filter(|path| path.extension().is_some_and(|e| e == "manifest")).collect();
    manifests.sort();
    assert!(!manifests.is_empty(), "no golden directory in {}", directory.display());
    manifests
}

fn is_refused_with_a_sentence(cluster: &Cluster, status: ExitStatus) {
    let said = cluster.said();
    let said = said.trim_end();
    assert!(!status.success(), "it ended without being ready, as if all were well: {said}");
    assert!(said.starts_with("holdfast: "), "refused without saying so: {status}: {said}");
    assert!(!said.contains('\n') && said.len() <= SENTENCE_BYTES_MAX, "refused with more than a sentence:\n{said}");
}

fn reads_back_equal(cluster: &mut Cluster, manifest: &Path) {
    let expected = fs::read_to_string(manifest).unwrap();
    let same = |found: &str, when: &str| {
        let differ: Vec<_> = expected.lines().zip(found.lines()).filter(|(old, new)| old != new).take(5).collect();
        assert!(expected == found, "{when}, {} holds something else (then, now): {differ:#?}", manifest.display());
    };
    same(&golden::describe(&cluster.mount()), "as it was found");
    // It is a cluster like any other: it takes what is new and keeps what is old.
    fs::write(cluster.mount().join("new"), vec![7; 3_000_000]).unwrap();
    cluster.stop();
    cluster.up();
    assert_eq!(fs::read(cluster.mount().join("new")).unwrap(), vec![7; 3_000_000]);
    fs::remove_file(cluster.mount().join("new")).unwrap();
    same(&golden::describe(&cluster.mount()), "after a write and a restart");
    cluster.stop();
}
