//! The lease table: the rights of sessions to inodes, and the byte ranges and names that they may cache or buffer.

use crate::lease_records::{Lease, Records};
use bytes::Bytes;
use holdfast_common::limits::SESSION_LEASES_MAX;
use holdfast_common::{InodeId, Rights, SessionId};
use holdfast_proto::lease::ByteRange;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};

/// A lease takes about 100 bytes, so a volume's leases stay near 5% of the memory limit.
const MEMORY_BYTES_PER_LEASE: u64 = 2048;
const LIMIT_MIN: usize = 1 << 21;
/// Enough for 1,024 sessions at their own limit.
const LIMIT_MAX: usize = 1024 * SESSION_LEASES_MAX;
/// Leases that are asked back in one round of the upkeep.
pub(crate) const ASKED_BACK_MAX: usize = 4096;
/// Longest wait for the second part of an append that a kernel has split. The kernel does not tell whether there is one.
pub(crate) const SECOND_PART_MS: u64 = 1000;

/// Most leases of all sessions; beyond, only open files get any.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaseLimit(pub(crate) usize);

impl LeaseLimit {
    /// The default for a metanode with this memory limit.
    pub(crate) fn for_memory(limit_bytes: u64) -> Self {
        let count = usize::try_from(limit_bytes / MEMORY_BYTES_PER_LEASE).unwrap_or(usize::MAX);
        Self(count.clamp(LIMIT_MIN, LIMIT_MAX))
    }
}

