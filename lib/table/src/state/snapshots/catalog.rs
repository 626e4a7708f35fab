//! The snapshots and schedules of a volume, and their limits.

use crate::level::HISTORY_LEVEL;
use crate::records::dentry_probe;
use crate::tree::{Bounded, Digest, Hasher, PackedTree, Tree, adjust};
use crate::{Denial, Outcome};
use bytes::Bytes;
use holdfast_common::InodeId;
use holdfast_common::limits::NAME_BYTES_MAX;
use holdfast_proto::meta::Code;
use holdfast_proto::snapshot::snapshot_record::Record;
use holdfast_proto::snapshots::{INDEX_TAG, tag_of};
use holdfast_proto::volume::{Schedule, Snapshot};
use std::ops::Bound::{Included, Unbounded};
use std::ops::Range;

/// The limits of a feature level. Tables remember refusals, so their texts belong to the level too.
struct Limits {
    snapshots: usize,
    /// Including the deleted ones that are not merged yet. Far below the number of tags.
    records: usize,
    volume_refusal: &'static str,
    schedule_refusal: &'static str,
}

impl Limits {
    fn at(level: u32) -> Self {
        if level >= HISTORY_LEVEL {
            Self {
                snapshots: 16_384,
                records: 32_768,
                volume_refusal: "a volume can have 16,384 snapshots",
                schedule_refusal: "a schedule can keep 16,383 snapshots",
            }
        } else {
            Self {
                snapshots: 4096,
                records: 16_384,
                volume_refusal: "a volume can have 4,096 snapshots",
                schedule_refusal: "a schedule can keep 4,095 snapshots",
            }
        }
    }
}

const SCHEDULES_MAX: usize = 256;
/// Leaves space for the time in a snapshot's name.
const SCHEDULE_NAME_BYTES_MAX: usize = 200;

/// Snapshots by id, and their schedules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Catalog {
    snapshots: Tree<u64, Snapshot>,
    /// By directory and name.
    schedules: Tree<(InodeId, Bytes), Schedule>,
    // The rest is derived.
    by_tag: PackedTree<u64, u64>,
    /// The snapshots that are not deleted, with their `next_inode`.
    kept: PackedTree<u64, InodeId>,
    /// The same by their directories.
    by_directory: PackedTree<(InodeId, u64), ()>,
    /// The same by their directories and names.
    by_name: PackedTree<TextKey, u64>,
    /// Their number for each directory and origin.
    origins: PackedTree<TextKey, u64>,
    /// Those of them that are retired.
    retired: PackedTree<u64, ()>,
    deleted: PackedTree<u64, ()>,
}

impl Digest for Catalog {
    fn feed(&self, to: &mut Hasher) {
        self.snapshots.feed(to);
        self.schedules.feed(to);
    }
}

/// A directory, and the name or origin of a snapshot.
type TextKey = (InodeId, Bounded<NAME_BYTES_MAX>);

/// `None` if no snapshot can have this text.
fn text_key(directory: u64, text: impl AsRef<[u8]>) -> Option<TextKey> {
    Some((InodeId(directory), Bounded::new(Bytes::copy_from_slice(text.as_ref()))?))
}

fn schedule_key(schedule: &Schedule) -> (InodeId, Bytes) {
    (InodeId(schedule.directory), schedule.name.clone().into())
}

impl Catalog {
    /// Adds a snapshot, or marks one as deleted. `None`, without a change, if its name or origin is too long.
    fn insert(&mut self, snapshot: Snapshot) -> Option<()> {
        let name = text_key(snapshot.directory, &snapshot.name)?;
        let origin = text_key(snapshot.directory, &snapshot.origin)?;
        let (id, place) = (snapshot.id, (InodeId(snapshot.directory), snapshot.id));
        self.by_tag.insert(id & INDEX_TAG, id);
        if snapshot.is_deleted {
            if self.kept.remove(&id).is_some() {
                self.by_name.remove(&name);
                adjust(&mut self.origins, origin, -1);
            }
            self.by_directory.remove(&place);
            self.retired.remove(&id);
            self.deleted.insert(id, ());
        } else {
            if snapshot.is_retired {
                self.retired.insert(id, ());
            }
            adjust(&mut self.origins, origin, 1);
            self.kept.insert(id, InodeId(snapshot.next_inode));
            self.by_name.insert(name, id);
            self.by_directory.insert(place, ());
        }
        self.snapshots.insert(id, snapshot);
        Some(())
    }

    /// The number of a schedule's snapshots.
    pub fn count_of(&self, schedule: &Schedule) -> usize {
        let count = text_key(schedule.directory, schedule.origin()).and_then(|key| self.origins.get(&key));
        count.and_then(|count| usize::try_from(count).ok()).unwrap_or(0)
    }

