//! Two processes on each client remove one tree through their kernels, as `rm -rf` does (decision 22).

use std::sync::Arc;
use std::time::Duration;

use holdfast_client::{Error, NewNode};
use holdfast_common::InodeId;

use super::Desk;
use super::sharing::make;
use crate::kernel::{Model, Place};

const FAN_OUT: usize = 4;
const WAITS_MAX: usize = 2;
/// Lookups of a directory for each entry, by a program that uses paths. They make the directory's name hot.
const PATH_WALKS: usize = 10;
const POLL: Duration = Duration::from_millis(5);

pub(crate) async fn remove_together(mut desk: Desk) {
    let kernel = &Model::above(&desk.fs, &desk.runtime, desk.random.fork());
    kernel.configure_idle(desk.random.chance(50));
    desk.truth().sharing.kernels.insert(desk.client, Arc::downgrade(kernel));
    if desk.client == 0 {
        let leaf = if desk.random.chance(50) { NewNode::File } else { NewNode::Fifo };
        build(&desk, leaf).await;
    }
    while !desk.truth().sharing.has_tree {
        desk.runtime.sleep(POLL).await;
    }
    let walks_count = if desk.random.chance(50) { PATH_WALKS } else { 0 };
    tokio::join!(biased; remove_tree(&desk, kernel, 0), remove_tree(&desk, kernel, walks_count));
    let count = kernel.waits_count();
    assert!(count <= WAITS_MAX, "client {}: {count} waits for names to expire", desk.client);
    desk.fs.sync_all().await.expect("nothing fails");
}

async fn build(desk: &Desk, leaf: NewNode) {
    let mut level = vec![make(desk, InodeId::ROOT, "tree", NewNode::Directory).await];
    for node in [NewNode::Directory, NewNode::Directory, leaf] {
        for parent in std::mem::take(&mut level) {
            for number in 0..FAN_OUT {
                level.push(make(desk, parent, &number.to_string(), node.clone()).await);
            }
        }
    }
    desk.truth().sharing.has_tree = true;
}

async fn remove_tree(desk: &Desk, kernel: &Model, walks_count: usize) {
    // Each name with whether it is a directory, and whether that has been listed.
    let mut stack: Vec<(Place, bool, bool)> = vec![((InodeId::ROOT, b"tree".to_vec()), true, false)];
    while let Some((place, is_directory, is_listed)) = stack.pop() {
        if let Some((parent, ..)) = stack.iter().rfind(|(_, _, is_listed)| *is_listed) {
            for _ in 0..walks_count {
                find(kernel, parent).await;
            }
        }
        let Some(inode) = find(kernel, &place).await else { continue };
        if is_directory && !is_listed {
            stack.push((place, true, true));
            let entries = unless_gone(kernel.list(inode).await).unwrap_or_default();
            stack.extend(entries.into_iter().map(|(place, is_directory)| (place, is_directory, false)));
        } else if unless_gone(kernel.remove(&place, is_directory).await).is_some() {
            desk.truth().sharing.removed(&place);
        }
    }
}

async fn find(kernel: &Model, place: &Place) -> Option<InodeId> {
    unless_gone(kernel.look_up(place).await)?.value
}

fn unless_gone<T>(outcome: Result<T, Error>) -> Option<T> {
    let is_gone = |error: &Error| [libc::ENOENT, libc::ESTALE].contains(&error.errno());
    outcome.inspect_err(|error| assert!(is_gone(error), "a removal fails: {error}")).ok()
}
