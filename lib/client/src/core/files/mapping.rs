//! The right to map a file for writing, which at most one mount has (decision 24). Pure.
//!
//! It follows from the leases. A mount takes it when a grant shows that no other session has the right WRITE. It keeps WRITE for as
//! long as it has a writable handle, also in later terms, so no grant shows that to another mount until then.
//!
//! With or without that right, a write-back is refused while the kernel may have pages whose outdated bytes no leader knows.

use super::Files;
use super::inode::Inode;
use crate::core::{Core, Key, Note};
use crate::{Error, FileHandle};
use holdfast_common::InodeId;
use holdfast_proto::JOINED_APPENDS_LEVEL;

/// Stands for an invalidation that begins once the session has attached. Until then the leader does not know of new pages either.
const AFTER_ATTACH: u64 = u64::MAX;

impl Files {
    /// Follows the close of a handle.
    pub(super) fn release_mapping_right(&mut self, inode: InodeId) {
        if self.mappable.contains(&inode) && !self.has_writer(inode) {
            self.mappable.remove(&inode);
        }
    }

    /// The session has ended, and other mounts may have taken the rights.
    pub(crate) fn lose_mapping_rights(&mut self) {
        self.mappable.clear();
    }

    /// Others may have changed any file without regard to the kernel's pages.
    pub(crate) fn outdate_all_pages(&mut self) {
        Vec::from_iter(self.ids()).into_iter().for_each(|id| self.outdate_until_attached(id));
    }

    /// Refuses write-backs until the pages have been dropped after the next attach.
    pub(crate) fn outdate_until_attached(&mut self, id: InodeId) {
        self.outdate_pages((id, AFTER_ATTACH));
    }

    /// Follows an attach. Returns the files whose pages an invalidation with this number must now drop.
    pub(crate) fn begin_dropping_outdated(&mut self, number: u64) -> Vec<InodeId> {
        let awaiting = self.inodes.values_mut().filter(|inode| inode.outdated_until == Some(AFTER_ATTACH));
        let begin = |inode: &mut Inode| {
            inode.outdated_until = Some(number);
            inode.id
        };
        awaiting.map(begin).collect()
    }

    /// Whether this mount has the right, and no other can.
    pub(crate) fn maps_alone(&self, id: InodeId) -> bool {
        self.mappable.contains(&id) && self.get(id).is_some_and(|inode| !inode.may_share_right)
    }

    /// Refuses write-backs, and withholds the right, until the invalidation with this key has ended. A higher number begins later.
    pub(crate) fn outdate_pages(&mut self, (id, number): (InodeId, u64)) {
        if self.has_writer(id) {
            self.inodes.entry(id).and_modify(|inode| inode.outdated_until = inode.outdated_until.max(Some(number)));
            self.touched.push(Key::Inode(id));
        }
    }

    /// The files whose pages must be dropped before they can be mapped.
    pub(crate) fn outdated(&self) -> impl Iterator<Item = InodeId> {
        self.inodes.values().filter(|inode| inode.outdated_until.is_some()).map(|inode| inode.id)
    }

    /// Takes the key of an invalidation that has ended.
    pub(crate) fn note_dropped_pages(&mut self, (id, number): (InodeId, u64)) {
        if self.inode(id).and_then(|inode| inode.outdated_until.take_if(|awaited| *awaited == number)).is_some() {
            self.touched.push(Key::Inode(id));
        }
    }

    /// Whether the kernel may have pages of a handle's file that would undo what others have written since.
    pub(crate) fn has_outdated_pages(&self, handle: FileHandle) -> bool {
        self.of_handle(handle).is_some_and(|inode| inode.outdated_until.is_some())
    }

    /// The files whose last append may have a second part.
    pub(crate) fn unfinished_appends(&self) -> Vec<u64> {
        self.inodes.values().filter(|inode| inode.is_unfinished).map(|inode| inode.id.0).collect()
    }
}

impl Core {
    /// Whether the leader keeps the parts of an append together.
    pub(crate) fn joins_appends(&self) -> bool {
        self.feature_level >= JOINED_APPENDS_LEVEL
    }

    /// Whether this mount has the right for the file of a writable handle. It takes the right if the last grant allows that.
    pub(crate) fn take_mapping_right(&mut self, handle: FileHandle) -> bool {
        let Some(inode) = self.files.handles.get(&handle.0).filter(|it| it.mode.write).map(|it| it.inode) else {
            return false;
        };
        if !self.recalls.has_leases()
            || (self.cache.has_no_other_writer(inode) && !self.files.has_outdated_pages(handle))
        {
            self.files.mappable.insert(inode);
            self.files.inode(inode).into_iter().for_each(|file| file.may_share_right = false);
        }
        self.files.mappable.contains(&inode)
    }

