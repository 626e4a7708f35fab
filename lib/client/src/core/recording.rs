//! Keeps the ledger equal to the core's state, and restores that state from it (R32). Pure.
//!
//! Code that changes the subject of a record *touches* its key. The step's effects then carry the record's new value.

use super::Core;
use super::effects::Note;
use super::records::{Flags, Key, Record, Records};
use crate::{Error, FileHandle};
use holdfast_common::InodeId;

impl Core {
    /// The next step writes every record.
    pub(crate) fn start_recording(&mut self) {
        self.handover.is_recording = true;
        let keys = self.keys();
        self.files.touched.extend(keys);
    }

    /// Every key that may have a record.
    pub(super) fn keys(&self) -> Vec<Key> {
        let sessions = self.unfenced().into_iter().chain(self.requests.session()).map(Key::Session);
        let handles = self.labels().into_iter().map(|(handle, _)| Key::Handle(handle.0));
        let inodes = self.files.ids().chain(self.unshipped()).chain(self.lost_changes.inodes()).map(Key::Inode);
        sessions.chain(handles).chain(inodes).chain([Key::Mount]).collect()
    }

    pub(super) fn record_touched(&mut self) {
        self.files.touched.append(&mut self.lost_changes.touched);
        if self.handover.is_recording {
            self.files.touched.sort_unstable();
            self.files.touched.dedup();
            self.out.records = self.files.touched.iter().map(|key| (*key, self.record(*key))).collect();
        }
        self.files.touched.clear();
    }

    pub(super) fn record(&self, key: Key) -> Option<Record> {
        match key {
            Key::Mount => {
                Some(Record { flags: self.lost_changes.mount_flags(), number: self.files.next_handle, label: 0 })
            }
            Key::Session(id) => {
                (self.requests.session() == Some(id) || self.handover.unfenced.contains(&id)).then(Record::default)
            }
            Key::Handle(handle) => self.files.handle_record(handle).map(|record| {
                let is_locked = self.locks.handles_on(record.number).any(|holder| holder == handle);
                Record { flags: record.flags | Flags::LOCKED.when(is_locked), ..record }
            }),
            Key::Inode(id) => {
                let flags = self.files.inode_flags(id)
                    | self.lost_changes.inode_flags(id)
                    | Flags::DEFERRED.when(self.cache.ahead.contains_key(&id))
                    | Flags::UNCREATED.when(self.journal.creates(id));
                (!flags.is_empty()).then_some(Record { flags, ..Record::default() })
            }
        }
    }

    /// Everything in the records that the core does not have by now is lost: the session, locks, data and deferred changes.
    pub(super) fn restore_records(&mut self, records: &Records) {
        for (&key, &record) in records {
            match key {
                Key::Mount => {
                    self.files.next_handle = record.number;
                    self.lost_changes.restore_mount(record.flags);
                }
                Key::Session(id) if self.requests.session() == Some(id) => {}
                Key::Session(id) => _ = self.handover.unfenced.insert(id),
                Key::Handle(handle) => {
                    self.files.restore_handle(handle, record);
                    self.session.count_open(InodeId(record.number));
                    if record.flags.contains(Flags::LOCKED) && self.locks.handles_on(record.number).next().is_none() {
                        self.files.revoke(handle, Error::LockLost);
                    }
                }
                Key::Inode(id) => {
                    self.files.restore_inode(id, record.flags);
                    self.lost_changes.restore_inode(id, record.flags);
                    if record.flags.intersects(Flags::DIRTY | Flags::DEFERRED) {
                        self.note(Note::LostInCrash(id));
                    }
                }
            }
        }
        self.start_recording();
    }

    pub(crate) fn labels(&self) -> Vec<(FileHandle, u64)> {
        self.files.labels()
    }

    /// Whether a sync of this handle, or of a directory, may have consumed the report of a loss.
    pub(crate) fn may_have_reported(&self, handle: Option<FileHandle>) -> bool {
        let keys = handle.map(|handle| Key::Handle(handle.0)).into_iter().chain([Key::Mount]);
        keys.filter_map(|key| self.record(key)).any(|record| record.flags.contains(Flags::REPORTED))
    }
}
