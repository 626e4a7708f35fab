//! Records when an inode got a new key, so that lifecycle rules count its age from then.

use crate::Table;
use crate::level::ESCAPING_LEVEL;
use crate::records::NameProbe;
use holdfast_common::InodeId;
use holdfast_common::limits::XATTR_VALUE_BYTES_MAX;
use holdfast_proto::RECORD_XATTR;
use holdfast_proto::meta::Rename;
use holdfast_proto::object::Record;

/// A data version that no file has: one without a record still counts as modified.
pub(super) const NO_VERSION: [u8; 8] = [u8::MAX; 8];

impl Table {
    /// The directory `.s3`, if the bucket has lifecycle rules.
    fn store_with_lifecycle(&self) -> Option<InodeId> {
        let store = self.view().dentry(InodeId::ROOT, b".s3").filter(|_| self.feature_level() >= ESCAPING_LEVEL)?;
        (!self.view().directory_record(&store).ok()?.settings?.lifecycle.is_empty()).then_some(store.inode)
    }

    /// After a rename. A version keeps its key when it moves into or out of `.s3`.
    pub(super) fn note_rename(&mut self, op: &Rename, now_ns: i64) {
        let Some(store) = self.store_with_lifecycle() else { return };
        let places = [(InodeId(op.parent), &op.name), (InodeId(op.new_parent), &op.new_name)];
        let [former, new] = places.map(|(parent, name)| self.view().dentry(parent, name).map(|it| it.inode));
        if former != new
            && places.iter().all(|(parent, _)| matches!(self.namespace.is_inside(*parent, store), Ok(false)))
        {
            former.into_iter().chain(new).for_each(|id| self.set_move_time(id, now_ns));
        }
    }

    /// After a file has got a further name.
    pub(super) fn note_link(&mut self, id: InodeId, now_ns: i64) {
        if self.store_with_lifecycle().is_some() {
            self.set_move_time(id, now_ns);
        }
    }

    fn set_move_time(&mut self, id: InodeId, now_ns: i64) {
        let stored = self.get_xattr(id, RECORD_XATTR).unwrap_or_default();
        let (version, record) = stored.split_first_chunk::<8>().unwrap_or((&NO_VERSION, &[][..]));
        if let (Ok(probe), Some(record)) = (NameProbe::new(id, RECORD_XATTR), Record::with_move_time(record, now_ns))
            && version.len() + record.len() <= XATTR_VALUE_BYTES_MAX
        {
            self.namespace.put_xattr(&mut self.snapshots, probe.to_key(), [&version[..], &record[..]].concat().into());
        }
    }
}