    /// Fails a write-back that might undo a change of another client, and records the loss with that cause.
    pub(in crate::core) fn check_write_back(&mut self, handle: FileHandle) -> Result<(), Error> {
        if !self.files.has_outdated_pages(handle) {
            return Ok(());
        }
        let error = Error::WriteLost("a mapped page might undo the change of another client".to_owned());
        self.lose_pages(handle, error.clone());
        Err(error)
    }

    /// Records a failed write-back as a lost write (R22). One mapping may fail thousands of them, so only the first is logged.
    pub(in crate::core) fn lose_pages(&mut self, handle: FileHandle, error: Error) {
        let Some(file) = self.files.handles.get(&handle.0) else { return };
        let (inode, is_first) = (file.inode, file.error.is_none() || file.is_inherited);
        self.files.lost(inode, &error);
        if is_first {
            self.out.notes.push(Note::PagesLost { inode, name: self.files.file_name(inode), error });
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::Error;
    use crate::core::handover::tests::{recovered, upgraded};
    use crate::core::recalls::tests::{FILE, attached};
    use crate::core::tests::bench::{BOTH, Bench};
    use crate::core::{Call, Input, Note, Sabotage};
    use holdfast_common::Rights;
    use holdfast_proto::meta::{Grant, ReadResponse};

    fn grant(bench: &mut Bench, stamp: u64, has_other_writer: bool) {
        let (rights, is_only_writer) = (Rights::of_open(true).bits(), !has_other_writer);
        let grant = Grant { inode: FILE.0, rights, is_shared: true, is_only_writer, ..Grant::default() };
        bench.core.cache.take(&grant, stamp, false);
    }

    #[test]
    fn appends_are_joined_only_once_the_feature_level_has_risen() {
        let mut bench = Bench::mounted();
        // A leader of release 0.3.0, an upgraded one, the rise, and a late reply.
        for (feature_level, joins) in [(0, false), (24, false), (25, true), (24, true)] {
            bench.core.learn_features(&ReadResponse { feature_level, ..ReadResponse::default() });
            assert_eq!(bench.core.joins_appends(), joins, "level {feature_level}");
        }
    }

    #[test]
    fn the_first_writer_keeps_the_right_until_its_last_writable_handle_is_closed() {
        let (mut bench, first) = attached(Sabotage::None);
        assert!(!bench.core.take_mapping_right(first), "an attach says nothing about other writers");
        grant(&mut bench, 1, true);
        assert!(!bench.core.take_mapping_right(first));
        grant(&mut bench, 2, false);
        assert!(bench.core.take_mapping_right(first));
        grant(&mut bench, 3, true);
        let second = bench.open(FILE.0, BOTH);
        bench.begin(Call::Release { handle: first });
        assert!(bench.core.take_mapping_right(second));
        bench.begin(Call::Release { handle: second });
        assert!(bench.core.files.mappable.is_empty());
    }

    #[test]
    fn a_mount_of_the_previous_release_keeps_its_mappings_in_an_upgrade() {
        let (mut bench, handle) = attached(Sabotage::None);
        grant(&mut bench, 1, true);
        let mut saved = bench.core.files.save();
        assert_eq!(saved[0].is_mappable.take(), Some(false));
        assert!(!bench.core.take_mapping_right(handle));
        let (mut successor, _) = attached(Sabotage::None);
        successor.core.files.restore(&saved);
        assert!(successor.core.files.mappable.contains(&FILE));
    }

    #[test]
    fn the_right_outlasts_a_term_and_an_upgrade_but_not_the_session() {
        let (mut bench, handle) = attached(Sabotage::None);
        grant(&mut bench, 1, false);
        assert!(bench.core.take_mapping_right(handle));
        grant(&mut bench, 2, true);
        assert!(recovered(&bench.ledger).core.files.mappable.is_empty());
        let mut bench = upgraded(&mut bench);
        bench.core.enter_term(9);
        assert!(bench.core.take_mapping_right(handle));
        bench.core.session_lost(bench.core.session_id());
        assert!(!bench.core.take_mapping_right(handle));
    }

    #[test]
    fn failed_write_backs_are_a_lost_write_that_is_logged_once_and_outlasts_a_crash() {
        let (mut bench, handle) = attached(Sabotage::None);
        (0..2).for_each(|_| bench.step(Input::PagesLost(handle, Error::Quota)));
        assert_eq!(bench.notes.iter().filter(|note| matches!(note, Note::PagesLost { .. })).count(), 1);
        assert_eq!(bench.core.files.told_by_close(handle), Some(Error::Quota));
        assert_eq!(recovered(&bench.ledger).core.files.untold(), [FILE]);
    }
}
