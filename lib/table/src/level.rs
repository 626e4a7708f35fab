//! Feature levels (R26), and what each introduced. Level 0 is a table that was created before there were levels.
//!
//! Replicas of different builds must apply an entry in the same way, so behavior follows a number in the replicated state. The leader
//! raises it with an entry once all replicas support the level. A build that does not support it stops its replica.

use crate::{Outcome, Table, broken};
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{Batch, Code, Commit, MutateResponse, RaiseFeatureLevel, SetAcl, SetAttr};
use holdfast_proto::volume::manage::Change;
use holdfast_proto::volume::{AccountKind, Policy, Quota, SessionPolicy};
use holdfast_proto::{BATCHED_ATTRIBUTES_LEVEL, leader_only};

pub use holdfast_common::limits::FEATURE_LEVEL;

/// Allocated pages are recorded and charged. Work beyond an entry's bound becomes dead intervals. Block groups record their last change.
/// Chunks must have the geometry that readers accept, and attribute names must be valid. A refused commit returns the file's attributes.
pub(crate) const STRICT_LEVEL: u32 = 1;
/// Chunks are forgotten before every disk has confirmed their deletion, and those disks are recorded. The leader raises the floor.
pub const OWED_LEVEL: u32 = 2;
/// An operation that would remove too many allocated intervals waits while they are removed in steps.
pub(crate) const THINNING_LEVEL: u32 = 3;
/// A vacated slot remembers its disk and is filled again. Disks that left a slot are recorded.
pub const HEALING_LEVEL: u32 = 4;
/// An entry refuses a repeated request for which a metanode has no room. Chunks are forgotten only under an unchanged epoch.
pub const REFUSAL_LEVEL: u32 = 5;
/// The leader reserves chunk ids and repacks chunks.
pub const REPACKING_LEVEL: u32 = 6;
/// Slots follow a disk to another datanode. Tables can be imported.
pub const MOVED_DISKS_LEVEL: u32 = 7;
/// ACLs, immutable and append-only inodes, unnamed files, whiteouts, copies that share chunks, and access times.
pub(crate) const POSIX_LEVEL: u32 = 8;
/// Leases, appending commits, commits that keep their writer's time, and refusals during a recall.
pub(crate) const LEASES_LEVEL: u32 = 9;
/// Changes of attributes that are conditional on the owner, and commits that no truncation refuses.
pub(crate) const CONTENTION_LEVEL: u32 = 10;
/// A request for a session says which sessions it may end.
pub(crate) const FENCING_LEVEL: u32 = 11;
/// Commits with inline data.
pub(crate) const INLINE_LEVEL: u32 = 12;
/// Export holds.
pub(crate) const HOLDS_LEVEL: u32 = 13;
/// Reserved inode numbers, batches of deferred changes, and leases on byte ranges.
pub(crate) const BATCH_LEVEL: u32 = 14;
/// Sessions belong to credentials, which may limit them to a directory or squash root.
pub(crate) const OWNERS_LEVEL: u32 = 15;
/// Transactions, object records and events.
pub(crate) const OBJECTS_LEVEL: u32 = 16;
/// Modes, barriers, quotas of directories and owners, the trash, snapshots and the change feed.
pub(crate) const RULES_LEVEL: u32 = 17;
/// Level 18: storage classes, several layouts, compression, encryption and deduplication.
pub(crate) const STORAGE_LEVEL: u32 = holdfast_proto::classes::STORAGE_LEVEL;
/// The table's time can be corrected. The trash and export holds expire by running time.
pub const CLOCK_LEVEL: u32 = 19;
/// Escaped object keys, and the time at which an object got its key.
pub(crate) const ESCAPING_LEVEL: u32 = 19;
/// Batches carry inline commits, and inline data is sealed on encrypted volumes.
pub(crate) const FIRST_SYNC_LEVEL: u32 = 19;
/// A run of deduplication reports on the hashes that it keeps.
pub(crate) const HASHES_LEVEL: u32 = 19;
/// 16,384 snapshots, which the schedules must fit together. Copies and writes examine a bounded number of saved records.
pub(crate) const HISTORY_LEVEL: u32 = 19;
/// Sessions have a kind, and remembered refusals a reason.
pub(crate) const KINDS_LEVEL: u32 = 19;
/// Object Lock.
pub(crate) const LOCK_LEVEL: u32 = 19;
/// Paged checkpoints. An import brings layouts and block groups first, so that each piece counts its own chunks.
pub(crate) const PAGES_LEVEL: u32 = 19;
/// Rate limits.
pub(crate) const RATES_LEVEL: u32 = 19;
/// A tighter quota of the volume raises a barrier, and transactions can leave files uncharged.
pub(crate) const RECLAIMING_LEVEL: u32 = 19;
/// Replicas keep snapshots, their source's settings and the numbers of directories. A source records which files share data.
pub(crate) const REPLICA_LEVEL: u32 = 19;
/// Snapshot holds. Rollbacks ignore quotas; they and receivers may move directories between quotas.
pub(crate) const ROLLBACK_LEVEL: u32 = 19;
/// Trees are listed and removed in batches.
pub(crate) const SUBTREES_LEVEL: u32 = 19;
/// Fencing tokens.
pub(crate) const TENURE_LEVEL: u32 = 19;
/// The trash has limits and records who removed a name. Users restore from it.
pub(crate) const TRASH_LEVEL: u32 = 19;
/// Allocations end at 2^63 bytes, and reservations and whiteouts at the last inode number. S3 records and ACLs are exempt from
/// attribute limits. The feed reports recreated directories and overlong paths. An import splits a replica's settings into records.
pub(crate) const LIMITS_LEVEL: u32 = 20;
/// The settings for silent sessions, and their marks.
pub(crate) const SESSION_POLICY_LEVEL: u32 = 21;
/// Inline commits have several extents. A batch may have links, truncations, copies and extended attributes, and end with a rename.
/// A quota's first limit on inodes raises a barrier.
pub(crate) const ORDERED_LEVEL: u32 = 22;
/// Suspensions of sessions outlast their leader.
pub(crate) const SUSPENSIONS_LEVEL: u32 = 25;
/// The right to lock a file locally. A metanode that relays a watch must know the field that returns it.
const LOCAL_LOCKS_LEVEL: u32 = 22;
/// The change feed and the trash name actors, and changes of files can raise S3 events.
pub(crate) const ACTORS_LEVEL: u32 = 23;
/// Level 24: layouts in object stores.
pub(crate) const STORES_LEVEL: u32 = holdfast_proto::stores::STORES_LEVEL;
/// Mounts neither see nor change a bucket's `.s3`, and their changes keep the former versions of objects.
pub(crate) const BUCKET_LEVEL: u32 = 25;
/// The leader can keep the chunk ids of orders that wait for a store when it takes new ones.
const KEPT_CHUNKS_LEVEL: u32 = 25;
const KEPT_CHUNKS_MAX: usize = 1024;
/// S3 events have the address and the ID of their request.
pub(crate) const EVENT_ORIGIN_LEVEL: u32 = 25;
/// Files age from their last use and write, which the table records.
pub(crate) const AGES_LEVEL: u32 = 25;
/// Names are copied out of a snapshot in batches.
pub(crate) const CLONING_LEVEL: u32 = 25;
/// The hold of a restore records changes by other sessions.
pub(crate) const INTERFERENCE_LEVEL: u32 = 25;
/// Users have a default quota, and the trash keeps the quota of a directory.
pub(crate) const DEFAULT_QUOTA_LEVEL: u32 = 25;
/// A lower limit of an account raises a barrier, and a reservation beyond it is not renewed.
pub(crate) const LOWER_LIMITS_LEVEL: u32 = 25;
/// Limits of users' rates, scheduled backups, and chunks that are written off.
pub(crate) const BACKUPS_LEVEL: u32 = 25;
/// Purge rules.
pub(crate) const PURGE_RULES_LEVEL: u32 = 25;
/// A directory's `.snapshots` has the snapshots of the directories above it.
pub(crate) const ENTRANCES_LEVEL: u32 = 25;

