//! The records of S3 objects and buckets, which are extended attributes.

use super::View;
use crate::records::Dentry;
use holdfast_common::InodeId;
use holdfast_proto::RECORD_XATTR;
use holdfast_proto::meta::{Code, KeyEntry, Kind};
use holdfast_proto::object::{Lock, Record};

impl View<'_> {
    pub(crate) fn stored_record(self, id: InodeId) -> Record {
        Record::read(self.key_entry(id).unwrap_or_default().record)
    }

    /// Whether it is the `.s3` of a bucket with Object Lock.
    pub(crate) fn is_locking_store(self, id: InodeId) -> bool {
        self.store_directory() == Some(id) && self.stored_record(id).settings.is_some_and(|it| it.object_lock.is_some())
    }

    pub(crate) fn store_directory(self) -> Option<InodeId> {
        self.dentry(InodeId::ROOT, b".s3").map(|it| it.inode)
    }

    /// The lock in the record of a file that was not modified since.
    pub(crate) fn declared_lock(self, id: InodeId) -> Option<Lock> {
        let entry = self.key_entry(id).ok().filter(|it| !it.is_modified)?;
        entry.attr.filter(|it| it.kind() == Kind::File).and(Record::read(entry.record).lock)
    }

    /// An inode with its record.
    pub(crate) fn key_entry(self, id: InodeId) -> Result<KeyEntry, Code> {
        let (inode, stored) = (self.inode(id)?, self.get_xattr(id, RECORD_XATTR).unwrap_or_default());
        let (version, record) = stored
            .split_first_chunk()
            .map_or((None, &[][..]), |(version, record)| (Some(u64::from_le_bytes(*version)), record));
        Ok(KeyEntry {
            key: String::new(),
            attr: Some(inode.attr(id)),
            record: stored.slice_ref(record),
            is_retained: self.namespace.ancestry().is_pinned(id),
            is_modified: !inode.is_directory() && version != Some(inode.data_version),
            is_empty: inode.is_directory() && self.is_empty_directory(id),
            in_store: None,
            may_be_outdated: false,
        })
    }

    pub(crate) fn directory_record(self, dentry: &Dentry) -> Result<Record, Code> {
        Ok(if dentry.kind == Kind::Directory {
            Record::read(self.key_entry(dentry.inode)?.record)
        } else {
            Record::default()
        })
    }
}
