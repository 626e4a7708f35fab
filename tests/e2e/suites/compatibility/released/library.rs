//! The library calls of earlier releases give the results that they gave then, on a real cluster.
#![allow(deprecated)]

use holdfast_client::{FileSystem, MountConfig, NewNode, OpenMode, Sabotage};
use holdfast_common::{InodeId, Owner};
use holdfast_tests::Room;
use holdfast_tests::wait::{self, seconds};
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;

pub(super) fn deprecated_library_calls_still_work(room: &mut Room) {
    let cluster = room.cluster();
    let config = MountConfig {
        volmgr: cluster.ready().volmgr.clone(),
        volume: "demo".to_owned(),
        client_key: b"library".to_vec(),
        description: "library".to_owned(),
        read_only: false,
        memory_bytes: 64 << 20,
        inline_bytes_max: 0,
        sabotage: Sabotage::None,
    };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let volume = runtime.block_on(FileSystem::mount(config)).unwrap();
    let directory = runtime.block_on(walk_and_list(&volume));

    let mode = OpenMode { read: true, write: true, ..OpenMode::default() };
    let (file, handle) = runtime.block_on(volume.create(directory, b"new", 0o644, Owner::ROOT, true, mode)).unwrap();
    runtime.block_on(volume.write(handle, 0, "text".into(), false)).unwrap();
    runtime.block_on(volume.write(handle, 2, "sts".into(), false)).unwrap();
    // A lease that a busy machine renews late gives `None` for a moment.
    let known = wait::until(seconds(30), || volume.created_attributes(file.inode));
    assert_eq!(known.map(|attributes| attributes.size_bytes), Some(5));
    let path = cluster.mount().join("outer/new");
    assert_eq!(fs::read(&path).unwrap(), b"tests");
    fs::set_permissions(&path, Permissions::from_mode(0o600)).unwrap();
    assert_eq!(volume.created_attributes(file.inode), None);
    runtime.block_on(volume.shutdown()).unwrap();
    room.drop_cluster();
}

/// Returns the directory `outer`.
async fn walk_and_list(volume: &FileSystem) -> InodeId {
    let make = async |parent, name: &str, node| {
        volume.create_node(parent, name.as_bytes(), node, 0o755, Owner::ROOT).await.unwrap().inode
    };
    let outer = make(InodeId::ROOT, "outer", NewNode::Directory).await;
    let inner = make(outer, "inner", NewNode::Directory).await;
    make(inner, "file", NewNode::File).await;
    let names = vec!["outer".into(), "inner".into(), "file".into(), "beyond".into()];
    let (start, walked) = volume.walk(InodeId::ROOT, names).await.unwrap();
    assert_eq!(start, volume.get_attributes(InodeId::ROOT).await.unwrap());
    assert_eq!(walked.iter().map(|found| found.inode).collect::<Vec<_>>(), [outer, inner]);
    let page = volume.read_directory(outer, 0, 10, false).await.unwrap();
    assert_eq!((page.len(), page.into_iter().next().unwrap().inode), (1, inner));
    outer
}
