//! A bucket as the clients of its files see it: without `.s3`, so that programs which empty or mirror the root succeed and leave it alone.

use crate::Table;
use crate::level::BUCKET_LEVEL;
use crate::records::Dentry;
use crate::state::DirectoryPage;
use bytes::Bytes;
use holdfast_common::{InodeId, SessionId};
use holdfast_proto::bucket::STORE;
use holdfast_proto::meta::{Attr, Code, DirectoryEntry, SessionKind};
use holdfast_proto::object::Versioning;
use holdfast_proto::snapshots::{DIRECTORY_NAME, INDEX_TAG, live, tag_of};

/// The `.s3` that a gateway has made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Store {
    pub(crate) directory: InodeId,
    pub(crate) versioning: Versioning,
}

impl Table {
    /// `None` unless the directory is the root, live or in a snapshot.
    pub(crate) fn store_in(&self, directory: InodeId) -> Option<Store> {
        self.store_of(&self.store_entry(directory)?)
    }

    fn store_entry(&self, directory: InodeId) -> Option<Dentry> {
        let root = Some(directory).filter(|it| live(*it) == InodeId::ROOT && self.feature_level() >= BUCKET_LEVEL)?;
        self.view().dentry(root, STORE.as_bytes())
    }

    fn store_of(&self, dentry: &Dentry) -> Option<Store> {
        let versioning = self.view().directory_record(dentry).ok()?.settings?.versioning();
        Some(Store { directory: dentry.inode, versioning })
    }

    /// The same, if the session knows only files. Gateways and commands maintain `.s3` and its versions themselves.
    pub(crate) fn store_hidden_from(&self, session: SessionId, directory: InodeId) -> Option<Store> {
        self.store_in(directory).filter(|_| self.knows_only_files(session))
    }

    /// The live `.s3` if it is hidden from the session, and its directory for any session. Replicas and restores fill that before
    /// it gets its settings.
    pub(crate) fn stores_for(&self, session: SessionId) -> (Option<Store>, Option<InodeId>) {
        match self.store_entry(InodeId::ROOT) {
            Some(dentry) if self.knows_only_files(session) => {
                self.store_of(&dentry).map(|it| (it, it.directory)).unzip()
            }
            dentry => (None, dentry.map(|it| it.inode)),
        }
    }

    pub(crate) fn knows_only_files(&self, session: SessionId) -> bool {
        use SessionKind::{Library, Mount, Nbd};
        self.feature_level() >= BUCKET_LEVEL && matches!(self.session_kind(session), Some(Mount | Library | Nbd))
    }

    fn hides(&self, session: SessionId, parent: InodeId, name: &[u8]) -> bool {
        name == STORE.as_bytes() && self.store_hidden_from(session, parent).is_some()
    }

    /// [`Self::lookup`] for a session.
    pub fn lookup_for(&self, session: SessionId, parent: InodeId, name: &[u8]) -> Result<Attr, Code> {
        match self.lookup(parent, name) {
            _ if self.hides(session, parent, name) => Err(Code::NotFound),
            Err(Code::NotFound) if name == DIRECTORY_NAME && tag_of(parent) == 0 => {
                self.get_attr(self.snapshot_index(session, parent).ok_or(Code::NotFound)?)
            }
            Ok(found) if tag_of(parent) == INDEX_TAG && name != b"." && name != b".." => {
                self.shows_entry(session, InodeId(found.inode)).then_some(found).ok_or(Code::NotFound)
            }
            found => found,
        }
    }

    /// [`Self::entry`] for a session.
    pub fn entry_for(&self, session: SessionId, parent: InodeId, name: &Bytes) -> DirectoryEntry {
        match self.hides(session, parent, name) {
            true => DirectoryEntry { name: name.clone(), ..DirectoryEntry::default() },
            false => self.entry(parent, name),
        }
    }

    /// [`Self::read_directory`] for a session.
    pub fn read_directory_for(
        &self,
        session: SessionId,
        directory: InodeId,
        mut after_cookie: u64,
        max_entries: usize,
        with_attributes: bool,
    ) -> Result<DirectoryPage, Code> {
        let is_shown = |it: &DirectoryEntry| match tag_of(directory) {
            INDEX_TAG => self.shows_entry(session, InodeId(it.inode)),
            _ => !self.hides(session, directory, &it.name),
        };
        loop {
            let mut page = self.read_directory(directory, after_cookie, max_entries, with_attributes)?;
            after_cookie = page.entries.last().map_or(after_cookie, |it| it.cookie);
            page.entries.retain(is_shown);
            // An empty page would end the listing.
            if page.end || !page.entries.is_empty() {
                return Ok(page);
            }
        }
    }

    /// Whether a mount can predict the changes of an inode. It cannot tell that the name `.s3` is taken, nor what keeping a version takes.
    pub fn is_predictable(&self, session: SessionId, inode: InodeId) -> bool {
        self.store_hidden_from(session, InodeId::ROOT)
            .is_none_or(|store| store.versioning == Versioning::Unversioned && inode != InodeId::ROOT)
    }

    /// Whether it is a directory in which the table itself adds versions. No lease is recalled for that.
    pub(crate) fn receives_versions(&self, inode: InodeId) -> bool {
        self.view().store_directory().is_some_and(|store| {
            self.view().directory(inode).is_ok()
                && self.namespace.ancestry().upward(inode).skip(1).any(|above| above == store)
                && self.replica().is_none()
                && self.store_in(InodeId::ROOT).is_some_and(|it| it.versioning != Versioning::Unversioned)
        })
    }
}
