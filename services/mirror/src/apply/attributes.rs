//! Copies everything of an inode but its data and names.
//!
//! The order matters. Setting the size outdates the S3 record and the times, and setting the size or the owner removes capabilities.
//! The mode follows the ACL, or it would grant access for a moment that the ACL denies.

use super::{Applier, UNFINISHED_MODE};
use crate::contents::{Xattrs, xattrs_of};
use crate::error::Result;
use crate::gateways::{DELIVERY, STORE};
use crate::names::{Inode, permissions, stat};
use bytes::Bytes;
use holdfast_client::{SetAttributes, SetTime, XattrMode};
use holdfast_common::{AclKind, InodeFlags, InodeId};
use holdfast_proto::RECORD_XATTR;
use holdfast_proto::classes::Preference;
use holdfast_proto::meta::step::Change;
use holdfast_proto::meta::{Attr, Code, Kind, SetRecord, Step, Transact};
use holdfast_proto::object::Record;
use holdfast_volume::unless;

impl Applier<'_> {
    pub(super) async fn update_attributes(&self, wanted: &Inode, copy: InodeId, path: &[u8]) -> Result<()> {
        self.set_attributes(wanted, copy, path, false).await
    }

    /// Leaves an inode to root if its permissions or its directory will change,
    /// so that users never get one state's data with the other's permissions.
    pub(super) async fn restrict(&self, present: &Inode, wanted: &Inode, leaves_directory: bool) -> Result<()> {
        if present.attr.kind() != Kind::Symlink
            && (leaves_directory || permissions(self.to, present).await? != permissions(self.from, wanted).await?)
        {
            let set = SetAttributes { uid: Some(0), mode: Some(UNFINISHED_MODE), ..SetAttributes::default() };
            self.to.set_attributes(present.id, set).await?;
        }
        Ok(())
    }

    /// A new inode has no extended attributes except inherited ACLs.
    pub(super) async fn set_attributes(&self, wanted: &Inode, copy: InodeId, path: &[u8], is_new: bool) -> Result<()> {
        let wanted = &self.with_kept_record(wanted, path);
        let mut present = stat(self.to, copy).await?;
        self.set_storage(wanted, copy, present.attr.flags).await?;
        if wanted.attr.kind() == Kind::File && present.attr.size_bytes != wanted.attr.size_bytes {
            self.set_size(wanted, copy).await?;
            present = stat(self.to, copy).await?;
        }
        if present.record != wanted.record && (self.top, path) != (InodeId::ROOT, DELIVERY) {
            self.set_record(wanted, copy).await?;
        }
        let Attr { mode, uid, gid, atime_ns, mtime_ns, .. } = wanted.attr;
        if (uid, gid) != (present.attr.uid, present.attr.gid) {
            let set = SetAttributes {
                uid: Some(uid),
                gid: Some(gid),
                mode: Some(UNFINISHED_MODE),
                ..SetAttributes::default()
            };
            self.to.set_attributes(copy, set).await?;
        }
        let has_acl = present.attr.flags & (InodeFlags::ACCESS_ACL | InodeFlags::DEFAULT_ACL).bits() != 0;
        let present = if is_new && !has_acl { Xattrs::new() } else { xattrs_of(self.to, copy).await? };
        self.set_xattrs(copy, present, xattrs_of(self.from, wanted.id).await?).await?;
        let (atime, mtime) = (Some(SetTime::At(atime_ns)), Some(SetTime::At(mtime_ns)));
        self.to
            .set_attributes(copy, SetAttributes { mode: Some(mode), atime, mtime, ..SetAttributes::default() })
            .await?;
        if wanted.has_lock() {
            self.locked.insert(&copy.0, &())?;
        }
        self.job.totals.lock().files_count += 1;
        Ok(())
    }

    /// Sets the chattr(1) flags, which forbid further changes.
    pub(super) async fn protect(&self, wanted: &Inode, copy: InodeId) -> Result<()> {
        if !wanted.protection().is_empty() {
            self.to.protect(copy, wanted.protection()).await?;
        }
        Ok(())
    }

    fn with_kept_record(&self, wanted: &Inode, path: &[u8]) -> Inode {
        // As with CopyObject, a clone is a new object.
        if self.plan.is_none() && self.remote.is_none_or(|it| it.base.id == 0) && wanted.has_lock() {
            return wanted.without_lock();
        }
        match self.plan.filter(|_| path == STORE && wanted.is_directory()).and_then(|plan| plan.kept.bucket.clone()) {
            None => wanted.clone(),
            settings => {
                Inode { record: Some((Record { settings, ..Record::default() }.to_bytes(), false)), ..wanted.clone() }
            }
        }
    }

    /// Copies the class and the compression, except to another volume, which has its own.
    pub(super) async fn set_storage(&self, wanted: &Inode, copy: InodeId, present_flags: u32) -> Result<()> {
        let wanted = Preference::of(wanted.attr.flags);
        if self.remote.is_some() || wanted == Preference::of(present_flags) {
            return Ok(());
        }
        let (inodes, compression) = ([copy], Some(wanted.compression));
        // A class that was removed counts as the standard one.
        if unless(Code::Invalid, self.to.set_storage(&inodes, Some(wanted.class), compression).await)?.is_none() {
            self.to.set_storage(&inodes, Some(0), compression).await?;
        }
        Ok(())
    }

    pub(super) async fn set_size(&self, wanted: &Inode, copy: InodeId) -> Result<()> {
        let set = SetAttributes { size_bytes: Some(wanted.attr.size_bytes), ..SetAttributes::default() };
        Ok(self.to.set_attributes(copy, set).await.map(drop)?)
    }

    pub(super) async fn set_record(&self, wanted: &Inode, copy: InodeId) -> Result<()> {
        let Some((record, is_modified)) = wanted.record.clone() else {
            return Ok(self.to.remove_xattr(copy, RECORD_XATTR).await?);
        };
        let step = Step { change: Some(Change::Record(SetRecord { inode: copy.0, record })) };
        self.to.transact(Transact { steps: vec![step], ..Transact::default() }).await?;
        if is_modified && wanted.attr.kind() == Kind::File { self.set_size(wanted, copy).await } else { Ok(()) }
    }

    /// Removes first, because an inode's attributes have a total limit.
    async fn set_xattrs(&self, copy: InodeId, mut present: Xattrs, mut wanted: Xattrs) -> Result<()> {
        for xattrs in [&mut present, &mut wanted] {
            xattrs.retain(|name, _| self.plan.is_none_or(|plan| !plan.kept.has_xattr(name)));
        }
        for (name, value) in present {
            match AclKind::of_xattr(&name) {
                _ if wanted.get(&name) == Some(&value) => _ = wanted.remove(&name),
                Some(_) if wanted.contains_key(&name) => {}
                Some(kind) => self.to.set_acl(copy, kind, Bytes::new(), false, None).await?,
                None => self.to.remove_xattr(copy, &name).await?,
            }
        }
        for (name, value) in wanted {
            match AclKind::of_xattr(&name) {
                Some(kind) => self.to.set_acl(copy, kind, value, false, None).await?,
                None => self.to.set_xattr(copy, &name, value, XattrMode::Any).await?,
            }
        }
        Ok(())
    }
}
