//! Refuses the changes that Object Lock forbids.

use super::Check;
use crate::Denial;
use crate::state::{Locks, MILLISECOND_NS, Sessions, Trash, View};
use bytes::Bytes;
use holdfast_common::{InodeId, SessionId};
use holdfast_proto::effects::{Effect, Use};
use holdfast_proto::meta::{Locking, Rename, SessionKind, Transact};
use holdfast_proto::object::{Lock, LockMode, Record, Versioning};
use holdfast_proto::volume::Policy;
use holdfast_proto::{S3_GATEWAY, bucket};

const RETAINED: &str = "the version is under retention or a legal hold";
const REPLICATED: &str = "the replica retains a version that this round would remove or change";
const SETTINGS: &str = "the bucket must keep its versioning and Object Lock";

/// The state by which Object Lock decides.
#[derive(Clone, Copy)]
pub(crate) struct LockGuard<'a> {
    pub(super) view: View<'a>,
    pub(super) locks: &'a Locks,
    pub(super) trash: &'a Trash,
    pub(super) sessions: &'a Sessions,
    /// Of the transaction that is being applied.
    pub(super) locking: Option<&'a Locking>,
}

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
    let is_escaped = text.split('/').any(|name| name == bucket::ESCAPED);
    Some(if is_escaped { bucket::encode(&bucket::escaped_key(path)?) } else { bucket::encode(path) })
}

/// Commits, batches and removals are checked file by file. Operations that only move data are allowed.
pub(super) fn check(guard: LockGuard<'_>, effects: &[Effect<'_>], session: SessionId) -> Check {
    effects.iter().try_for_each(|effect| match *effect {
        Effect::Transaction(op) => guard.check_gateway(op, session),
        Effect::Restore(op) if guard.locks.is_empty() => {
            let lock = guard.trash.inode_of(op.id).and_then(|id| guard.view.declared_lock(id));
            lock.map_or(Ok(()), |_| guard.check_unfenced())
        }
        _ if guard.locks.is_empty() => Ok(()),
        Effect::SetPolicy(policy) => guard.check_failback(policy),
        _ if guard.view.volume.is_receiver(session) => check_receiver(guard, *effect, session),
        _ => check_client(guard, *effect, session),
    })
}

fn check_client(guard: LockGuard<'_>, effect: Effect<'_>, session: SessionId) -> Check {
    let unlocked = |inode| guard.check_unlocked(inode, session);
    match effect {
        Effect::Inode(inode, how) => match how {
            Use::Record(Some(value)) => guard.check_record(InodeId(inode), value),
            Use::Record(None) if guard.view.is_locking_store(InodeId(inode)) => Err(Denial::retained(SETTINGS)),
            // A restored file may have chattr(1) flags, which would keep its legal hold from ever being released.
            Use::Flags(0) => Ok(()),
            Use::Times | Use::Attributes { .. } | Use::Link | Use::Record(None) | Use::Flags(_) => unlocked(inode),
            Use::Size { .. } | Use::Allocate | Use::Zero(_) | Use::Copy(_) => unlocked(inode),
            Use::Read | Use::Placement | Use::Indirect | Use::Lock | Use::Storage | Use::Commit(_) => Ok(()),
        },
        Effect::Create(op) if !op.exclusive && !op.unnamed => unlocked(guard.inode_named(op.parent, &op.name).0),
        Effect::RemoveName(parent, name) => {
            let id = guard.inode_named(parent, name);
            let is_bypassed = guard.locks.get(id.0).is_some_and(|it| !it.is_held() && guard.bypasses(it));
            // Gateways expect NOT_EMPTY for a directory that has entries.
            require(!guard.is_retained(id) || is_bypassed || !guard.view.is_empty_directory(id), RETAINED)
        }
        Effect::Rename(op) => guard.check_locked_rename(op),
        Effect::Restore(op) => unlocked(guard.trash.inode_of(op.id).unwrap_or_default().0),
        // A retained file keeps a name, so no purge frees it.
        Effect::Purge(_) => Ok(()),
        Effect::Create(_) | Effect::AddName(..) | Effect::AccessTimes(_) => Ok(()),
        Effect::SnapshotIndex(_) | Effect::UnlistSnapshot(_) | Effect::TakeSnapshot | Effect::SetPolicy(_) => Ok(()),
        Effect::Administer | Effect::Transaction(_) | Effect::Removal(_) | Effect::Copies(_) | Effect::Batch => Ok(()),
    }
}

/// A receiver moves files through temporary names and sets all their attributes, so only the data and the lock are checked.
fn check_receiver(guard: LockGuard<'_>, effect: Effect<'_>, session: SessionId) -> Check {
    let unlocked = |inode| guard.check_unlocked(inode, session);
    match effect {
        Effect::Inode(inode, how) => match how {
            Use::Size { .. } | Use::Allocate | Use::Zero(_) | Use::Copy(_) | Use::Record(None) => unlocked(inode),
            Use::Record(Some(value)) => {
                let new = Record::read(value.slice(value.len().min(size_of::<u64>())..)).lock.unwrap_or_default();
                require(guard.binding_lock(inode).is_none_or(|old| new.outlasts(&old)), REPLICATED)
            }
            Use::Times | Use::Attributes { .. } | Use::Link | Use::Flags(_) | Use::Storage => Ok(()),
            Use::Read | Use::Placement | Use::Indirect | Use::Lock | Use::Commit(_) => Ok(()),
        },
        Effect::RemoveName(parent, name) => unlocked(guard.inode_named(parent, name).0),
        Effect::Rename(op) => unlocked(guard.inode_named(op.new_parent, &op.new_name).0),
        Effect::Create(_) | Effect::AddName(..) | Effect::Restore(_) | Effect::Purge(_) | Effect::AccessTimes(_) => {
            Ok(())
        }
        Effect::SnapshotIndex(_) | Effect::UnlistSnapshot(_) | Effect::TakeSnapshot | Effect::SetPolicy(_) => Ok(()),
        Effect::Administer | Effect::Transaction(_) | Effect::Removal(_) | Effect::Copies(_) | Effect::Batch => Ok(()),
    }
}

