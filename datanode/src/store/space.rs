//! Space of a disk (R29): thresholds, reservations of sessions, and disks that share a file system.
//!
//! The decisions are pure ([`Budget`]); [`Shelves`] holds what disks of one process that share a file system must know of
//! each other, so that none promises the same free bytes twice.

mod reservations;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::types::SessionKey;
use parking_lot::Mutex;
use reservations::Reservations;

use holdfast_common::limits::disk_reserve_bytes;
use holdfast_storage::FileSystemSpace;

/// Repacking may use a quarter of the soft threshold. A small disk gives it up to two thirds, to reach this much: it must hold several of the
/// largest shards, since space comes back only seconds after a pass.
const REPACKING_BYTES_WANTED: u64 = 16 << 20;
/// Longest time a reservation lasts.
pub(crate) const RESERVATION_LEASE_MAX: Duration = Duration::from_secs(60);
/// Reservations are recalled for this long after they have kept space from a session. Clients renew theirs sooner.
const RECALL_PERIOD: Duration = Duration::from_secs(30);
/// Of the free space above [`AMPLE_BYTES`], one part in so many is never reserved. A client accepts writes without a reservation if the
/// disks answer late, and the slack of others must not make it lose them.
const UNRESERVABLE_DIVISOR: u64 = 8;
const AMPLE_BYTES: u64 = 1 << 30;

/// Thresholds of free space, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Thresholds {
    /// Below: no client writes, except reserved ones.
    pub(crate) soft_bytes: u64,
    /// Below: no repacking of chunks. What is left is for repair.
    pub(crate) repacking_bytes: u64,
    /// Below: no repair.
    pub(crate) hard_bytes: u64,
    /// Below: no compaction; nothing but deletes, tombstones and logs.
    pub(crate) reserve_bytes: u64,
}

impl Thresholds {
    #[must_use]
    pub(crate) fn of(total_bytes: u64) -> Self {
        let soft_bytes = disk_reserve_bytes(total_bytes);
        let repacking_bytes = soft_bytes - (soft_bytes / 4).max(REPACKING_BYTES_WANTED.min(soft_bytes / 3 * 2));
        Self { soft_bytes, repacking_bytes, hard_bytes: repacking_bytes / 3 * 2, reserve_bytes: repacking_bytes / 3 }
    }
}

/// Room in one space, be it the file system or the configured limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Room {
    total_bytes: u64,
    free_bytes: u64,
    reserved_bytes: u64,
}

impl Room {
    /// Bytes for a session that holds `own_bytes` of what is reserved.
    fn for_session(&self, own_bytes: u64) -> u64 {
        let others_bytes = self.reserved_bytes.saturating_sub(own_bytes);
        let open_bytes = Self { reserved_bytes: others_bytes, ..*self }.above(|it| it.soft_bytes);
        open_bytes.max(self.for_holder(own_bytes).min(own_bytes))
    }

    /// New segments and the file system's own metadata take space that may be reserved. The client has accepted writes for it, so the
    /// holder of a reservation may use half of the space for repacking.
    fn for_holder(&self, own_bytes: u64) -> u64 {
        let others_bytes = self.reserved_bytes.saturating_sub(own_bytes);
        Self { reserved_bytes: others_bytes, ..*self }.above(|it| it.soft_bytes.midpoint(it.repacking_bytes))
    }

    /// Bytes above a threshold that nobody has reserved.
    fn above(&self, threshold: impl FnOnce(Thresholds) -> u64) -> u64 {
        self.free_bytes.saturating_sub(threshold(Thresholds::of(self.total_bytes))).saturating_sub(self.reserved_bytes)
    }
}

/// Free space of a disk and who may use it, at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Budget {
    file_system: Room,
    limit: Option<Room>,
    sharers_count: u64,
}

impl Budget {
    /// Budget of a disk that uses `used_bytes` of an optional limit.
    #[must_use]
    pub(crate) fn new(space: &FileSystemSpace, used_bytes: u64, limit_bytes: Option<u64>) -> Self {
        let room = |total_bytes, free_bytes| Room { total_bytes, free_bytes, reserved_bytes: 0 };
        Self {
            file_system: room(space.total_bytes, space.available_bytes),
            limit: limit_bytes.map(|limit| room(limit, limit.saturating_sub(used_bytes))),
            sharers_count: 1,
        }
    }

    #[must_use]
    pub(crate) fn total_bytes(&self) -> u64 {
        self.least(|room| room.total_bytes)
    }

    /// Bytes a session may reserve that has `own_bytes` reserved here.
    #[must_use]
    pub(crate) fn for_session(&self, own_bytes: u64) -> u64 {
        self.least(|room| room.for_session(own_bytes))
    }

