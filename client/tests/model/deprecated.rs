//! The forms of earlier releases give the results that they gave then.
#![allow(deprecated)]

use crate::cluster::{Cluster, in_virtual_time};
use crate::scenarios::{create, mount, read};
use bytes::Bytes;
use holdfast_client::{NewNode, SetAttributes};
use holdfast_common::{InodeId, Owner};

#[test]
fn a_walk_ends_before_the_first_name_that_is_not_a_directory() {
    in_virtual_time(async {
        let fs = mount(&Cluster::new(1, 0), "a").await;
        let outer = fs.create_node(InodeId::ROOT, b"outer", NewNode::Directory, 0o755, Owner::ROOT).await.unwrap();
        let inner = fs.create_node(outer.inode, b"inner", NewNode::Directory, 0o755, Owner::ROOT).await.unwrap();
        fs.create_node(inner.inode, b"file", NewNode::File, 0o644, Owner::ROOT).await.unwrap();
        let names = ["outer", "inner", "file", "x"].map(Bytes::from).to_vec();
        let (start, walked) = fs.walk(InodeId::ROOT, names).await.unwrap();
        assert_eq!(start, fs.get_attributes(InodeId::ROOT).await.unwrap());
        assert_eq!(walked.iter().map(|found| found.inode).collect::<Vec<_>>(), [outer.inode, inner.inode]);
        let page = fs.read_directory(InodeId::ROOT, 0, 10, false).await.unwrap();
        assert_eq!((page.len(), page.into_iter().next().unwrap().inode), (1, outer.inode));
    });
}

#[test]
fn created_attributes_include_writes_at_plain_offsets_until_another_mount_changes_the_file() {
    in_virtual_time(async {
        let cluster = Cluster::new(1, 0);
        let (a, b) = (mount(&cluster, "a").await, mount(&cluster, "b").await);
        let (inode, handle) = create(&a, "file").await;
        a.write(handle, 0, Bytes::from("text"), false).await.unwrap();
        a.write(handle, 2, Bytes::from("sts"), false).await.unwrap();
        assert_eq!(a.created_attributes(inode).map(|attributes| attributes.size_bytes), Some(5));
        assert_eq!(read(&a, handle).await, b"tests");
        b.set_attributes(inode, SetAttributes { mode: Some(0o600), ..SetAttributes::default() }).await.unwrap();
        assert_eq!(a.created_attributes(inode), None);
    });
}
