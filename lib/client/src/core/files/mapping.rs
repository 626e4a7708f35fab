//! The right to map a file for writing, which at most one mount has (decision 24). Pure.
//!
//! It follows from the leases. A mount takes it when a grant shows that no other session has the right WRITE. It keeps WRITE for as
//! long as it has a writable handle, also in later terms, so no grant shows that to another mount until then.

use super::Files;
use crate::core::{Core, Key, Note};
use crate::{Error, FileHandle};
use holdfast_common::InodeId;
use holdfast_proto::JOINED_APPENDS_LEVEL;
use holdfast_proto::meta::Attr;

/// The attributes by which a change of a file's content is recognized.
#[derive(Clone, Copy, Debug)]
pub(super) struct ContentMark {
    mtime_ns: i64,
    ctime_ns: i64,
    data_version: u64,
}

impl ContentMark {
    fn of(attr: Attr) -> Self {
        Self { mtime_ns: attr.mtime_ns, ctime_ns: attr.ctime_ns, data_version: attr.data_version }
    }

    /// A writer can set the modification time back. Repacking alone changes only the version, and chmod(2) only the change time.
    fn holds_for(self, attr: Attr) -> bool {
        self.mtime_ns == attr.mtime_ns && (self.ctime_ns == attr.ctime_ns || self.data_version == attr.data_version)
    }
}

impl Files {
    /// Follows the close of a handle.
    pub(super) fn release_mapping_right(&mut self, inode: InodeId) {
        if self.mappable.contains(&inode) && !self.has_writer(inode) {
            self.mappable.remove(&inode);
        }
    }

    /// The session has ended, and other mounts may have taken the rights.
    pub(crate) fn lose_mapping_rights(&mut self) {
        // With `sharedmaps`, a file is mapped without the right too.
        self.inodes.values_mut().for_each(|inode| inode.interrupted_at = Some(ContentMark::of(inode.attributes())));
        self.mappable.clear();
        // A mapping that has outlived an earlier session takes the right back only with its next write-back.
        for id in self.writable() {
            self.inodes.entry(id).and_modify(|inode| {
                inode.unmapped_at = inode.unmapped_at.or(Some(ContentMark::of(inode.attributes())))
            });
            self.touched.push(Key::Inode(id));
        }
    }

    /// The files that may be mapped for writing.
    pub(crate) fn writable(&self) -> Vec<InodeId> {
        self.ids().filter(|id| self.has_writer(*id)).collect()
    }

    /// Whether this mount has the right, and no other can.
    pub(crate) fn maps_alone(&self, id: InodeId) -> bool {
        self.mappable.contains(&id) && self.get(id).is_some_and(|inode| !inode.may_share_right)
    }

    /// Withholds the right, and so refuses write-backs, until the invalidation with this key has ended.
    pub(crate) fn outdate_pages(&mut self, (id, number): (InodeId, u64)) {
        if self.has_writer(id) {
            self.inodes.entry(id).and_modify(|inode| inode.outdated_until = Some(number));
            self.touched.push(Key::Inode(id));
        }
    }

    /// The files whose pages must be dropped before they can be mapped.
    pub(crate) fn outdated(&self) -> impl Iterator<Item = InodeId> {
        self.inodes.values().filter(|inode| inode.outdated_until.is_some()).map(|inode| inode.id)
    }

    /// Takes the key of an invalidation that has ended. Only those of pages that no recall asked for have the number 0.
    pub(crate) fn note_dropped_pages(&mut self, (id, number): (InodeId, u64)) {
        let Some(inode) = self.inode(id) else { return };
        let was_unmapped = inode.unmapped_at.take_if(|_| number == 0).is_some();
        if inode.outdated_until.take_if(|awaited| *awaited == number).is_some() || was_unmapped {
            self.touched.push(Key::Inode(id));
        }
    }

    /// Whether the kernel may have pages that would undo what others have written since.
    fn has_outdated_pages(&self, id: InodeId) -> bool {
        self.get(id).is_some_and(|inode| {
            inode.outdated_until.is_some() || inode.unmapped_at.is_some_and(|mark| !mark.holds_for(inode.attributes()))
        })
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
            || (self.cache.has_no_other_writer(inode) && !self.files.has_outdated_pages(inode))
        {
            self.files.mappable.insert(inode);
            // The first page that is written again moves the time, so this decides for all of them.
            if let Some(file) = self.files.inode(inode) {
                file.may_share_right = false;
                let attributes = file.attributes();
                file.interrupted_at.take_if(|mark| mark.holds_for(attributes));
            }
        }
        self.files.mappable.contains(&inode)
    }

    /// Whether no other mount has changed the file since the session was lost, or has it open for writing.
    pub(crate) fn may_resend_pages(&mut self, handle: FileHandle) -> bool {
        self.take_mapping_right(handle) && self.files.of_handle(handle).is_some_and(|it| it.interrupted_at.is_none())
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
    fn pages_of_a_lost_session_get_the_right_back_only_if_the_file_is_unchanged() {
        for change_ns in [0, 1] {
            let (mut bench, handle) = attached(Sabotage::None);
            grant(&mut bench, 1, false);
            assert!(bench.core.take_mapping_right(handle));
            bench.core.files.lose_mapping_rights();
            let mut attributes = *bench.attributes(FILE.0);
            (attributes.data_version, attributes.mtime_ns) = (9, attributes.mtime_ns + change_ns);
            bench.core.files.see(attributes);
            assert_eq!(bench.core.take_mapping_right(handle), change_ns == 0);
            bench.step(Input::Invalidated((FILE, 0)));
            assert!(bench.core.take_mapping_right(handle));
            (attributes.data_version, attributes.mtime_ns) = (10, attributes.mtime_ns + 1);
            bench.core.files.see(attributes);
            assert_eq!(bench.core.may_resend_pages(handle), change_ns == 0, "the first check decides for all pages");
        }
    }

    #[test]
    fn a_write_is_noticed_although_its_time_was_set_back_and_a_chmod_or_repack_is_none() {
        for (versions, change_ns, is_unchanged) in [(1, 1, false), (0, 1, true), (1, 0, true)] {
            let (mut bench, handle) = attached(Sabotage::None);
            grant(&mut bench, 1, false);
            assert!(bench.core.take_mapping_right(handle));
            bench.core.files.lose_mapping_rights();
            let mut attributes = *bench.attributes(FILE.0);
            attributes.data_version += versions;
            attributes.ctime_ns += change_ns;
            bench.core.files.see(attributes);
            assert_eq!(bench.core.may_resend_pages(handle), is_unchanged);
        }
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
