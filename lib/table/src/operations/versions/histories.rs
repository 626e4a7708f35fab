//! Writes names and records in `.s3` as a gateway would ([formats](../../../../../docs/internals/formats/objects.md)).

use crate::operations::moves::NO_VERSION;
use crate::queries::bucket::Store;
use crate::records::{Inode, NameProbe, dentry_probe};
use crate::{Outcome, Table};
use bytes::Bytes;
use holdfast_common::InodeId;
use holdfast_proto::RECORD_XATTR;
use holdfast_proto::bucket::{ESCAPED, KEY_BYTES_MAX, Role, directory_of, fingerprint, name_before};
use holdfast_proto::meta::{Attr, Code, CreateNode, KeyEntry, Kind};
use holdfast_proto::object::Record;
use std::ops::Bound::{Excluded, Unbounded};

/// The newest versions of a key that are searched for the ID of a new one. An earlier release may have left a duplicate.
const COMPARED_MAX: usize = 16;
/// The length of the IDs that gateways make.
const ID_DIGITS: usize = 24;

/// The directory of a key's older versions, and the name for the next one.
pub(super) type Slot = (InodeId, String);

fn history_path(key: &str) -> String {
    format!("versions/{}", directory_of(key))
}

/// The key of the current file at a path.
pub(super) fn key_of(path: &[u8]) -> Option<String> {
    let names = || path.split(|byte| *byte == b'/');
    let key = match Role::of(path, false) {
        Role::Escaped(key) => key,
        Role::Plain if names().all(|it| it != ESCAPED.as_bytes()) => String::from_utf8(path.to_vec()).ok()?,
        Role::Plain | Role::Version(_) | Role::Container(_) => return None,
    };
    (key.len() <= KEY_BYTES_MAX && !names().any(|it| Record::default().is_private(it))).then_some(key)
}

/// The ID under which gateways serve a current file.
pub(super) fn shown_version(entry: &KeyEntry) -> String {
    if entry.is_modified {
        fingerprint(&entry.attr.unwrap_or_default())
    } else {
        Record::read(entry.record.clone()).version
    }
}

/// A valid record for a file that a mount has written.
fn record_of_written(entry: &KeyEntry, version: String) -> Bytes {
    let Record { headers, tags, moved_ns, .. } = Record::read(entry.record.clone());
    Record { etag: format!("{version}-1"), version, headers, tags, moved_ns, ..Record::default() }.to_bytes()
}

impl Table {
    /// The key under which gateways serve the file with this name.
    pub(super) fn key_at(&self, parent: InodeId, name: &[u8]) -> Option<String> {
        let key = key_of(&self.view().recorded_path_in(parent.0, name)?)?;
        let is_hidden =
            self.namespace.ancestry().upward(parent).any(|it| self.view().stored_record(it).is_private(b""));
        (!is_hidden).then_some(key)
    }

    pub(super) fn descend(&self, top: InodeId, path: &str) -> Option<InodeId> {
        path.split_terminator('/').try_fold(top, |at, name| Some(self.view().dentry(at, name.as_bytes())?.inode))
    }

    pub(super) fn history(&self, store: Store, key: &str) -> Option<InodeId> {
        self.descend(store.directory, &history_path(key))
    }

    /// The names and inodes of a history, the newest first.
    pub(super) fn versions_in(&self, history: InodeId) -> impl Iterator<Item = (String, InodeId)> {
        let probe = NameProbe::before_names(history);
        let all = self.namespace.dentries().range(Excluded(&probe), Unbounded);
        let own = all.take_while(move |(key, _)| key.inode() == history);
        own.map(|(key, dentry)| (String::from_utf8_lossy(key.name()).into_owned(), dentry.inode))
    }

    /// The directory at a path in `.s3`, which is created if it is missing.
    pub(super) fn provide(&mut self, store: Store, path: &str, now_ns: i64) -> Outcome<InodeId> {
        let Inode { mtime_ns, ctime_ns, data_version, .. } = self.namespace.known(store.directory)?;
        let mut at = store.directory;
        for name in path.split_terminator('/') {
            let parent = at;
            if let Some(existing) = self.descend(parent, name) {
                at = self.view().directory(existing).map(|_| existing)?;
                continue;
            }
            at = self.add_entry(parent, name, Kind::Directory, now_ns)?;
            self.put_valid(at, Some(&Record { is_implicit: true, ..Record::default() }.to_bytes()))?;
            // Gateways have these under a lease that nobody has recalled, and guard every change with them.
            if parent == store.directory {
                let mut inode = self.known_mut(parent)?;
                (inode.mtime_ns, inode.ctime_ns, inode.data_version) = (mtime_ns, ctime_ns, data_version);
            }
        }
        Ok(at)
    }

