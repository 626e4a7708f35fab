//! Directories that another mount removes while a program walks them.
//!
//! The table frees a directory at once, and answers STALE for it. A local file system shows it as empty and without links,
//! and programs such as `rm -f` ignore only ENOENT. Other inodes keep ESTALE, which makes the kernel resolve the path again.

use super::Adapter;
use holdfast_client::Attributes;
use holdfast_fuse::{Call, Errno, Result};
use holdfast_proto::meta::Reason;
use holdfast_proto::snapshots::tag_of;

impl Adapter {
    /// Replaces ESTALE with the last attributes of the call's directory, if it is open, was listed and has been removed.
    pub(super) async fn vanished(&self, call: &Call, error: Errno) -> Result<Attributes> {
        let inode = self.inode(call.node());
        // A replica's directories get new numbers with each snapshot that it shows.
        if error == Errno::ESTALE
            && tag_of(inode) == 0
            && let Some(listed) = self.directories.listed(inode)
            && let Err(refusal) = Box::pin(self.file_system.get_attributes(inode)).await
            && refusal.errno() == libc::ESTALE
            && refusal.reason() != Reason::Denied
        {
            return Ok(Attributes { nlink: 0, ..listed });
        }
        Err(error)
    }

    /// Replaces ESTALE with ENOENT in such a directory.
    pub(super) async fn unless_vanished<T>(&self, call: &Call, outcome: Result<T>) -> Result<T> {
        match outcome {
            Err(error) => self.vanished(call, error).await.and(Err(Errno::ENOENT)),
            found => found,
        }
    }
}
