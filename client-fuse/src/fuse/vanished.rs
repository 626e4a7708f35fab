//! Directories, FIFOs, sockets, devices and symbolic links that are removed while the kernel refers to them.
//!
//! The leader frees them without asking the mounts, and then answers STALE. A local file system shows them without links, and a directory as empty.
//! Programs such as `rm -f` ignore only ENOENT. Regular files stay in the table instead (decision 14).

use super::Adapter;
use holdfast_fuse::answer::Attributes;
use holdfast_fuse::{Call, Errno, NodeId, Result};
use holdfast_proto::meta::Reason;
use holdfast_proto::snapshots::tag_of;
use std::time::Duration;

impl Adapter {
    /// Replaces ESTALE with the last attributes of the call's inode, if it has been removed.
    pub(super) async fn vanished(&self, call: &Call, error: Errno) -> Result<Attributes> {
        let inode = self.inode(call.node());
        // A replica's directories get new numbers with each snapshot that it shows.
        let may_be_removed = error == Errno::ESTALE && tag_of(inode) == 0 && call.node() != NodeId::ROOT;
        let last = may_be_removed.then(|| self.caches.nodes.lock().last_attributes(call.node())).flatten();
        if let Some(last) = last
            && let Err(refusal) = Box::pin(self.file_system.get_attributes(inode)).await
            && refusal.errno() == libc::ESTALE
            && refusal.reason() != Reason::Denied
        {
            return Ok(Attributes { nlink: 0, validity: Duration::ZERO, ..last });
        }
        Err(error)
    }

    /// Replaces ESTALE with another error for such an inode.
    pub(super) async fn unless_vanished<T>(&self, call: &Call, outcome: Result<T>, instead: Errno) -> Result<T> {
        match outcome {
            Err(error) => self.vanished(call, error).await.and(Err(instead)),
            found => found,
        }
    }
}
