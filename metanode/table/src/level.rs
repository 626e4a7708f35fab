//! The feature level (R26). What apply does, and what it answers and remembers, must be the same on replicas of different
//! builds: it follows a number in the replicated state, not the build. The leader raises it, by an entry, once the builds of
//! all replicas know the level; a build that does not know it stops its replica.
//!
//! | level | what it adds |
//! |---|---|
//! | 0 | a table made before there were levels |
//! | 1 | a refused file of a commit is answered with its present attributes; extended attributes whose name is a namespace alone
//! (`user.`) or has a NUL are refused; what fallocate allocates is recorded and charged;
//! chunks have exactly the geometry that readers accept; the last change of each block group is recorded;
//! what goes beyond an entry's bound on pieces becomes dead intervals |
//! | 2 | freed chunks are forgotten without members that do not confirm, and what these owe is recorded and settled; the leader
//! raises the floor |
//! | 3 | an operation over more allocated intervals than an entry may take away waits while they go in steps |
//! | 4 | a slot that was vacated keeps its former disk in mind and is filled again; disks that left a slot are remembered |
//! | 5 | a request that was sent before is refused by an entry, when a metanode has no room for what it would add; a freed chunk is forgotten only if its block group is as it was when its disks were asked |
//! | 6 | the leader takes chunk ids, and leads extents to chunks that it has made out of what was left of others |
//! | 7 | slots follow a disk that has moved to another datanode. Builds that know it import tables |
//! | 8 | ACLs, immutable and append-only inodes, files made without a name, whiteouts, copies that share chunks, times of reads |
//! | 9 | commits that append, or keep their writer's time; refusals while leases are recalled. Leaders give leases |
//! | 10 | changes of attributes and ACLs that hold for one owner only; commits that no truncation refuses |
//! | 11 | a request for a session says which sessions it may end |
//! | 12 | commits that bring their data inline |
//! | 13 | export holds: chunks that an export names are retained when they are repacked |
//! | 14 | reserved inode numbers and batches of deferred changes. Leaders lease byte ranges |
//! | 15 | sessions belong to credentials, which may limit them to a directory or squash root |
//! | 16 | transactions, object records and events |
//! | 17 | modes, barriers, quotas of directories and owners, trash, snapshots, the change feed |
//! | 18 | storage classes, block groups of several layouts, compressed and encrypted chunks, deduplication |
//! | 19 | trash entries record the deleting process, or that a rename replaced them; the trash has limits, and users restore from it;
//! replicas keep snapshots, their source's settings and the numbers of directories; a source records which files share data;
//! the trash and export holds expire by running time; the table's time can be corrected; schedules must fit the snapshot limit together;
//! snapshots have holds; rollbacks pass quotas, and they and receivers move directories between quotas;
//! inline data is sealed on encrypted volumes, and batches carry inline commits;
//! 16,384 snapshots; copies from snapshots and writes behind deleted ones examine a bounded number of records;
//! a tighter quota of the volume raises a barrier; transactions leave files uncharged; names are removed in batches;
//! sessions have a kind, and remembered refusals a reason; Object Lock; tenures |
//! | 20 | allocations end at 2^63 bytes in all; reservations and whiteouts are refused when inode numbers run out;
//! the feed reports directories that a replica recreates, and any path beyond its limit as unrecorded;
//! an import brings a replica's settings in several records |

use super::{Outcome, Table, broken};
use holdfast_proto::classes::STORAGE_LEVEL;
use holdfast_proto::leader_only;
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{Code, MutateResponse, RaiseFeatureLevel, SetAcl, SetAttr};
use holdfast_proto::volume::manage::Change;

pub use holdfast_common::limits::FEATURE_LEVEL;