pub(crate) fn kept_chunks_max(level: u32) -> usize {
    if level >= KEPT_CHUNKS_LEVEL { KEPT_CHUNKS_MAX } else { 0 }
}

fn is_default_of_users(quota: &Quota) -> bool {
    quota.account.is_some_and(|it| it.kind() == AccountKind::DefaultUser)
}

fn needs_backups_level(change: &Change) -> bool {
    match change {
        Change::SetPolicy(it) => it.backups.is_some() || !it.user_rates().is_empty(),
        other => matches!(other, Change::WriteOff(_)),
    }
}

/// Whether a replica below [`TRASH_LEVEL`] would misread this change.
fn needs_trash_level(change: &Change) -> bool {
    match change {
        Change::SetPolicy(policy) => names_trash_limits(policy),
        Change::ChargePurged(_) => true,
        Change::Restore(op) => op.requester.is_some(),
        _ => false,
    }
}

impl Table {
    /// Whether every replica stores the kinds of sessions and the reasons of refusals.
    pub(crate) fn stores_kinds(&self) -> bool {
        self.feature_level() >= KINDS_LEVEL
    }

    /// Whether every replica that may lead heeds the marks of sessions (decision 37).
    #[must_use]
    pub fn marks_sessions(&self) -> bool {
        self.feature_level() >= SESSION_POLICY_LEVEL
    }

