//! A mount whose top directory is inside one snapshot.
//!
//! It shows inode numbers without the snapshot's tag, so that backup programs recognize unchanged files in the next snapshot.
//! The kernel's node ids keep the tag.

use holdfast_client::{Error, FileSystem};
use holdfast_common::InodeId;
use holdfast_proto::snapshots::{INDEX_TAG, live, tag_of};
use std::time::Duration;
use tokio::task::JoinSet;

/// Pause between checks for a new session.
const PAUSE: Duration = Duration::from_secs(1);

/// The tag that the mount of this directory omits, or 0.
pub(crate) fn hidden_tag(top: InodeId) -> u64 {
    Some(tag_of(top)).filter(|tag| *tag != INDEX_TAG).unwrap_or(0)
}

/// The bits of an inode number that the mount of this directory shows.
pub(crate) fn shown_bits(top: InodeId) -> u64 {
    if hidden_tag(top) == 0 { u64::MAX } else { live(InodeId(u64::MAX)).0 }
}

/// Keeps the snapshot from being deleted during the present session.
pub async fn hold(fs: &FileSystem, top: InodeId) -> Result<(), Error> {
    if hidden_tag(top) == 0 { Ok(()) } else { fs.hold_mounted(top).await }
}

/// Renews the hold for each session, until the result is dropped.
pub fn keep_holding(fs: FileSystem, top: InodeId) -> JoinSet<()> {
    let renewal = async move {
        let mut holder = None;
        loop {
            tokio::time::sleep(PAUSE).await;
            let session = fs.session_lease().map(|(session, _)| session);
            if session.is_some()
                && session != holder
                && matches!(hold(&fs, top).await, Ok(()) | Err(Error::Refused { .. }))
            {
                holder = session;
            }
        }
    };
    (hidden_tag(top) != 0).then_some(renewal).into_iter().collect()
}