impl LockGuard<'_> {
    pub(crate) fn check_unlocked(self, inode: u64, session: SessionId) -> Check {
        if self.view.volume.is_receiver(session) {
            require(self.binding_lock(inode).is_none(), REPLICATED)
        } else {
            require(self.locks.get(inode).is_none(), RETAINED)
        }
    }

    /// A lock that no source can have ended: compliance retention of the shown snapshot, before its date.
    /// The running time is left out, or the replica's downtime would delay its rounds.
    fn binding_lock(self, inode: u64) -> Option<Lock> {
        let shown = self.view.volume.replica().filter(|it| !it.is_restoring)?.shown;
        let record = self.locks.record(inode)?;
        let now_ms = self.view.volume.last_time_ns() / MILLISECOND_NS;
        record
            .lock
            .filter(|it| record.last_snapshot < shown && it.mode() == LockMode::Compliance && it.until_ms > now_ms)
    }

    fn inode_named(self, parent: u64, name: &[u8]) -> InodeId {
        self.view.dentry(InodeId(parent), name).map_or(InodeId(0), |it| it.inode)
    }

    fn bypasses(self, lock: Lock) -> bool {
        lock.mode() == LockMode::Governance && self.locking.is_some_and(|it| it.bypasses_governance)
    }

    /// A gateway of an earlier release would omit the default retention, and drop the lock from each record that it rewrites.
    fn check_gateway(self, op: &Transact, session: SessionId) -> Check {
        let is_unaware = op.locking.is_none()
            && !op.steps.is_empty()
            && self.locks.count(self.view.volume).is_some()
            && self.sessions.get(&session).is_some_and(|it| it.kind == 0 && it.description.starts_with(S3_GATEWAY));
        let is_refused = is_unaware && self.view.store_directory().is_some_and(|it| self.view.is_locking_store(it));
        require(!is_refused, "upgrade this gateway to change the bucket")
    }

    /// The receiver returns the live tree to the shown snapshot.
    fn check_failback(self, new: &Policy) -> Check {
        let earlier = new.incoming().filter(|new| self.view.volume.replica().is_none_or(|old| new.shown < old.shown));
        require(
            earlier.is_none_or(|it| self.locks.are_all_in(it.shown)),
            "the destination has versions that were locked after the common snapshot; replicate to an empty volume",
        )
    }

    /// A gateway may move a version between the places of its key.
    fn check_locked_rename(self, op: &Rename) -> Check {
        let source = self.inode_named(op.parent, &op.name);
        let key = |parent, name: &Bytes| key_at(&self.view.path_in(parent, name)?);
        let keeps_key = || {
            self.locking.is_some()
                && self.locks.get(source.0).is_some()
                && key(op.parent, &op.name).is_some_and(|it| Some(it) == key(op.new_parent, &op.new_name))
        };
        require(!self.is_retained(self.inode_named(op.new_parent, &op.new_name)), RETAINED)?;
        require(!self.is_retained(source) || keeps_key(), RETAINED)
    }

    fn check_record(self, id: InodeId, value: &Bytes) -> Check {
        let (stamp, encoded) = value.split_at(value.len().min(size_of::<u64>()));
        if !self.is_retained(id) {
            return Ok(());
        }
        let (old, new) = (self.view.stored_record(id), Record::read(value.slice_ref(encoded)));
        let Some(lock) = self.locks.get(id.0) else { return self.check_directory_record(id, &old, &new) };
        let is_requested = self.locking.is_some_and(|it| it.inodes.contains(&id.0));
        let wanted = new.lock.unwrap_or_default();
        let extends = !lock.has_retention() || (wanted.mode() == lock.mode() && wanted.outlasts(&lock));
        require(
            new.lock == old.lock || (is_requested && (extends || self.bypasses(lock))),
            "the retention can only be extended",
        )?;
        let fixed = |record| Record { tags: Vec::new(), lock: None, moved_ns: 0, ..record };
        require(*stamp == self.view.inode(id)?.data_version.to_le_bytes() && fixed(old) == fixed(new), RETAINED)
    }

    fn check_directory_record(self, id: InodeId, old: &Record, new: &Record) -> Check {
        if self.view.is_locking_store(id) {
            let kept = new.settings.as_ref().filter(|it| it.object_lock.is_some() && !it.is_sealed);
            return require(kept.is_some_and(|it| it.versioning() == Versioning::Enabled), SETTINGS);
        }
        // It would hide the versions below it.
        require(!new.is_private(b"") || old.is_private(b"") || self.view.store_directory() == Some(id), RETAINED)
    }

    pub(crate) fn is_retained(self, inode: InodeId) -> bool {
        !self.locks.is_empty()
            && (self.view.namespace.ancestry().is_pinned(inode) || self.view.store_directory() == Some(inode))
    }

    /// A fence keeps a table free of locks between the check that it has none and its deletion or replacement.
    /// It is a session, so it expires if its command dies.
    pub(super) fn is_fenced(self) -> bool {
        self.locks.count(self.view.volume) == Some(0)
            && self.sessions.iter().any(|(_, it)| it.kind == i32::from(SessionKind::LockFence))
    }

    pub(crate) fn check_unfenced(self) -> Result<(), Denial> {
        if self.is_fenced() { Err(Denial::retained("the volume is being deleted or replaced")) } else { Ok(()) }
    }
}