    /// The latest of them.
    pub(crate) fn last_of(&self, schedule: &Schedule) -> Option<&Snapshot> {
        let (directory, origin) = (InodeId(schedule.directory), schedule.origin());
        let latest = self.latest_of(directory, u64::MAX).filter(|_| self.count_of(schedule) > 0);
        let ids = std::iter::successors(latest, |id| self.latest_of(directory, id - 1));
        ids.filter_map(|id| self.get(id)).find(|it| it.origin == origin)
    }

    fn has_free_tag(&self, id: u64) -> bool {
        !matches!(id & INDEX_TAG, 0 | INDEX_TAG) && !self.by_tag.contains(&(id & INDEX_TAG))
    }

    /// Oldest first, without the deleted ones.
    pub fn in_directory(&self, directory: InodeId) -> impl Iterator<Item = &Snapshot> {
        self.in_directory_from(directory, 0)
    }

    pub(crate) fn in_directory_from(&self, directory: InodeId, id: u64) -> impl Iterator<Item = &Snapshot> {
        let ids = self.by_directory.range(Included(&(directory, id)), Included(&(directory, u64::MAX)));
        ids.filter_map(|((_, id), ())| self.get(id))
    }

    /// Ascending by id, including deleted snapshots that are not merged yet.
    pub fn starting_at(&self, id: u64) -> impl Iterator<Item = &Snapshot> {
        self.snapshots.range(Included(&id), Unbounded).map(|(_, snapshot)| snapshot)
    }

    /// Whether every schedule could take another snapshot at this feature level.
    pub fn has_headroom(&self, level: u32) -> bool {
        self.kept.len() + SCHEDULES_MAX <= Limits::at(level).snapshots
    }

    /// Ascending by directory and name.
    pub fn schedules(&self) -> impl Iterator<Item = &Schedule> {
        self.schedules.iter().map(|(_, schedule)| schedule)
    }

    pub(crate) fn set_schedule(&mut self, schedule: &Schedule, level: u32) -> Outcome<()> {
        let (directory, key) = (InodeId(schedule.directory), schedule_key(schedule));
        let limits = Limits::at(level);
        let is_within_limit = level < HISTORY_LEVEL || self.has_room_for(schedule, &limits);
        let schedules = &mut self.schedules;
        if schedule.keep_count == 0 {
            schedules.remove(&key).ok_or(Code::NotFound)?;
        } else {
            dentry_probe(directory, &key.1)?;
            let is_short = key.1.len() <= SCHEDULE_NAME_BYTES_MAX;
            Denial::unless(is_short, Code::NameTooLong, "a schedule's name can have 200 bytes")?;
            Denial::unless(schedule.period_s > 0, Code::Invalid, "the period must be at least one second")?;
            let keeps_few = (schedule.keep_count as usize) < limits.snapshots;
            Denial::unless(keeps_few, Code::TooBig, limits.schedule_refusal)?;
            let fits = schedules.len() < SCHEDULES_MAX || schedules.contains(&key);
            Denial::unless(fits, Code::TooBig, "a volume can have 256 schedules")?;
            Denial::unless(
                is_within_limit,
                Code::TooBig,
                "the schedules of a volume can keep 16,384 snapshots together, less one for each schedule",
            )?;
            schedules.insert(key, schedule.clone());
        }
        Ok(())
    }

    /// Each schedule takes a snapshot before it deletes one. Schedules of earlier releases may exceed the limit, and can be reduced.
    fn has_room_for(&self, new: &Schedule, limits: &Limits) -> bool {
        let needed = |schedule: &Schedule| schedule.keep_count as usize + 1;
        let replaced = self.schedules().find(|it| schedule_key(it) == schedule_key(new)).map_or(0, needed);
        needed(new) <= replaced
            || self.schedules().map(needed).sum::<usize>() - replaced + needed(new) <= limits.snapshots
    }

    /// The number of snapshots that are not deleted.
    pub fn count(&self) -> u64 {
        self.kept.len() as u64
    }

    /// The snapshot that has a tagged inode number, even if it is deleted.
    pub(crate) fn id_of(&self, inode: InodeId) -> Option<u64> {
        self.by_tag.get(&tag_of(inode))
    }

    pub(crate) fn named(&self, directory: InodeId, name: &[u8]) -> Option<&Snapshot> {
        self.get(self.by_name.get(&text_key(directory.0, name)?)?)
    }

    /// The latest snapshot of a directory up to `id`.
    pub(crate) fn latest_of(&self, directory: InodeId, id: u64) -> Option<u64> {
        let ((found, id), ()) = self.by_directory.at_or_before(&(directory, id))?;
        (found == directory).then_some(id)
    }

