//! The warning about stores through a mapping beside another mount's writes.

use holdfast_tests::posix::Mapping;
use holdfast_tests::sharing::open;
use holdfast_tests::wait::{self, seconds};
use holdfast_tests::{Claim, Room, Run, claims};
use std::os::unix::fs::{FileExt, MetadataExt};

pub(crate) const CLAIMS: &[Claim] = &claims![120 => a_mount_warns_of_a_mapping_only_beside_another_writer];

const METRICS: &str = "127.0.0.1:7413";
const WARNING: &str = "changed through a shared mapping";

fn conflicts_count() -> u64 {
    let metrics = Run::shell(&format!("curl -sS --noproxy '*' http://{METRICS}/metrics")).ok();
    metrics.lines().find_map(|it| it.strip_prefix("holdfast_mount_mapping_conflicts_total ")).unwrap().parse().unwrap()
}

fn a_mount_warns_of_a_mapping_only_beside_another_writer(room: &mut Room) {
    let (there, here, mount) = room.directory_twice_with(&["-o", &format!("metrics={METRICS}")]);
    let file = open(&here.join("rows"));
    file.set_len(4096).unwrap();
    let mut map = Mapping::new(&file, 4096, true).unwrap();
    let other = open(&there.join("rows"));
    for byte in 1..4 {
        map.bytes()[0] = byte;
        map.sync().unwrap();
        file.write_all_at(&[byte], 1).and_then(|()| other.write_all_at(&[byte], 2)).unwrap();
        assert_eq!(map.bytes()[..3], [byte; 3]);
    }
    assert_eq!(conflicts_count(), 0, "ordinary writes and synced stores are safe");
    assert!(!mount.said().contains(WARNING));

    // The kernel may write a page back by itself before the other write comes.
    wait::for_state("conflicts are counted", seconds(60), || {
        map.bytes()[0] ^= 1;
        other.write_all_at(&[9], 2).unwrap();
        conflicts_count() >= 3
    });
    let (said, named) = (mount.said(), format!("inode={} file=\"rows\"", file.metadata().unwrap().ino()));
    let warnings = Vec::from_iter(said.lines().filter(|line| line.contains(WARNING)));
    assert!(matches!(warnings[..], [only] if only.contains(&named)), "{said}");
}