    /// How many earlier chunk ids the leader can keep when it takes new ones.
    #[must_use]
    pub fn kept_chunks_max(&self) -> usize {
        kept_chunks_max(self.feature_level())
    }

    /// Whether the feature level binds sessions to credentials.
    pub fn has_owners(&self) -> bool {
        self.feature_level() >= OWNERS_LEVEL
    }

    /// Whether every replica that may lead heeds the leases of a former leader (decision 21).
    pub fn gives_leases(&self) -> bool {
        self.feature_level() >= LEASES_LEVEL
    }

    /// Whether they also heed leases on byte ranges (decision 22).
    pub fn leases_ranges(&self) -> bool {
        self.feature_level() >= BATCH_LEVEL
    }

    /// The level that selects the behavior of `apply`.
    #[must_use]
    pub fn feature_level(&self) -> u32 {
        self.volume.feature_level()
    }

    /// Keeps a client's operation out of the log while a replica may not know it: that one would stop, or leave a field out.
    pub fn check_level(&self, op: &Op) -> Result<(), Code> {
        let needed = match op {
            // A secure cluster has no older replica, so the level is about to be raised.
            Op::OpenSession(op) if op.owner.is_some() && !self.has_owners() => return Err(Code::Unavailable),
            Op::OpenSession(op) if op.tenure.is_some() => TENURE_LEVEL,
            Op::Create(op) if op.unnamed => POSIX_LEVEL,
            Op::Rename(op) if op.whiteout.is_some() => POSIX_LEVEL,
            Op::SetAcl(_) | Op::Protect(_) | Op::CopyRange(_) | Op::NoteAccesses(_) => POSIX_LEVEL,
            Op::ChangeHold(_) => HOLDS_LEVEL,
            Op::Batch(op) if op.set_attr.is_some() => BATCHED_ATTRIBUTES_LEVEL,
            Op::Batch(Batch { files, .. }) | Op::Commit(Commit { files, .. })
                if files.iter().any(|file| !file.more_inline.is_empty()) =>
            {
                ORDERED_LEVEL
            }
            Op::Batch(op) if op.rename.is_some() => ORDERED_LEVEL,
            Op::Batch(op) if !op.files.is_empty() => FIRST_SYNC_LEVEL,
            Op::Commit(op) if op.files.iter().flat_map(|file| &file.inline).any(|it| it.is_sealed) => FIRST_SYNC_LEVEL,
            Op::ReserveInodes(_) | Op::Batch(_) => BATCH_LEVEL,
            Op::Manage(op) if matches!(op.change, Some(Change::StoreSettings(_) | Change::RetireSnapshot(_))) => {
                REPLICA_LEVEL
            }
            Op::Transact(op) if !op.locked().is_empty() => LOCK_LEVEL,
            Op::Transact(_) => OBJECTS_LEVEL,
            Op::MarkSessions(_) => SESSION_POLICY_LEVEL,
            Op::Manage(op) if op.change.as_ref().is_some_and(needs_backups_level) => BACKUPS_LEVEL,
            Op::Manage(op) if matches!(&op.change, Some(Change::SetPolicy(it)) if it.raises_events()) => ACTORS_LEVEL,
            Op::Manage(op) if matches!(&op.change, Some(Change::SetPolicy(it)) if session_policy(it).is_some()) => {
                SESSION_POLICY_LEVEL
            }
            Op::Manage(op) if matches!(&op.change, Some(Change::SetPolicy(it)) if it.rates.is_some()) => RATES_LEVEL,
            Op::Manage(op) if op.change.as_ref().is_some_and(needs_trash_level) => TRASH_LEVEL,
            Op::Manage(op) if matches!(op.change, Some(Change::Dedupe(_))) => STORAGE_LEVEL,
            Op::Manage(op)
                if matches!(
                    op.change,
                    Some(Change::HoldSnapshot(_) | Change::HoldMounted(_) | Change::ReleaseSnapshot(_))
                ) =>
            {
                ROLLBACK_LEVEL
            }
            Op::Manage(op) if matches!(op.change, Some(Change::Tick(_))) => CLOCK_LEVEL,
            Op::Manage(op) if matches!(&op.change, Some(Change::SetQuota(it)) if is_default_of_users(it)) => {
                DEFAULT_QUOTA_LEVEL
            }
            Op::Manage(op) if matches!(op.change, Some(Change::SetPurgeRule(_))) => PURGE_RULES_LEVEL,
            Op::Manage(op) if matches!(&op.change, Some(Change::RemoveNames(it)) if it.is_purge) => PURGE_RULES_LEVEL,
            Op::Manage(op) if matches!(op.change, Some(Change::RemoveNames(_))) => SUBTREES_LEVEL,
            Op::Manage(op) if matches!(op.change, Some(Change::NoteUses(_))) => AGES_LEVEL,
            Op::Manage(op) if matches!(op.change, Some(Change::CopyNames(_))) => CLONING_LEVEL,
            Op::Manage(_) => RULES_LEVEL,
            Op::SetStorage(_) => STORAGE_LEVEL,
            Op::Commit(op) if op.chunks.iter().any(|chunk| chunk.encoding.is_some()) => STORAGE_LEVEL,
            Op::ReserveQuota(op) if !op.payer.is_empty() => RULES_LEVEL,
            Op::Commit(op) if op.files.iter().any(|file| file.inline.is_some()) => INLINE_LEVEL,
            Op::Create(_) | Op::Link(_) | Op::Unlink(_) | Op::Rename(_) | Op::SetAttr(_) | Op::Commit(_) => 0,
            Op::Fallocate(_) | Op::SetXattr(_) | Op::RemoveXattr(_) | Op::OpenSession(_) | Op::CloseSession(_) => 0,
            Op::ReserveChunks(_) | Op::ReserveQuota(_) | Op::Refuse(_) | Op::Import(_) | leader_only!() => 0,
        };
        if self.feature_level() < needed { Err(Code::NotSupported) } else { Ok(()) }
    }