    /// The snapshot that a tagged inode number is in.
    pub(crate) fn snapshot_of(&self, inode: InodeId) -> Option<&Snapshot> {
        self.get(self.id_of(inode)?)
    }

    pub(crate) fn get(&self, id: u64) -> Option<&Snapshot> {
        self.snapshots.get(&id).filter(|snapshot| !snapshot.is_deleted)
    }

    /// The latest snapshot up to `id`, if the inode may be in it.
    pub(crate) fn latest_with(&self, inode: InodeId, id: u64) -> Option<u64> {
        self.kept.at_or_before(&id).and_then(|(id, next_inode)| (inode < next_inode).then_some(id))
    }

    pub(crate) fn oldest_deleted(&self) -> Option<u64> {
        self.deleted.iter().next().map(|(id, ())| id)
    }

    /// Including the deleted snapshots that are not merged yet.
    pub(crate) fn records_count(&self) -> u64 {
        self.snapshots.len() as u64
    }

    /// Oldest first.
    pub(crate) fn retired(&self) -> impl Iterator<Item = u64> {
        self.retired.iter().map(|(id, ())| id)
    }

    pub(crate) fn retire(&mut self, id: u64) -> Outcome<()> {
        self.get(id).ok_or(Code::NotFound)?;
        self.amend(id, |it| it.is_retired = true);
        self.retired.insert(id, ());
        Ok(())
    }

    /// Adds a snapshot under the first of these ids whose tag is free. With `must_wait`, a valid one is `UNAVAILABLE`.
    pub(crate) fn add(&mut self, wanted: Snapshot, mut ids: Range<u64>, must_wait: bool, level: u32) -> Outcome<u64> {
        let (directory, limits) = (InodeId(wanted.directory), Limits::at(level));
        dentry_probe(directory, wanted.name.as_bytes())?;
        Denial::unless(wanted.origin.len() <= NAME_BYTES_MAX, Code::Invalid, "the origin is too long")?;
        let is_new = self.named(directory, wanted.name.as_bytes()).is_none();
        Denial::unless(is_new, Code::Exists, "the directory has a snapshot of this name")?;
        Denial::unless(self.kept.len() < limits.snapshots, Code::TooBig, limits.volume_refusal)?;
        if must_wait || self.snapshots.len() >= limits.records {
            return Err(Code::Unavailable.into());
        }
        let id = ids.find(|id| self.has_free_tag(*id)).ok_or(Code::TooBig)?;
        self.insert(Snapshot {
            id,
            held_bytes: 0,
            is_deleted: false,
            is_retired: false,
            former_path: Bytes::new(),
            ..wanted
        })
        .ok_or(Code::Invalid)?;
        Ok(id)
    }

    /// Marks a snapshot as deleted, and returns its directory. `shown` is the snapshot that a replica shows.
    pub(crate) fn delete(&mut self, id: u64, shown: Option<u64>) -> Outcome<InodeId> {
        let snapshot = self.get(id).ok_or(Code::NotFound)?.clone();
        Denial::unless(shown != Some(id), Code::NotPermitted, "the replica shows this snapshot")?;
        let directory = InodeId(snapshot.directory);
        self.insert(Snapshot { is_deleted: true, ..snapshot }).ok_or(Code::Invalid)?;
        Ok(directory)
    }

    /// Frees the tag of a deleted snapshot whose records are merged.
    pub(super) fn forget(&mut self, id: u64) {
        self.snapshots.remove(&id);
        self.deleted.remove(&id);
        self.by_tag.remove(&(id & INDEX_TAG));
    }

    pub(super) fn count_held(&mut self, id: u64, change_bytes: i64) {
        self.amend(id, |it| it.held_bytes = it.held_bytes.saturating_add_signed(change_bytes));
    }

    /// For fields from which nothing is derived.
    pub(crate) fn amend(&mut self, id: u64, change: impl FnOnce(&mut Snapshot)) {
        if let Some(mut snapshot) = self.snapshots.get_mut(&id) {
            change(&mut snapshot);
        }
    }

    pub(crate) fn remove_schedule(&mut self, schedule: &Schedule) {
        self.schedules.remove(&schedule_key(schedule));
    }

    pub(super) fn records(&self) -> impl Iterator<Item = Record> {
        self.starting_at(0).cloned().map(Record::Snapshot).chain(self.schedules().cloned().map(Record::Schedule))
    }

    /// `None` if the record is impossible.
    pub(super) fn restore(&mut self, record: Record) -> Option<()> {
        match record {
            Record::Snapshot(it) => self.has_free_tag(it.id).then(|| self.insert(it))?,
            Record::Schedule(it) => (it.period_s > 0).then(|| self.schedules.insert(schedule_key(&it), it)),
            _ => None,
        }
    }
}