/// The level of ACLs and the other POSIX features (decision 24).
pub(super) const POSIX_LEVEL: u32 = 8;
/// The level that settles races of two mounts: for a file's owner, and between writes and truncations.
pub(super) const CONTENTION_LEVEL: u32 = 10;
/// The level from which a late request for a session ends no later session.
pub(super) const FENCING_LEVEL: u32 = 11;
/// The level of inline writes (decision 18).
pub(super) const INLINE_LEVEL: u32 = 12;
/// The level of inline first syncs (decision 18).
pub(super) const FIRST_SYNC_LEVEL: u32 = 19;
/// The level of export holds (decision 6).
pub(super) const HOLDS_LEVEL: u32 = 13;
/// The level of byte-range leases and deferred changes (decisions 22 and 23).
pub(super) const BATCH_LEVEL: u32 = 14;
/// The level of sessions with credentials (decision 12).
const OWNERS_LEVEL: u32 = 15;
/// The level of transactions and object records (decision 30).
pub(super) const OBJECTS_LEVEL: u32 = 16;
/// The level of modes, quotas, the trash and snapshots (decisions 26 and 28).
pub(super) const RULES_LEVEL: u32 = 17;
/// Replicas keep snapshots and their source's settings.
pub(super) const REPLICA_LEVEL: u32 = 19;
/// The level of the trash's limits and users (decision 27).
pub(super) const TRASH_LEVEL: u32 = 19;
/// A run of deduplication reports on the hashes that it keeps.
pub(super) const HASHES_LEVEL: u32 = 19;
/// The level of snapshot holds and rollbacks (decision 29).
pub(super) const ROLLBACK_LEVEL: u32 = 19;
/// The level of recalled reservations (decision 26).
pub(super) const RECLAIMING_LEVEL: u32 = 19;
/// The level of Object Lock (decision 31).
pub(super) const LOCK_LEVEL: u32 = 19;
/// The level of bounded requests on snapshots (decision 28).
pub(super) const HISTORY_LEVEL: u32 = 19;
/// The level of batched tree removal (decision 27).
pub(super) const SUBTREES_LEVEL: u32 = 19;
/// The level of typed refusals and session kinds (decision 9).
const KINDS_LEVEL: u32 = 19;
/// The level of fencing tokens (decision 33).
pub(super) const TENURE_LEVEL: u32 = 19;
/// The level that checks the limits of allocations, inode numbers and imported records.
pub(super) const LIMITS_LEVEL: u32 = 20;

/// Whether a replica below [`TRASH_LEVEL`] would misread this change.
fn needs_trash_level(change: &Change) -> bool {
    match change {
        Change::SetPolicy(policy) => Table::names_trash_limits(policy),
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

    /// Whether the feature level binds sessions to credentials.
    pub fn has_owners(&self) -> bool {
        self.feature_level() >= OWNERS_LEVEL
    }

    /// Whether every replica that may lead heeds the leases of a former leader (decision 21).
    pub fn gives_leases(&self) -> bool {
        self.feature_level() >= 9
    }

    /// Whether they also heed leases on byte ranges (decision 22).
    pub fn leases_ranges(&self) -> bool {
        self.feature_level() >= BATCH_LEVEL
    }

    /// The level that selects the behavior of `apply`.
    #[must_use]
    pub fn feature_level(&self) -> u32 {
        self.counters.feature_level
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
            Op::Batch(op) if !op.files.is_empty() => FIRST_SYNC_LEVEL,
            Op::Commit(op) if op.files.iter().flat_map(|file| &file.inline).any(|it| it.is_sealed) => FIRST_SYNC_LEVEL,
            Op::ReserveInodes(_) | Op::Batch(_) => BATCH_LEVEL,
            Op::Manage(op) if matches!(op.change, Some(Change::StoreSettings(_) | Change::RetireSnapshot(_))) => {
                REPLICA_LEVEL
            }
            Op::Transact(op) if !op.locked().is_empty() => LOCK_LEVEL,
            Op::Transact(_) => OBJECTS_LEVEL,
            Op::Manage(op) if matches!(&op.change, Some(Change::SetPolicy(it)) if it.rates.is_some()) => {
                super::rates::RATES_LEVEL
            }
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
            Op::Manage(op) if matches!(op.change, Some(Change::Tick(_))) => super::CLOCK_LEVEL,
            Op::Manage(op) if matches!(op.change, Some(Change::RemoveNames(_))) => SUBTREES_LEVEL,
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

    /// Never lowers: a proposal of a former leader may come late.
    pub(super) fn raise_feature_level(&mut self, op: &RaiseFeatureLevel) -> Outcome<MutateResponse> {
        if op.level > FEATURE_LEVEL {
            return Ok(broken(format!(
                "feature level {} is in use, but this version supports levels up to {FEATURE_LEVEL}",
                op.level
            ))?);
        }
        self.counters.feature_level = self.counters.feature_level.max(op.level);
        Ok(MutateResponse::default())
    }
}