    /// The longest shard that such a session may write. It may exceed what is left of a reservation: clients reserve for the widest
    /// stripe, but write a narrower one, with longer shards, if the chunk is small or they avoid a disk.
    #[must_use]
    pub(crate) fn for_put(&self, own_bytes: u64) -> u64 {
        self.least(|room| if own_bytes == 0 { room.for_session(0) } else { room.for_holder(own_bytes) })
    }

    /// Bytes that repair may write.
    #[must_use]
    pub(crate) fn for_repair(&self) -> u64 {
        self.least(|room| room.above(|thresholds| thresholds.hard_bytes))
    }

    /// Bytes that chunks may take which others are repacked into.
    #[must_use]
    pub(crate) fn for_repacking(&self) -> u64 {
        self.least(|room| room.above(|thresholds| thresholds.repacking_bytes))
    }

    /// Bytes that a segment may take which is written ahead of need. It counts against no limit, and never takes what is kept from clients.
    #[must_use]
    pub(crate) fn for_spare(&self) -> u64 {
        self.file_system.for_session(0)
    }

    /// Length of the longest segment that a full disk can still compact: a power of two.
    #[must_use]
    pub(crate) fn compactable_bytes(&self) -> u64 {
        1 << (Thresholds::of(self.file_system.total_bytes).soft_bytes / 2).max(1).ilog2()
    }

    /// A measure of the file system or of the limit, whichever is less.
    fn least(&self, bytes: impl Fn(Room) -> u64) -> u64 {
        bytes(self.file_system).min(self.limit.map_or(u64::MAX, bytes))
    }

    /// Bytes a disk may call available, so that the sum over disks that share a file system counts them once.
    #[must_use]
    pub(crate) fn share(&self) -> u64 {
        let limited = self.limit.map_or(u64::MAX, |limit| limit.for_session(0));
        (self.file_system.for_session(0) / self.sharers_count.max(1)).min(limited)
    }

    /// Bytes clients could write if nobody had reserved any: what the volume manager is told. It knows which disks share
    /// a file system, so this is not divided.
    #[must_use]
    pub(crate) fn unreserved(&self) -> u64 {
        self.least(|room| Room { reserved_bytes: 0, ..room }.for_session(0))
    }

    /// Whether clients have less room left than is kept from them.
    #[must_use]
    pub(crate) fn is_tight(&self) -> bool {
        self.unreserved() < Thresholds::of(self.total_bytes()).soft_bytes
    }

    /// Whether clients have less than half of the disk left.
    #[must_use]
    pub(crate) fn is_half_full(&self) -> bool {
        self.unreserved() < self.total_bytes() / 2
    }

    /// Whether compaction may run: it needs room before it gives any back.
    #[must_use]
    pub(crate) fn allows_compaction(&self) -> bool {
        self.file_system.free_bytes >= Thresholds::of(self.file_system.total_bytes).reserve_bytes
    }
}

/// Reservations on the disks of one file system.
#[derive(Debug, Default)]
struct Shelf {
    disks: BTreeMap<u64, Reservations>,
    recalling_until: Duration,
}

impl Shelf {
    /// Completes a budget with what all sharers hold, and says what `session` holds on disk `member`.
    fn fill(&mut self, budget: &mut Budget, member: u64, session: SessionKey, now: Duration) -> u64 {
        self.disks.values_mut().for_each(|sessions| sessions.expire(now));
        budget.file_system.reserved_bytes = self.disks.values().map(Reservations::total_bytes).sum();
        budget.sharers_count = self.disks.len() as u64;
        let Some(here) = self.disks.get(&member) else { return 0 };
        if let Some(limit) = &mut budget.limit {
            limit.reserved_bytes = here.total_bytes();
        }
        here.bytes_of(session)
    }
}

/// The shelves of a process, one a file system. Made once at its start and handed to each store; clones are the same.
#[derive(Clone, Debug, Default)]
pub(crate) struct Shelves(Arc<Mutex<ByFileSystem>>);

#[derive(Debug, Default)]
struct ByFileSystem {
    shelves: BTreeMap<u64, Arc<Mutex<Shelf>>>,
    members_count: u64,
}

impl Shelves {
    /// Adds a disk to those that share a file system.
    #[must_use]
    pub(crate) fn join(&self, file_system: u64) -> SpaceBook {
        let mut all = self.0.lock();
        all.members_count += 1;
        let member = all.members_count;
        all.shelves.retain(|_, shelf| !shelf.lock().disks.is_empty());
        let shelf = all.shelves.entry(file_system).or_default().clone();
        shelf.lock().disks.insert(member, Reservations::default());
        SpaceBook { shelf, member }
    }
}

