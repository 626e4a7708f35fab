//! Compression by volume and by directory.

use std::os::unix::fs::symlink;

use holdfast_tests::cluster::Mounted;
use holdfast_tests::{Claim, Room, claims, processes};
use nix::sys::signal::Signal;

use crate::site::Site;

pub(super) const CLAIMS: &[Claim] = &claims![
    120 => a_compressed_volume_stores_less_and_is_read_without_two_datanodes,
    120 => the_compression_of_a_directory_is_inherited_cloned_and_rolled_back,
];

const ALGORITHMS: &str = "[.[].chunks[].compression] | unique[]";

fn mount(room: &mut Room, site: &Site, link: &str, volume: &str) -> Mounted {
    let admin = room.cluster().admin_credential().unwrap();
    let mounted = room.cluster().mount_with(volume, &["-o", "asyncdirs", "--credential", admin.to_str().unwrap()]);
    symlink(mounted.point(), site.path().join(link)).unwrap();
    mounted
}

fn a_compressed_volume_stores_less_and_is_read_without_two_datanodes(room: &mut Room) {
    let site = Site::of(room.cluster());
    site.ok("holdfast volume create packed --code 4+2 --compression zstd; mkdir tree; cd tree
        seq 1200000 > text; head -c 5000001 /dev/urandom > random; cat random text > mixed; seq 200000 | split -l 999");
    let mounts = ["a", "b", "c"].map(|link| mount(room, &site, link, "packed"));
    site.ok("cp -r tree a; for file in tree/mixed a/tree/mixed; do
            dd if=tree/text of=$file bs=70001 seek=70 count=3 conv=notrunc,fsync; truncate -s 9000003 $file
        done; diff -r tree b/tree; dd if=b/tree/mixed bs=12k iflag=direct | cmp - tree/mixed");
    let shrank = ".[0] | .compression, .logical_bytes == .size_bytes, .stored_bytes < .logical_bytes / 2";
    assert_eq!(site.query("info a/tree/text", shrank), "zstd true true");
    assert_eq!(site.query("info a/tree/random", ".[0].encoded_bytes | . > 4900000 and . <= 5000001"), "true");

    // The first two shards of a chunk hold data.
    let disks = site.query("info a/tree/text", ".[0].chunks[0].shards[:2][].address");
    let datanodes = room.cluster().ready().processes.clone();
    let holders = datanodes.iter().filter(|it| disks.split(' ').any(|address| it.address == address));
    let pids = Vec::from_iter(holders.filter_map(|it| room.cluster().pid("datanode", it.index)));
    assert_eq!(pids.iter().filter(|pid| processes::signal(**pid, Signal::SIGSTOP)).count(), 2);
    site.ok("diff -r tree c/tree");
    assert!(pids.iter().all(|pid| processes::signal(*pid, Signal::SIGCONT)));
    mounts.into_iter().for_each(Mounted::unmount);
}

fn the_compression_of_a_directory_is_inherited_cloned_and_rolled_back(room: &mut Room) {
    let site = Site::of(room.cluster());
    site.ok("holdfast volume create partly --code 2+1; seq 300000 > text");
    let mounts = ["a", "b"].map(|link| mount(room, &site, link, "partly"));
    site.ok("mkdir -p a/logs/many; cp text a/logs/old; cp text a/plain; cd a/logs; ln -s ../plain link
        cd many; seq 1100 | xargs touch");
    site.fails("holdfast storage set partly/logs --class cold", "has no class 'cold'");
    site.fails("holdfast storage set partly/absent --compression lz4", "no such file");
    assert_eq!(site.query("storage set ./a/logs --compression lz4", ".compression, .inodes_count"), "lz4 1104");
    assert_eq!(site.query("info a/logs/many/*", "[.[].compression] | unique[]"), "lz4");
    site.wait_for("info a/logs/old", &format!("[{ALGORITHMS}] == [\"lz4\"]"));

    site.ok("mkdir a/logs/new; cp text a/logs/new; chattr +a a/logs/new/text; chattr -a a/logs/new/text");
    assert_eq!(site.query("info a/logs/new/text", ALGORITHMS), "lz4");
    assert_eq!(site.query("info a/plain", ALGORITHMS), "none");
    let shown = |path| site.query(&format!("storage show partly/{path}"), ".compression, .inherits_compression");
    site.ok("holdfast clone partly/logs/new partly/copy; holdfast clone partly/plain partly/logs/copy");
    assert_eq!(["copy/text", "logs/copy"].map(shown), ["lz4 false", "none true"]);
    site.wait_for("info a/logs/new/text a/copy/text", ".[0].extents == .[1].extents");

    site.ok("holdfast snapshot create partly/copy before; holdfast storage set partly/copy --compression inherit");
    site.fails("holdfast storage set partly/copy/.snapshots/before --compression zstd", "is in a snapshot");
    assert_eq!(shown("copy/text"), "none true");
    site.ok("holdfast snapshot rollback partly/copy before --yes");
    assert_eq!(["copy", "copy/text"].map(shown), ["lz4 false"; 2]);
    site.ok("for file in plain logs/old logs/copy logs/new/text copy/text; do cmp text b/$file; done");
    mounts.into_iter().for_each(Mounted::unmount);
}
