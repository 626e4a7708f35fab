//! Compression, encryption, a change of code, deduplication and a failure at once, under programs that verify what they read.

use std::thread::ScopedJoinHandle;

use holdfast_tests::health::wait_until_well;
use holdfast_tests::wait::{self, seconds};
use holdfast_tests::{Claim, Room, claims};

use super::encryption::{mount, start_encrypted};
use crate::site::Site;

/// The other modules test each of these alone.
pub(super) const LONG_CLAIMS: &[Claim] =
    &claims![400 => fsx_and_fio_pass_on_a_compressed_encrypted_volume_that_is_recoded_and_deduplicated];

/// The blocks differ, and compress to about half.
const FIO: &str = "fio --name=job --rw=randwrite --bs=16k --size=4M --direct=1 --fallocate=none --fsync=16 --verify=crc32c \
    --verify_fatal=1 --verify_state_save=0 --refill_buffers --buffer_compress_percentage=50";
const FSX: &str = "PATH=$PATH:${CARGO_HOME:-~/.cargo}/bin fsx -f fsx.toml -N 300 -P .";
const FSX_SETTINGS: &str = "flen = 1048576\n[weights]\nclose_open = 1\ninvalidate = 1\nfsync = 2\npunch_hole = 1\n\
    posix_fadvise = 2\ncopy_file_range = 1\n";

/// Ends the programs, also when the test fails.
struct Stop<'a>(&'a Site);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        let _ = std::fs::write(self.0.path().join("stop"), "");
    }
}

/// Runs a program until the file `stop` exists, and once more.
fn repeat(site: &Site, line: &str) {
    for round in 1.. {
        let is_last = site.path().join("stop").exists();
        site.ok(&format!("round={round}; {line}"));
        if is_last {
            return;
        }
    }
}

fn fsx_and_fio_pass_on_a_compressed_encrypted_volume_that_is_recoded_and_deduplicated(_: &mut Room) {
    let (cluster, site) = start_encrypted(&["--master-key-file=SITE/key"]);
    std::fs::write(site.path().join("fsx.toml"), FSX_SETTINGS).unwrap();
    site.ok(&format!(
        "holdfast volume set demo --compression zstd; {FIO} --filename=demo/a
         for copy in b c; do dd if=demo/a of=demo/$copy bs=1M conv=fsync; done
         dd if=numbers of=demo/again bs=1M conv=fsync"
    ));
    let verify = |top: &str| format!("for file in a b c; do {FIO} --filename='{top}'/$file --verify_only; done");
    let programs = [
        format!("{FSX} -S $round demo/fsx"),
        format!("{FIO} --filename=demo/fio --randseed=$round --rate=4M; {}", verify("demo")),
    ];
    std::thread::scope(|scope| {
        let (site, _stop) = (&site, Stop(&site));
        let running = programs.each_ref().map(|line| scope.spawn(move || repeat(site, line)));
        wait::for_state("the programs run", seconds(60), || {
            ["fsx", "fio"].iter().all(|it| cluster.mount().join(it).exists())
        });
        site.ok("holdfast volume set demo --code 4+2");
        let dedupe = scope.spawn(|| site.ok("holdfast dedupe run demo --json > first"));
        cluster.wait_for_another("datanode", 0, cluster.kill("datanode", 0), seconds(60));
        dedupe.join().unwrap();
        // The first pass skips the blocks that were being moved.
        site.wait_for("volume show demo", ".classes[0].stored_bytes == .stored_bytes");
        site.ok(
            "holdfast dedupe run demo --json > second; jq -es 'map(.duplicate_bytes) | add >= 8 * 1048576' first second",
        );
        assert!(!running.iter().any(ScopedJoinHandle::is_finished));
    });
    site.wait_for(
        "volume show demo",
        ".encrypted and .encoded_bytes < 0.8 * .logical_bytes and .classes[0].stored_bytes == .stored_bytes",
    );
    wait_until_well(|| cluster.admin(&["status", "--json"]));
    site.ok("holdfast fsck demo --verify-data");

    // Only the new code survives this.
    (1..3).for_each(|index| cluster.destroy("datanode", index));
    let fresh = mount(&cluster, &site, "demo", "admin.pem", "rw");
    let top = fresh.point().to_str().unwrap();
    site.ok(&format!("{}; cmp numbers '{top}/numbers'; cmp numbers '{top}/again'; diff -r demo/ '{top}'", verify(top)));
}