/// A disk's view of the shelf it shares. Leaves it when dropped.
#[derive(Debug)]
pub(crate) struct SpaceBook {
    shelf: Arc<Mutex<Shelf>>,
    member: u64,
}

impl SpaceBook {
    /// Completes a budget with what sharers hold, and says what `session` holds here.
    pub(crate) fn fill(&self, budget: &mut Budget, session: SessionKey, now: Duration) -> u64 {
        self.shelf.lock().fill(budget, self.member, session, now)
    }

    /// Whether sessions are to reserve no more than they need.
    pub(crate) fn is_recalling(&self, now: Duration) -> bool {
        now < self.shelf.lock().recalling_until
    }

    /// A put of a session was admitted: its reservation shrinks by what it took.
    pub(crate) fn draw(&self, session: SessionKey, bytes: u64) {
        if let Some(sessions) = self.shelf.lock().disks.get_mut(&self.member) {
            sessions.draw(session, bytes);
        }
    }

    /// Sets a session's reservation to `wanted_bytes`, or to as much of it as there is; says what was granted.
    pub(crate) fn reserve(
        &self,
        mut budget: Budget,
        session: SessionKey,
        wanted_bytes: u64,
        lease: Duration,
        now: Duration,
    ) -> u64 {
        let mut shelf = self.shelf.lock();
        let own = shelf.fill(&mut budget, self.member, session, now);
        let kept_bytes = budget.unreserved().saturating_sub(AMPLE_BYTES) / UNRESERVABLE_DIVISOR;
        let available_bytes = budget.for_session(own);
        let granted = wanted_bytes.min(available_bytes).min(available_bytes.saturating_sub(kept_bytes).max(own));
        if granted < wanted_bytes.min(budget.unreserved()) {
            shelf.recalling_until = now + RECALL_PERIOD;
        }
        shelf.disks.entry(self.member).or_default().set(session, granted, now + lease.min(RESERVATION_LEASE_MAX))
    }
}

