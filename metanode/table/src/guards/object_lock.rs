//! Refuses the changes that Object Lock forbids.

use super::Check;
use crate::state::locks::MILLISECOND_NS;
use crate::{Denial, Table};
use bytes::Bytes;
use holdfast_common::{InodeId, SessionId};
use holdfast_proto::effects::{Effect, Use};
use holdfast_proto::meta::{Rename, Transact};
use holdfast_proto::object::{Lock, LockMode, Record, Versioning};
use holdfast_proto::volume::Policy;
use holdfast_proto::{S3_GATEWAY, escaping};

const RETAINED: &str = "the version is under retention or a legal hold";
const REPLICATED: &str = "the replica retains a version that this round would remove or change";
const SETTINGS: &str = "the bucket must keep its versioning and Object Lock";

fn require(holds: bool, text: &'static str) -> Check {
    if holds { Ok(()) } else { Err(Denial::retained(text)) }
}

/// The encoded key under which gateways find the file at a path, as a current or an older version.
fn key_at(path: &[u8]) -> Option<String> {
    let text = str::from_utf8(path).ok()?;
    if let Some(below) = text.strip_prefix(".s3/") {
        let (encoded, name) = below.strip_prefix("versions/")?.split_once("-/")?;
        return (!name.contains('/')).then(|| encoded.to_owned());
    }
    let is_escaped = text.split('/').any(|name| name == escaping::DIRECTORY);
    Some(if is_escaped { escaping::encode(&escaping::key_at(path)?) } else { escaping::encode(path) })
}

