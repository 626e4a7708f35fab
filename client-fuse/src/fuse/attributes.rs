//! Changes of attributes: chmod(2), chown(2), truncation and times.

use super::convert::{self, errno};
use super::{Adapter, caller, ownership};
use holdfast_client::{Attributes, FileHandle, SetAttributes, XattrMode};
use holdfast_common::InodeId;
use holdfast_common::limits::CAPABILITY_XATTR;
use holdfast_fuse::request::{self, Open};
use holdfast_fuse::{Call, Result, answer};

const EXECUTABLE: u32 = 0o111;

impl Adapter {
    pub(super) async fn serve_setattr(&self, call: &Call, set: request::SetAttributes) -> Result<answer::Attributes> {
        let (node, inode) = (call.node(), self.inode(call.node()));
        if set.atime.is_some() {
            self.access_times.forget(inode).await;
        }
        let mut changes = convert::changes(&set);
        self.check_squashed_change(call, &changes).await?;
        let kept = self.copy_ups.lock().change(node, call.thread(), &changes);
        changes.kill_suid_sgid &= kept.is_none();
        if changes.size_bytes.is_some() {
            let mode = self.caches.nodes.lock().told(node).map_or(u32::MAX, |it| it.mode);
            changes.kill_suid_sgid = changes.kill_suid_sgid || caller::must_clear_suid_sgid(call, mode);
            if mode & EXECUTABLE != 0 {
                Box::pin(self.file_system.check_not_running(inode)).await.map_err(errno)?;
            }
        }
        let _resize = changes.size_bytes.map(|size_bytes| self.resize_to(inode, size_bytes));
        let changed = self.shown(&self.set_attributes(call, inode, changes).await?);
        // The table has removed them with the size and the owner.
        if let Some(value) = kept.and_then(|it| it.capabilities) {
            Box::pin(self.file_system.set_xattr(inode, CAPABILITY_XATTR, value, XattrMode::Any))
                .await
                .map_err(errno)?;
        }
        self.caches.nodes.lock().tell(node, &changed, set.uid.or(set.gid).is_some());
        Ok(changed)
    }

    /// The kernel takes a created file for new and will not truncate it. Another mount may have made and filled it since the kernel looked.
    pub(super) async fn truncate_created(
        &self,
        call: &Call,
        inode: InodeId,
        file: FileHandle,
        Open { kill_suid_sgid, .. }: Open,
    ) -> Result<Attributes> {
        let set = SetAttributes { size_bytes: Some(0), kill_suid_sgid, ..SetAttributes::default() };
        let _resize = self.resize(inode);
        let truncated = self.set_attributes(call, inode, set).await;
        if truncated.is_err() {
            // The kernel will never release what it was not told of.
            self.file_system.release_unflushed(file).await.map_err(errno)?;
        }
        truncated
    }

    async fn set_attributes(&self, call: &Call, inode: InodeId, set: SetAttributes) -> Result<Attributes> {
        let changed = self.change_attributes(call, inode, set).await?;
        if set.kill_suid_sgid && set.size_bytes.is_some() {
            return ownership::clear_foreign_sgid(&self.file_system, call, changed).await;
        }
        Ok(changed)
    }
}
