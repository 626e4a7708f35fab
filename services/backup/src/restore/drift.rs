//! Finds changes of a target since its last restore, to which an incremental archive would not fit.

use crate::archive::Place;
use crate::error::Result;
use crate::inspect::{STORE, describe, is_gateway_state, path_in};
use bytes::Bytes;
use holdfast_common::InodeId;
use holdfast_mirror::names::{join, stat};
use holdfast_mirror::{Cursor, Diff};
use holdfast_proto::snapshots::tagged;

/// One changed path. What gateways, schedules and readers change by themselves does not count.
pub(super) async fn first_change(diff: Diff<'_>) -> Result<Option<Bytes>> {
    let mut cursor = Cursor::default();
    while let Some(page) = diff.next_differences(&mut cursor).await? {
        for difference in page {
            let inode = InodeId(difference.inode);
            let Some(above) = path_in(diff.fs, diff.base, inode).await? else { continue };
            let path = join(&above, &difference.name);
            if !is_gateway_state(&path) && (!difference.name.is_empty() || differs(diff, inode, &path).await?) {
                return Ok(Some(path));
            }
        }
    }
    Ok(None)
}

async fn differs(diff: Diff<'_>, inode: InodeId, path: &[u8]) -> Result<bool> {
    if path_in(diff.fs, diff.target, inode).await?.is_none() {
        return Ok(true);
    }
    let mut states = Vec::new();
    for snapshot in [diff.base, diff.target] {
        let found = stat(diff.fs, tagged(snapshot.id, inode)).await?;
        let mut node = describe(diff.fs, &found, Place::default()).await?;
        if path == STORE {
            node.mtime_ns = 0;
        }
        // Through a new link, an update could change a file outside the target.
        states.push((node, found.attr.nlink));
    }
    let ranges = diff.next_ranges(inode, &mut Cursor::default()).await?;
    Ok(states[0] != states[1] || ranges.is_some_and(|it| !it.is_empty()))
}
