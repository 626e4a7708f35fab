//! The small files that say whose a directory is (`docs/internals/formats/superblocks.md`).

use std::fmt::Debug;
use std::path::Path;
use std::sync::LazyLock;

use holdfast_common::checksum::crc32c;
use holdfast_common::proof::ClusterSecret;
use holdfast_common::{ClusterId, DiskId, FormatNonce, NodeId};
use holdfast_datanode::{DiskSuperblock, NODE_KIND};
use holdfast_node::NodeSuperblock;
use holdfast_node::superblock::{FILE_NAME, SECOND_NAME, SuperblockError};
use tempfile::TempDir;

use crate::damage::put_checksum;
use crate::edits::edit;
use crate::input::Input;

const CLUSTER: ClusterId = ClusterId([3; 16]);
const NONCE: FormatNonce = FormatNonce(8);

/// The files of a node and of a disk, as the real code writes them.
static WRITTEN: LazyLock<[Vec<u8>; 2]> = LazyLock::new(|| {
    let node = NodeSuperblock {
        cluster: CLUSTER,
        node: NodeId(5),
        generation: 9,
        secret: ClusterSecret([4; 32]),
        format_nonce: NONCE,
        heartbeat_interval_ms: 500,
        log: Some([6; 16]),
    };
    let disk = DiskSuperblock { cluster: CLUSTER, node: NodeId(5), disk: DiskId(7), ..DiskSuperblock::fresh(NONCE) };
    let directory = directory();
    let written = |write: &dyn Fn(&Path) -> Result<(), SuperblockError>| {
        write(directory.path()).expect("the file system is in memory");
        std::fs::read(directory.path().join(FILE_NAME)).expect("just written")
    };
    [written(&|path| node.write(path, NODE_KIND)), written(&|path| disk.write(path))]
});

/// In memory: a sync costs nothing there.
fn directory() -> TempDir {
    tempfile::tempdir_in("/dev/shm").expect("the file system is in memory")
}

/// The first byte says of which of the two copies there are, and whether the rest is a copy or edits of a valid one.
pub(crate) fn run(bytes: &[u8]) {
    let mut input = Input::new(bytes);
    let kind = input.byte();
    let mut file = WRITTEN[usize::from(kind & 1)].clone();
    if kind & 2 == 0 {
        edit(&mut file, &mut input);
    } else {
        file = input.rest().to_vec();
    }
    if let Some(end) = file.len().checked_sub(4).filter(|_| kind & 4 == 0) {
        let checksum = crc32c(&file[..end]);
        put_checksum(&mut file, end, checksum);
    }
    let directory = directory();
    let path = directory.path();
    for name in if kind & 8 == 0 { &[FILE_NAME, SECOND_NAME][..] } else { &[SECOND_NAME] } {
        std::fs::write(path.join(name), &file).expect("the file system is in memory");
    }
    check(path, |path| NodeSuperblock::read(path, NODE_KIND), |node, path| node.write(path, NODE_KIND));
    check(path, DiskSuperblock::read, DiskSuperblock::write);
}

/// An accepted superblock reads back equally after it was written again.
fn check<S: PartialEq + Debug>(
    path: &Path,
    read: impl Fn(&Path) -> Result<S, SuperblockError>,
    write: impl Fn(&S, &Path) -> Result<(), SuperblockError>,
) {
    match read(path) {
        Ok(superblock) => {
            write(&superblock, path).expect("the file system is in memory");
            assert_eq!(read(path).expect("just written"), superblock);
        }
        Err(error) => assert!(!error.to_string().is_empty(), "a person is told"),
    }
}
