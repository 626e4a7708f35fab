//! Decides which attributes the copy of an inode gets.

use super::Applier;
use crate::attributes::{self, UNFINISHED_MODE, Wanted, xattrs_of};
use crate::error::Result;
use crate::gateways::{DELIVERY, STORE};
use crate::names::{Inode, permissions, stat, stat_new};
use holdfast_client::SetAttributes;
use holdfast_common::InodeId;
use holdfast_proto::classes::Preference;
use holdfast_proto::meta::{Code, Kind};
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
        let present = if is_new { stat_new(self.to, copy).await? } else { stat(self.to, copy).await? };
        self.set_storage(wanted, copy, present.attr.flags).await?;
        let all = Wanted {
            attr: wanted.attr,
            record: wanted.record.clone(),
            xattrs: xattrs_of(self.from, wanted.id).await?,
            keeps_record: (self.top, path) == (InodeId::ROOT, DELIVERY),
            keeps_gateway_xattrs: self.plan.is_some_and(|plan| plan.kept.has_xattrs),
            is_new,
        };
        attributes::set(self.to, present, all).await?;
        if wanted.has_lock() {
            self.locked.insert(&copy.0, &())?;
        }
        self.job.totals.lock().files_count += 1;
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
}