impl Drop for SpaceBook {
    fn drop(&mut self) {
        self.shelf.lock().disks.remove(&self.member);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_common::{SessionId, VolumeId};

    const SPACE: FileSystemSpace =
        FileSystemSpace { total_bytes: 100 << 20, available_bytes: 50 << 20, file_system: 1 };
    const LEASE: Duration = Duration::from_secs(10);
    const NOW: Duration = Duration::from_secs(1);

    fn session(number: u64) -> SessionKey {
        SessionKey { volume: VolumeId(1), session: SessionId(number) }
    }

    #[test]
    fn sessions_of_two_volumes_with_one_number_have_reservations_of_their_own() {
        let (book, now) = (Shelves::default().join(1), NOW);
        let space = FileSystemSpace { total_bytes: 1 << 30, available_bytes: 1 << 30, file_system: 1 };
        let budget = Budget::new(&space, 0, None);
        let other = SessionKey { volume: VolumeId(2), ..session(1) };
        book.reserve(budget, session(1), 40 << 20, LEASE, now);
        book.reserve(budget, other, 10 << 20, LEASE, now);
        let mut seen = budget;
        assert_eq!(book.fill(&mut seen, session(1), now), 40 << 20);
        assert_eq!(book.fill(&mut seen, other, now), 10 << 20);
    }

    #[test]
    fn a_reservation_is_kept_from_others_and_drawn_on_by_its_session() {
        let book = Shelves::default().join(1);
        let now = NOW;
        let budget = Budget::new(&SPACE, 0, None);
        let soft = 4 << 20;
        assert_eq!(book.reserve(budget, session(1), 40 << 20, LEASE, now), 40 << 20);
        assert_eq!(book.reserve(budget, session(2), 40 << 20, LEASE, now), (10 << 20) - soft);
        let mut seen = budget;
        let own = book.fill(&mut seen, session(1), now);
        assert_eq!(seen.for_session(own), 40 << 20);
        assert_eq!(seen.for_session(0), 0);
        book.draw(session(1), 30 << 20);
        assert_eq!(book.fill(&mut seen, session(1), now), 10 << 20);
    }

    #[test]
    fn r29_a_reservation_outlasts_a_small_loss_of_free_space_but_does_not_grow() {
        let book = Shelves::default().join(1);
        let with_free = |mebibytes: u64| {
            Budget::new(&FileSystemSpace { total_bytes: 100 << 30, available_bytes: mebibytes << 20, ..SPACE }, 0, None)
        };
        let renew = |number, free| book.reserve(with_free(free), session(number), 1 << 30, LEASE, NOW) >> 20;
        assert_eq!(renew(1, 4196), 100);
        assert_eq!([renew(1, 4000), renew(2, 4000)], [100, 0]);
        assert_eq!(with_free(4000).for_session(100 << 20), 100 << 20);
        assert_eq!([renew(1, 3600), renew(1, 4000), renew(1, 3584)], [16, 16, 0]);
        assert_eq!(with_free(3584).for_repacking(), 512 << 20);
    }

    /// Between the soft and the hard threshold, and never of what was promised to clients.
    #[test]
    fn r29_repair_goes_on_where_clients_write_no_more() {
        let book = Shelves::default().join(1);
        let space = |available_bytes| FileSystemSpace { total_bytes: 100 << 30, available_bytes, ..SPACE };
        let budget = Budget::new(&space(3 << 30), 0, None);
        assert_eq!((budget.for_session(0), budget.for_repacking(), budget.for_repair()), (0, 0, 1 << 30));
        let mut budget = Budget::new(&space(50 << 30), 0, None);
        book.reserve(budget, session(1), 40 << 30, LEASE, NOW);
        book.fill(&mut budget, SessionKey::NOBODY, NOW);
        assert_eq!(budget.for_repair(), (10 << 30) - (2 << 30));
    }

    #[test]
    fn a_small_full_disk_has_space_to_repack_several_chunks() {
        let full = FileSystemSpace { total_bytes: 300 << 20, available_bytes: 12 << 20, ..SPACE };
        let budget = Budget::new(&full, 0, None);
        assert_eq!((budget.for_session(0), budget.for_spare(), budget.for_repacking()), (0, 0, 8 << 20));
        assert!(budget.for_repair() > budget.for_repacking());
        assert_eq!(budget.compactable_bytes(), 4 << 20);
    }

    #[test]
    fn reservations_are_recalled_for_a_while_once_they_keep_space_from_a_session() {
        let (book, budget) = (Shelves::default().join(1), Budget::new(&SPACE, 0, None));
        book.reserve(budget, session(1), 90 << 20, LEASE, NOW);
        assert!(!book.is_recalling(NOW), "it got all that is free");
        assert_eq!(book.reserve(budget, session(2), 1, LEASE, NOW), 0);
        assert!(book.is_recalling(NOW) && !book.is_recalling(NOW + RECALL_PERIOD));
    }

    #[test]
    fn the_slack_of_many_sessions_leaves_space_for_writes_without_a_reservation() {
        let space = FileSystemSpace { total_bytes: 20 << 30, available_bytes: 20 << 30, ..SPACE };
        let (book, mut budget) = (Shelves::default().join(1), Budget::new(&space, 0, None));
        let granted = Vec::from_iter((1..=1000).map(|it| book.reserve(budget, session(it), 32 << 20, LEASE, NOW)));
        assert_eq!((granted[0], granted[999], book.is_recalling(NOW)), (32 << 20, 0, true));
        book.fill(&mut budget, SessionKey::NOBODY, NOW);
        assert!(budget.for_session(0) > 2 << 30);
    }

    #[test]
    fn a_reservation_ends_with_its_lease() {
        let book = Shelves::default().join(1);
        let now = NOW;
        let budget = Budget::new(&SPACE, 0, None);
        book.reserve(budget, session(1), 40 << 20, LEASE, now);
        let mut seen = budget;
        assert_eq!(book.fill(&mut seen, session(1), now + LEASE), 0);
        assert_eq!(seen.for_session(0), 46 << 20);
    }

    #[test]
    fn disks_that_share_a_file_system_count_its_space_once() {
        let shelves = Shelves::default();
        let books: Vec<SpaceBook> = (0..5).map(|_| shelves.join(1)).collect();
        let elsewhere = shelves.join(2);
        let now = NOW;
        let mut sum = 0;
        for book in &books {
            let mut budget = Budget::new(&SPACE, 0, None);
            book.fill(&mut budget, SessionKey::NOBODY, now);
            sum += budget.share();
        }
        assert_eq!(sum, (46 << 20) / 5 * 5);
        let budget = Budget::new(&SPACE, 0, None);
        let first = books[0].reserve(budget, session(1), 40 << 20, LEASE, now);
        let second = books[1].reserve(budget, session(1), 40 << 20, LEASE, now);
        assert_eq!(first + second, 46 << 20);
        let mut budget = Budget::new(&SPACE, 0, None);
        elsewhere.fill(&mut budget, SessionKey::NOBODY, now);
        assert_eq!(budget.share(), 46 << 20, "another file system");
    }

    #[test]
    fn a_limit_makes_the_disk_smaller() {
        let budget = Budget::new(&SPACE, 6 << 20, Some(25 << 20));
        assert_eq!(budget.total_bytes(), 25 << 20);
        assert_eq!(budget.for_session(0), (25 - 6 - 1) << 20);
        assert_eq!(Budget::new(&SPACE, 30 << 20, Some(25 << 20)).for_session(0), 0);
    }
}