    pub(super) fn next_slot(&mut self, store: Store, key: &str, now_ns: i64) -> Outcome<Slot> {
        let history = self.provide(store, &history_path(key), now_ns)?;
        let name = name_before(&self.versions_in(history).next().unwrap_or_default().0);
        if self.descend(history, &name).is_some() { Err(Code::Exists.into()) } else { Ok((history, name)) }
    }

    pub(super) fn add_marker(&mut self, store: Store, key: &str, now_ns: i64) -> Outcome<()> {
        let (history, name) = self.next_slot(store, key, now_ns)?;
        let marker = self.add_entry(history, &name, Kind::File, now_ns)?;
        let record = Record { version: self.new_version(marker, now_ns), is_delete_marker: true, ..Record::default() };
        self.put_valid(marker, Some(&record.to_bytes()))
    }

    fn add_entry(&mut self, parent: InodeId, name: &str, kind: Kind, now_ns: i64) -> Outcome<InodeId> {
        let (Inode { uid, gid, .. }, id) = (self.namespace.known(parent)?, self.next_inode());
        let (name, mode) = (name.to_owned().into(), if kind == Kind::Directory { 0o700 } else { 0o600 });
        let op = CreateNode { parent: parent.0, name, kind: kind.into(), mode, uid, gid, ..CreateNode::default() };
        self.create_named(&CreateNode { exclusive: true, ..op }, None, now_ns).map(|_| id)
    }

    /// Links a file under a free name. Its change time starts the age of an older version.
    pub(super) fn give_name(&mut self, id: InodeId, parent: InodeId, name: &[u8], now_ns: i64) -> Outcome<()> {
        let mut inode = self.known_mut(id)?;
        (inode.nlink, inode.ctime_ns) = (inode.nlink + 1, inode.ctime_ns.max(now_ns));
        drop(inode);
        Ok(self.add_name(parent, dentry_probe(parent, name)?.to_key(), id, Kind::File, now_ns)?)
    }

    /// Leaves the link count to the caller.
    pub(super) fn take_name(&mut self, parent: InodeId, name: &[u8], now_ns: i64) -> Outcome<InodeId> {
        Ok(self.remove_name(parent, &dentry_probe(parent, name)?, now_ns)?.inode)
    }

    fn new_version(&self, id: InodeId, now_ns: i64) -> String {
        let seed = Attr { inode: id.0, data_version: self.next_inode().0, btime_ns: now_ns, ..Attr::default() };
        fingerprint(&seed)[..ID_DIGITS].to_owned()
    }

    /// The record describes the content that the inode has now.
    fn put_valid(&mut self, id: InodeId, record: Option<&[u8]>) -> Outcome<()> {
        let version = self.namespace.known(id)?.data_version.to_le_bytes();
        record.map_or(Ok(()), |record| self.put_stamped(id, version, record))
    }

    fn put_stamped(&mut self, id: InodeId, version: [u8; 8], record: &[u8]) -> Outcome<()> {
        let key = NameProbe::new(id, RECORD_XATTR)?.to_key();
        self.namespace.put_xattr(&mut self.snapshots, key, [&version[..], record].concat().into());
        Ok(())
    }

    pub(super) fn copy_record(&mut self, id: InodeId, copy: InodeId) -> Outcome<()> {
        let entry = self.view().key_entry(id)?;
        match entry.is_modified {
            true => self.put_stamped(copy, NO_VERSION, &entry.record),
            false => self.put_valid(copy, Some(&entry.record)),
        }
    }

    /// Gives a new version the ID and the ETag that gateways have shown for the file, unless one of these histories has that ID.
    pub(super) fn describe_version(&mut self, id: InodeId, kept: InodeId, slots: &[Slot], now_ns: i64) -> Outcome<()> {
        let entry = self.view().key_entry(id)?;
        let shown = shown_version(&entry);
        let is_taken = slots.iter().any(|(history, _)| self.has_version(*history, &shown));
        let version = if is_taken { self.new_version(kept, now_ns) } else { shown };
        let record = match entry.is_modified {
            true => Some(record_of_written(&entry, version)),
            false if is_taken => Record::with_version(&entry.record, version).map(Bytes::from),
            false => Some(entry.record),
        };
        self.put_valid(kept, record.as_deref())
    }

    /// An object whose ID has stayed with its former key gets another, as a copy would.
    pub(super) fn renew_version(&mut self, id: InodeId, now_ns: i64) -> Outcome<()> {
        let entry = self.view().key_entry(id)?;
        let version = self.new_version(id, now_ns);
        let record = match entry.is_modified {
            true => Some(record_of_written(&entry, version)),
            false => Record::with_version(&entry.record, version).map(Bytes::from),
        };
        self.known_mut(id)?.ctime_ns = self.namespace.known(id)?.ctime_ns.max(now_ns);
        self.put_valid(id, record.as_deref())
    }

    fn has_version(&self, history: InodeId, version: &str) -> bool {
        self.versions_in(history)
            .take(COMPARED_MAX)
            .any(|(_, older)| self.view().stored_record(older).version == version)
    }
}
