//! Deduplication on demand and by schedule.

use holdfast_tests::cluster::Mounted;
use holdfast_tests::{Claim, Cluster, Room, claims};

use crate::site::Site;

pub(super) const CLAIMS: &[Claim] = &claims![
    120 => dedupe_frees_copies_in_files_and_snapshots_and_changes_no_file,
    120 => dedupe_runs_one_at_a_time_and_its_schedule_is_executed,
];

const MIB: u64 = 1 << 20;

fn mount(cluster: &Cluster, volume: &str) -> Mounted {
    // A run skips small files until they have left the metanodes.
    cluster
        .mount_with(volume, &["-o", "noinline", "--credential", cluster.admin_credential().unwrap().to_str().unwrap()])
}

/// Mounts a new volume as `m`, with two copies of the local file `image`, which is compressible.
fn copies(cluster: &Cluster, volume: &str, options: &str) -> (Site, Mounted) {
    let site = Site::of(cluster);
    site.ok(&format!("holdfast volume create {volume} {options}; head -c 9M /dev/urandom | base64 -w0 > image"));
    let mounted = mount(cluster, volume);
    site.ok(&format!(
        "ln -s '{}' m; for it in base copy; do cp image m/$it; sync m/$it; done",
        mounted.point().display()
    ));
    (site, mounted)
}

fn dedupe_frees_copies_in_files_and_snapshots_and_changes_no_file(room: &mut Room) {
    let cluster = room.cluster();
    let (site, mounted) = copies(cluster, "twins", "--compression zstd");
    site.ok("head -c 5000 /dev/urandom > small; cp small m/a; cp small m/b; holdfast sync m/
        cp image changed; printf ! | dd of=changed bs=1 seek=5000000 conv=notrunc; cp changed m/
        holdfast snapshot create twins old; truncate -s 0 m/copy; chattr +i m/base; holdfast snapshot create twins before
        holdfast volume set twins --mode read-only");
    let stored = || site.query("fsck twins", ".stored_bytes").parse::<u64>().unwrap();
    let attributes = || site.ok("stat -c '%i %s %b %y %z' m/*");
    let (former_bytes, former_attributes) = (stored(), attributes());
    let duplicate_bytes = 24 * MIB - 65_536 + 5000;
    for (option, expected) in [("--dry-run", duplicate_bytes), ("", duplicate_bytes), ("", 0)] {
        let totals = site.query(
            &format!("dedupe run twins {option}"),
            ".duplicate_bytes, .skipped_bytes, .known_bytes == .scanned_bytes",
        );
        assert_eq!(totals, format!("{expected} 0 {}", option.is_empty()));
    }
    assert!(stored() < former_bytes / 2, "whole chunks are freed without repacking");
    assert_eq!(attributes(), former_attributes);
    site.ok("holdfast volume set twins --mode read-write; holdfast snapshot create twins after");
    assert_eq!(site.ok("holdfast snapshot diff twins before after"), "");
    site.ok("for it in changed m/changed; do echo new | dd of=$it conv=notrunc; done; rm m/a");
    mounted.unmount();
    let fresh = mount(cluster, "twins");
    site.ok(&format!("ln -sfn '{}' m", fresh.point().display()));
    site.ok(
        "cmp image m/base; cmp image m/.snapshots/old/copy; cmp changed m/changed; cmp small m/b; holdfast fsck twins",
    );
    fresh.unmount();
}

fn dedupe_runs_one_at_a_time_and_its_schedule_is_executed(room: &mut Room) {
    let (site, mounted) = copies(room.cluster(), "weekly", "");
    mounted.unmount();
    site.ok("holdfast credential create weekly --volume weekly --out client.pem");
    site.fails("holdfast dedupe run weekly --credential client.pem", "access denied");
    site.fails("holdfast dedupe schedule weekly --every 0s", "at least 1s");

    let (slow, status) = (site.spawn("holdfast dedupe run weekly --rate 1K"), "dedupe status weekly");
    site.wait_for(status, r#".run.state == "hashing""#);
    site.fails("holdfast dedupe run weekly", "another run is in progress");
    let killed = site.query(status, ".run.client");
    drop(slow);
    // With the hashes of the first run, it would get far enough to share data.
    let slow = site.spawn("env HOLDFAST_DEDUPE_DIR=$PWD/other-hashes holdfast dedupe run weekly --rate 1K");
    site.wait_for(status, &format!(".run.client != {killed}"));
    assert!(!slow.stop());
    site.wait_for(status, r#".run.error == "interrupted""#);

    site.ok("holdfast dedupe schedule weekly --every 7d");
    site.wait_for("dedupe status", r#"any(.volume == "weekly" and .run.state == "done")"#);
    let result = ".run.scheduled, .run.totals.duplicate_bytes, ((.next_ns - .run.updated_ns) / 864e11 | round)";
    assert_eq!(site.query(status, result), format!("true {} 7", 12 * MIB));
    assert_eq!(site.query("dedupe schedule weekly --off", ".next_ns"), "null");
}