    /// Takes out of an operation what an older replica would pass over, while this one heeds it.
    pub fn fit_to_level(&self, op: &mut Op) {
        match op {
            Op::SetAttr(SetAttr { if_owner, .. }) | Op::SetAcl(SetAcl { if_owner, .. })
                if self.feature_level() < CONTENTION_LEVEL =>
            {
                *if_owner = None;
            }
            Op::OpenSession(open) if self.feature_level() < FENCING_LEVEL => open.fences_below = None,
            Op::Commit(op) if !self.has_rules() => op.files.iter_mut().for_each(|file| file.payer = None),
            _ => {}
        }
    }

    pub(crate) fn raise_feature_level(&mut self, op: &RaiseFeatureLevel, now_ns: i64) -> Outcome<MutateResponse> {
        if op.level > FEATURE_LEVEL {
            return Ok(broken(format!(
                "feature level {} is in use, but this version supports levels up to {FEATURE_LEVEL}",
                op.level
            ))?);
        }
        self.volume.raise_level(op.level);
        self.begin_aging(now_ns);
        Ok(MutateResponse::default())
    }

    /// Whether the feature level allows sessions to lock files locally.
    pub fn grants_lock_rights(&self) -> bool {
        self.feature_level() >= LOCAL_LOCKS_LEVEL
    }

    /// Whether the feature level allows inline chunks.
    pub fn takes_inline(&self) -> bool {
        self.feature_level() >= INLINE_LEVEL
    }

    /// Whether it allows them in batches, and sealed.
    pub fn takes_first_syncs(&self) -> bool {
        self.feature_level() >= FIRST_SYNC_LEVEL
    }

    /// Whether it allows all of level 22.
    pub fn takes_ordered_batches(&self) -> bool {
        self.feature_level() >= ORDERED_LEVEL
    }

    /// Whether it allows a batch to end with a change of attributes.
    pub(crate) fn takes_batched_attributes(&self) -> bool {
        self.feature_level() >= BATCHED_ATTRIBUTES_LEVEL
    }

    /// Whether the feature level allows modes, quotas, trash and snapshots.
    pub fn has_rules(&self) -> bool {
        self.feature_level() >= RULES_LEVEL
    }
}

pub(crate) fn names_trash_limits(policy: &Policy) -> bool {
    policy.has_trash_limits || policy.trash_limit_bytes > 0 || policy.trash_yields
}

/// `None` for the defaults, which are not stored.
pub(crate) fn session_policy(policy: &Policy) -> Option<SessionPolicy> {
    policy.sessions.filter(|it| *it != SessionPolicy::default())
}