/// Commits, batches and removals are checked file by file. Operations that only move data are allowed.
pub(super) fn check(table: &Table, effects: &[Effect<'_>], session: SessionId) -> Check {
    effects.iter().try_for_each(|effect| match *effect {
        Effect::Transaction(op) => table.check_gateway(op, session),
        Effect::Restore(op) if table.locks.is_empty() => {
            let lock = table.trash.inode_of(op.id).and_then(|id| table.declared_lock(id));
            lock.map_or(Ok(()), |_| table.check_unfenced())
        }
        _ if table.locks.is_empty() => Ok(()),
        Effect::SetPolicy(policy) => table.check_failback(policy),
        _ if table.is_receiver(session) => check_receiver(table, *effect, session),
        _ => check_client(table, *effect, session),
    })
}

fn check_client(table: &Table, effect: Effect<'_>, session: SessionId) -> Check {
    let unlocked = |inode| table.check_unlocked(inode, session);
    match effect {
        Effect::Inode(inode, how) => match how {
            Use::Record(Some(value)) => table.check_record(InodeId(inode), value),
            Use::Record(None) if table.is_locking_store(InodeId(inode)) => Err(Denial::retained(SETTINGS)),
            // A restored file may have chattr(1) flags, which would keep its legal hold from ever being released.
            Use::Flags(0) => Ok(()),
            Use::Times | Use::Attributes { .. } | Use::Link | Use::Record(None) | Use::Flags(_) => unlocked(inode),
            Use::Size { .. } | Use::Allocate | Use::Zero(_) | Use::Copy(_) => unlocked(inode),
            Use::Read | Use::Placement | Use::Indirect | Use::Lock | Use::Storage | Use::Commit(_) => Ok(()),
        },
        Effect::Create(op) if !op.exclusive && !op.unnamed => unlocked(table.inode_named(op.parent, &op.name).0),
        Effect::RemoveName(parent, name) => {
            let id = table.inode_named(parent, name);
            let is_bypassed = table.locks.get(id.0).is_some_and(|it| !it.is_held() && table.bypasses(it));
            // Gateways expect NOT_EMPTY for a directory that has entries.
            require(!table.is_retained(id) || is_bypassed || !table.is_empty_directory(id), RETAINED)
        }
        Effect::Rename(op) => table.check_locked_rename(op),
        Effect::Restore(op) => unlocked(table.trash.inode_of(op.id).unwrap_or_default().0),
        // A retained file keeps a name, so no purge frees it.
        Effect::Purge(_) => Ok(()),
        Effect::Create(_) | Effect::AddName(..) | Effect::AccessTimes(_) => Ok(()),
        Effect::SnapshotIndex(_) | Effect::UnlistSnapshot(_) | Effect::TakeSnapshot | Effect::SetPolicy(_) => Ok(()),
        Effect::Administer | Effect::Transaction(_) | Effect::Removal(_) | Effect::Batch => Ok(()),
    }
}

/// A receiver moves files through temporary names and sets all their attributes, so only the data and the lock are checked.
fn check_receiver(table: &Table, effect: Effect<'_>, session: SessionId) -> Check {
    let unlocked = |inode| table.check_unlocked(inode, session);
    match effect {
        Effect::Inode(inode, how) => match how {
            Use::Size { .. } | Use::Allocate | Use::Zero(_) | Use::Copy(_) | Use::Record(None) => unlocked(inode),
            Use::Record(Some(value)) => {
                let new = Record::read(value.slice(value.len().min(size_of::<u64>())..)).lock.unwrap_or_default();
                require(table.binding_lock(inode).is_none_or(|old| new.outlasts(&old)), REPLICATED)
            }
            Use::Times | Use::Attributes { .. } | Use::Link | Use::Flags(_) | Use::Storage => Ok(()),
            Use::Read | Use::Placement | Use::Indirect | Use::Lock | Use::Commit(_) => Ok(()),
        },
        Effect::RemoveName(parent, name) => unlocked(table.inode_named(parent, name).0),
        Effect::Rename(op) => unlocked(table.inode_named(op.new_parent, &op.new_name).0),
        Effect::Create(_) | Effect::AddName(..) | Effect::Restore(_) | Effect::Purge(_) | Effect::AccessTimes(_) => {
            Ok(())
        }
        Effect::SnapshotIndex(_) | Effect::UnlistSnapshot(_) | Effect::TakeSnapshot | Effect::SetPolicy(_) => Ok(()),
        Effect::Administer | Effect::Transaction(_) | Effect::Removal(_) | Effect::Batch => Ok(()),
    }
}

impl Table {
    pub(crate) fn is_receiver(&self, session: SessionId) -> bool {
        self.replica().is_some() && !self.is_replica_for(session)
    }

    pub(crate) fn check_unlocked(&self, inode: u64, session: SessionId) -> Check {
        if self.is_receiver(session) {
            require(self.binding_lock(inode).is_none(), REPLICATED)
        } else {
            require(self.locks.get(inode).is_none(), RETAINED)
        }
    }

    /// A lock that no source can have ended: compliance retention of the shown snapshot, before its date.
    /// The running time is left out, or the replica's downtime would delay its rounds.
    fn binding_lock(&self, inode: u64) -> Option<Lock> {
        let shown = self.replica().filter(|it| !it.is_restoring)?.shown;
        let record = self.locks.record(inode)?;
        let now_ms = self.last_time_ns() / MILLISECOND_NS;
        record
            .lock
            .filter(|it| record.last_snapshot < shown && it.mode() == LockMode::Compliance && it.until_ms > now_ms)
    }

    fn inode_named(&self, parent: u64, name: &[u8]) -> InodeId {
        self.dentry(InodeId(parent), name).map_or(InodeId(0), |it| it.inode)
    }

    fn bypasses(&self, lock: Lock) -> bool {
        lock.mode() == LockMode::Governance && self.scratch.locking.as_ref().is_some_and(|it| it.bypasses_governance)
    }

    /// A gateway of an earlier release would omit the default retention, and drop the lock from each record that it rewrites.
    fn check_gateway(&self, op: &Transact, session: SessionId) -> Check {
        let is_unaware = op.locking.is_none()
            && !op.steps.is_empty()
            && self.locked_count().is_some()
            && self.sessions.get(&session).is_some_and(|it| it.kind == 0 && it.description.starts_with(S3_GATEWAY));
        let is_refused = is_unaware && self.store_directory().is_some_and(|it| self.is_locking_store(it));
        require(!is_refused, "upgrade this gateway to change the bucket")
    }

    /// The receiver returns the live tree to the shown snapshot.
    fn check_failback(&self, new: &Policy) -> Check {
        let earlier = new.incoming().filter(|new| self.replica().is_none_or(|old| new.shown < old.shown));
        require(
            earlier.is_none_or(|it| self.locks.are_all_in(it.shown)),
            "the destination has versions that were locked after the common snapshot; replicate to an empty volume",
        )
    }

    /// A gateway may move a version between the places of its key.
    fn check_locked_rename(&self, op: &Rename) -> Check {
        let source = self.inode_named(op.parent, &op.name);
        let key = |parent, name: &Bytes| key_at(&self.path_in(parent, name)?);
        let keeps_key = || {
            self.scratch.locking.is_some()
                && self.locks.get(source.0).is_some()
                && key(op.parent, &op.name).is_some_and(|it| Some(it) == key(op.new_parent, &op.new_name))
        };
        require(!self.is_retained(self.inode_named(op.new_parent, &op.new_name)), RETAINED)?;
        require(!self.is_retained(source) || keeps_key(), RETAINED)
    }

    fn check_record(&self, id: InodeId, value: &Bytes) -> Check {
        let (stamp, encoded) = value.split_at(value.len().min(size_of::<u64>()));
        if !self.is_retained(id) {
            return Ok(());
        }
        let (old, new) = (self.stored_record(id), Record::read(value.slice_ref(encoded)));
        let Some(lock) = self.locks.get(id.0) else { return self.check_directory_record(id, &old, &new) };
        let is_requested = self.scratch.locking.as_ref().is_some_and(|it| it.inodes.contains(&id.0));
        let wanted = new.lock.unwrap_or_default();
        let extends = !lock.has_retention() || (wanted.mode() == lock.mode() && wanted.outlasts(&lock));
        require(
            new.lock == old.lock || (is_requested && (extends || self.bypasses(lock))),
            "the retention can only be extended",
        )?;
        let fixed = |record| Record { tags: Vec::new(), lock: None, moved_ns: 0, ..record };
        require(*stamp == self.inode(id)?.data_version.to_le_bytes() && fixed(old) == fixed(new), RETAINED)
    }

    fn check_directory_record(&self, id: InodeId, old: &Record, new: &Record) -> Check {
        if self.is_locking_store(id) {
            let kept = new.settings.as_ref().filter(|it| it.object_lock.is_some() && !it.is_sealed);
            return require(kept.is_some_and(|it| it.versioning() == Versioning::Enabled), SETTINGS);
        }
        // It would hide the versions below it.
        require(!new.is_private(b"") || old.is_private(b"") || self.store_directory() == Some(id), RETAINED)
    }
}
