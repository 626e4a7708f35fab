//! A close commits its file.

use crate::cluster::{Cluster, in_virtual_time};
use crate::handover::{crash, kept};
use crate::scenarios::{READ, create, mount, read, write};
use holdfast_client::tree::Tree;

#[test]
fn a_closed_file_survives_a_crash() {
    for length_bytes in [1, 64 << 10, 5 << 20] {
        in_virtual_time(async {
            let cluster = Cluster::new(1, 0);
            let (fs, mut ledger) = kept(&cluster).await;
            let ((inode, handle), text) = (create(&fs, "file").await, "x".repeat(length_bytes));
            for (index, piece) in text.as_bytes().chunks(1 << 20).enumerate() {
                fs.write(handle, (index as u64) << 20, piece.to_vec().into(), false).await.unwrap();
            }
            fs.flush(handle).await.unwrap();
            let fs = crash(&cluster, &fs, &mut ledger).await;
            assert_eq!(fs.untold_losses(), []);
            assert_eq!(fs.get_attributes(inode).await.unwrap().size_bytes, length_bytes as u64);
        });
    }
}

#[test]
fn a_file_that_a_library_has_released_survives_a_crash() {
    in_virtual_time(async {
        let cluster = Cluster::new(1, 0);
        let (fs, mut ledger) = kept(&cluster).await;
        let (inode, handle) = create(&fs, "released").await;
        write(&fs, handle, 0, "data").await.unwrap();
        fs.release(handle).await.unwrap();
        let fs = crash(&cluster, &fs, &mut ledger).await;
        assert_eq!(fs.get_attributes(inode).await.unwrap().size_bytes, 4);
    });
}

#[test]
fn the_close_of_a_file_of_a_tree_reports_that_the_disks_are_full() {
    in_virtual_time(async {
        let cluster = Cluster::new(2, 0);
        let tree = Tree::from(mount(&cluster, "tree").await);
        let file = tree.create("closed").await.unwrap();
        file.write_at(0, "x".repeat(100 << 10)).await.unwrap();
        cluster.state().full = vec![1, 2, 3, 4];
        assert_eq!(file.close().await.unwrap_err().errno(), libc::ENOSPC);
    });
}

#[test]
fn a_close_reports_that_the_disks_are_full() {
    in_virtual_time(async {
        let cluster = Cluster::new(2, 0);
        let fs = mount(&cluster, "a").await;
        let (inode, handle) = create(&fs, "file").await;
        write(&fs, handle, 0, &"x".repeat(100 << 10)).await.unwrap();
        cluster.state().full = vec![1, 2, 3, 4];
        assert_eq!(fs.flush(handle).await.unwrap_err().errno(), libc::ENOSPC);
        assert_eq!(read(&fs, fs.open(inode, READ).await.unwrap()).await, b"");
    });
}