impl Default for LeaseLimit {
    fn default() -> Self {
        Self(LIMIT_MIN)
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Ranges {
    /// Covers the pages that were filled since the last recall of pages was issued.
    pub(crate) cached: ByteRange,
    /// Counts only with the right HOLD_RANGE, and never shrinks while that lasts.
    pub(crate) held: ByteRange,
}

impl Default for Ranges {
    fn default() -> Self {
        Self { cached: ByteRange::ALL, held: ByteRange::EMPTY }
    }
}

/// A directory of which a session has no lease, while its kernel may still show names.
#[derive(Debug, Default)]
struct NameCache {
    expiry_ms: u64,
    recalled: BTreeSet<Bytes>,
}

/// The session that alone may append to a file, so that the two parts of an append stay together (decision 24).
#[derive(Clone, Copy, Debug)]
struct Appender {
    session: SessionId,
    /// `None` after an attach. Commits first wait for other sessions then, so the time counts from the first append that is held up.
    until_ms: Option<u64>,
}

#[derive(Debug, Default)]
pub(crate) struct LeaseTable {
    /// Orders all grants and recalls.
    stamp: AtomicU64,
    limit: LeaseLimit,
    records: Records,
    /// Only for leases on shared files; any other lease has the default.
    ranges: BTreeMap<(InodeId, SessionId), Ranges>,
    names: BTreeMap<(InodeId, SessionId), NameCache>,
    appenders: BTreeMap<InodeId, Appender>,
}

impl LeaseTable {
    pub(crate) fn new(limit: LeaseLimit, last_stamp: u64) -> Self {
        Self { stamp: last_stamp.into(), limit, ..Self::default() }
    }

    pub(crate) fn for_next_term(&self) -> Self {
        Self::new(self.limit, self.last_stamp())
    }

    pub(crate) fn last_stamp(&self) -> u64 {
        self.stamp.load(Ordering::Relaxed)
    }

    pub(crate) fn next_stamp(&self) -> u64 {
        self.stamp.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// For searches, and for the grants of concurrent lookups.
    pub(crate) fn records(&self) -> &Records {
        &self.records
    }

    pub(crate) fn rights(&self, session: SessionId, inode: InodeId) -> Rights {
        self.records.get(session, inode).map_or(Rights::empty(), |lease| lease.rights)
    }

    /// Other sessions that have any of these rights.
    pub(crate) fn holders(&self, than: SessionId, inode: InodeId, with: Rights) -> impl Iterator<Item = SessionId> {
        self.records.between(inode, inode, with).into_iter().map(|key| key.1).filter(move |it| *it != than)
    }

    pub(crate) fn set(&mut self, session: SessionId, inode: InodeId, lease: Lease) {
        if lease.rights.is_empty() {
            self.ranges.remove(&(inode, session));
        }
        self.records.set(session, inode, lease);
    }

    pub(crate) fn has_room(&self, session: SessionId) -> bool {
        self.records.count() < self.limit.0 && self.records.count_of(session) < SESSION_LEASES_MAX
    }

    /// If the table is nearly full: the session with the most leases, and those to ask back.
    pub(crate) fn excess(&self, sessions: impl Iterator<Item = SessionId>) -> Option<(SessionId, Vec<InodeId>)> {
        let is_nearly_full = self.records.count() > self.limit.0 / 8 * 7;
        let largest = is_nearly_full.then(|| sessions.max_by_key(|it| self.records.count_of(*it)))??;
        Some((largest, self.records.inodes_of(largest, ASKED_BACK_MAX)))
    }

    pub(crate) fn ranges(&self, session: SessionId, inode: InodeId) -> Ranges {
        let Some(&ranges) = self.ranges.get(&(inode, session)) else { return Ranges::default() };
        let is_held = self.rights(session, inode).contains(Rights::HOLD_RANGE);
        Ranges { held: if is_held { ranges.held } else { ByteRange::EMPTY }, ..ranges }
    }

    /// Replaces the ranges of a session that has the right HOLD_RANGE.
    pub(crate) fn set_ranges(&mut self, session: SessionId, inode: InodeId, ranges: Ranges) {
        self.ranges.insert((inode, session), ranges);
    }

    /// The session's kernel may cache these bytes from now on.
    pub(crate) fn expose(&mut self, session: SessionId, inode: InodeId, bytes: ByteRange) {
        self.ranges.entry((inode, session)).and_modify(|ranges| ranges.cached = ranges.cached.hull(bytes));
    }

    /// Follows a recall of pages. The session caches nothing more, unless it may fill pages without asking the leader.
    pub(crate) fn forget_pages(&mut self, session: SessionId, inode: InodeId) {
        let may_cache = self.rights(session, inode).intersects(Rights::RECALLABLE);
        if !may_cache && self.ranges(session, inode).held != ByteRange::ALL {
            self.ranges.entry((inode, session)).or_default().cached = ByteRange::EMPTY;
        }
    }

    /// Follows the recall of a directory, any of whose names the kernel may show until `expiry_ms`.
    pub(crate) fn keep_names(&mut self, session: SessionId, directory: InodeId, expiry_ms: u64) {
        self.names.insert((directory, session), NameCache { expiry_ms, recalled: BTreeSet::new() });
    }

    /// The sessions whose kernels may show names, without a lease, of directories from `first` to `last`.
    pub(crate) fn showing_names(&self, first: InodeId, last: InodeId, now_ms: u64) -> impl Iterator<Item = SessionId> {
        let caches = self.names.range((first, SessionId(0))..=(last, SessionId(u64::MAX)));
        caches.filter(move |(_, it)| now_ms < it.expiry_ms).map(|(key, _)| key.1)
    }

    /// Returns the other sessions from which a name has yet to be recalled, and the time at which no kernel shows it any more.
    pub(crate) fn recall_name(
        &mut self,
        asker: SessionId,
        directory: InodeId,
        name: &Bytes,
        now_ms: u64,
    ) -> (Vec<SessionId>, u64) {
        let (mut holders, mut expiry_ms) = (Vec::new(), 0);
        let caches = self.names.range_mut((directory, SessionId(0))..=(directory, SessionId(u64::MAX)));
        for ((_, holder), cache) in caches.filter(|(key, it)| key.1 != asker && now_ms < it.expiry_ms) {
            expiry_ms = expiry_ms.max(cache.expiry_ms);
            holders.extend(cache.recalled.insert(name.clone()).then_some(*holder));
        }
        (holders, expiry_ms)
    }

    /// The time until which a kernel may show names of a directory. With a lease, that is `cache_expiry_ms`.
    pub(crate) fn names_expiry_ms(&self, session: SessionId, directory: InodeId, cache_expiry_ms: u64) -> u64 {
        match self.rights(session, directory).contains(Rights::CACHE) {
            true => cache_expiry_ms,
            false => self.names.get(&(directory, session)).map_or(0, |it| it.expiry_ms),
        }
    }

    /// The kernel has moved a name into a directory.
    pub(crate) fn add_name(&mut self, session: SessionId, directory: InodeId, name: &Bytes, expiry_ms: u64) {
        let cache = self.names.entry((directory, session)).or_default();
        cache.expiry_ms = cache.expiry_ms.max(expiry_ms);
        cache.recalled.remove(name);
    }

    pub(crate) fn has_other_appender(&mut self, asker: SessionId, inode: InodeId, now_ms: u64) -> bool {
        let Some(appender) = self.appenders.get_mut(&inode).filter(|it| it.session != asker) else { return false };
        let (session, until_ms) = (appender.session, *appender.until_ms.get_or_insert(now_ms + SECOND_PART_MS));
        now_ms < until_ms && self.rights(session, inode).contains(Rights::WRITE)
    }

    /// Reserves the end of a file for the second part of an append.
    pub(crate) fn reserve_end(&mut self, session: SessionId, inode: InodeId, since_ms: Option<u64>) {
        if self.rights(session, inode).contains(Rights::WRITE) {
            self.appenders.insert(inode, Appender { session, until_ms: since_ms.map(|it| it + SECOND_PART_MS) });
        }
    }

    /// Follows the entry of an append. Entries need not reach the log in the order of their claims.
    pub(crate) fn note_append(&mut self, session: SessionId, inode: InodeId, is_unfinished: bool, now_ms: u64) {
        if is_unfinished {
            self.reserve_end(session, inode, Some(now_ms));
        } else if self.appenders.get(&inode).is_some_and(|it| it.session == session) {
            self.appenders.remove(&inode);
        }
    }

    /// The names stay: a kernel shows them after the end of its session.
    pub(crate) fn leave(&mut self, session: SessionId) {
        self.records.remove_all_of(session);
        self.ranges.retain(|(_, holder), _| *holder != session);
    }

    pub(crate) fn tidy(&mut self, now_ms: u64) {
        self.names.retain(|_, cache| now_ms < cache.expiry_ms);
        self.appenders.retain(|inode, it| {
            it.until_ms.is_none_or(|until_ms| now_ms < until_ms)
                && self.records.get(it.session, *inode).is_some_and(|lease| lease.rights.contains(Rights::WRITE))
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: SessionId = SessionId(1);
    const B: SessionId = SessionId(2);
    const INODE: InodeId = InodeId(7);

    fn lease(rights: Rights) -> Lease {
        Lease { rights, stamp: 1 }
    }

    #[test]
    fn the_default_limit_grows_with_memory_between_its_bounds() {
        assert_eq!([1 << 30, 64 << 30, u64::MAX].map(|it| LeaseLimit::for_memory(it).0), [1 << 21, 1 << 25, 1 << 27]);
    }

    #[test]
    fn a_full_table_asks_back_from_its_largest_holder_and_a_new_term_keeps_only_the_stamp() {
        let mut table = LeaseTable::new(LeaseLimit(3), 40);
        for (session, inode) in [(A, 1), (A, 2), (B, 2)] {
            assert!(table.has_room(session));
            table.set(session, InodeId(inode), lease(Rights::CACHE));
        }
        assert!(!table.has_room(B));
        assert_eq!(table.excess([A, B].into_iter()), Some((A, vec![InodeId(1), InodeId(2)])));
        let next = table.for_next_term();
        assert_eq!((next.excess([A, B].into_iter()), next.next_stamp()), (None, 41));
    }

    #[test]
    fn cached_bytes_are_tracked_only_while_a_session_must_ask_for_every_page() {
        let (mut table, bytes) = (LeaseTable::default(), ByteRange::span(10, 5));
        for (session, rights) in [(A, Rights::READ), (B, Rights::READ | Rights::CACHE)] {
            table.set(session, INODE, lease(rights));
            table.forget_pages(session, INODE);
            table.expose(session, INODE, bytes);
        }
        assert_eq!([A, B].map(|it| table.ranges(it, INODE).cached), [bytes, ByteRange::ALL]);
        table.set(A, INODE, Lease::default());
        assert_eq!(table.ranges(A, INODE).cached, ByteRange::ALL);
    }

    #[test]
    fn a_name_is_recalled_once_until_the_kernel_gets_it_again_or_its_cache_expires() {
        let (mut table, name) = (LeaseTable::default(), Bytes::from("x"));
        table.keep_names(A, INODE, 100);
        table.leave(A);
        let recalled = [A, B, B].map(|asker| table.recall_name(asker, INODE, &name, 0));
        assert_eq!(recalled, [(vec![], 0), (vec![A], 100), (vec![], 100)]);
        table.add_name(A, INODE, &name, 50);
        assert_eq!([100, 99].map(|now_ms| table.recall_name(B, INODE, &name, now_ms)), [(vec![], 0), (vec![A], 100)]);
    }

    #[test]
    fn a_reclaimed_end_of_file_is_reserved_from_the_first_append_that_it_holds_up() {
        let mut table = LeaseTable::default();
        table.set(A, INODE, lease(Rights::WRITE));
        table.reserve_end(A, INODE, None);
        let asked = [(A, 0), (B, 5000), (B, 4999 + SECOND_PART_MS), (B, 5000 + SECOND_PART_MS)];
        assert_eq!(asked.map(|it| table.has_other_appender(it.0, INODE, it.1)), [false, true, true, false]);
    }
}
