//! A digest over the contents of a table (R26): equal contents give equal digests, on every replica, in every build and
//! however the contents came about; one changed field gives another.
//!
//! Each tree keeps the sum of the hashes of its records and moves it with every change, so that a digest costs two hashes of
//! the record a change and nothing to ask for; a walk would read every record of a frozen copy for each comparison. A sum, because it does not depend on the order. The hash is a chain of
//! bijections of 64 bits: two records that differ in one number never have the same, others by accident in one of 2^64 cases.
//! It guards against faults, not against somebody who makes collisions.

use crate::Table;
use crate::level::{HEALING_LEVEL, HOLDS_LEVEL, INLINE_LEVEL, OBJECTS_LEVEL, OWED_LEVEL, OWNERS_LEVEL, RULES_LEVEL};
use crate::state::{Configuration, Taken};
use crate::tree::{Digest, Hasher};

impl Digest for Option<&Configuration> {
    fn feed(&self, to: &mut Hasher) {
        to.word(u64::from(self.is_some()));
        let Some(Configuration { volume, incarnation, data_shards, parity_shards, quota_bytes, name }) = self else {
            return;
        };
        for number in [volume.0, incarnation.0, (*data_shards).into(), (*parity_shards).into(), *quota_bytes] {
            to.word(number);
        }
        to.bytes(name.as_bytes());
    }
}

impl Table {
    /// A digest of everything in the table, which replicas must agree on at the same index. Constant time.
    #[must_use]
    pub fn digest(&self) -> u64 {
        let Self {
            volume,
            namespace,
            extents,
            chunks,
            sessions,
            snapshots,
            quotas,
            trash,
            locks,
            events,
            journal: _,
            scratch: _,
            pieces_max: _,
            broken_rule: _,
        } = self;
        let (groups, level, mut to) = (chunks.groups(), volume.feature_level(), Hasher::new());
        volume.configuration().feed(&mut to);
        self.feed_counters(&mut to);
        // Each part counts from the level that introduced it: earlier builds do not feed it.
        let mut feed = |from_level, parts: &[&dyn Digest]| {
            parts.iter().filter(|_| level >= from_level).for_each(|it| it.feed(&mut to))
        };
        feed(
            0,
            &[namespace.inodes(), namespace.dentries(), namespace.cookies(), extents, chunks.all(), chunks.freed()],
        );
        feed(
            0,
            &[
                namespace.xattrs(),
                namespace.orphans(),
                &**sessions,
                sessions.by_key(),
                &**groups.index(),
                groups.changes(),
            ],
        );
        feed(OWED_LEVEL, &[chunks.owed()]);
        feed(HEALING_LEVEL, &[groups.departed()]);
        feed(INLINE_LEVEL, &[chunks.inline()]);
        feed(HOLDS_LEVEL, &[chunks.holds()]);
        feed(OWNERS_LEVEL, &[namespace.ancestry()]);
        feed(OBJECTS_LEVEL, &[events.encoded()]);
        feed(RULES_LEVEL, &[&**volume, quotas, sessions.reservations(), trash, snapshots]);
        locks.feed(&mut to);
        self.own_storage().into_iter().for_each(|storage| storage.feed(&mut to));
        to.finish()
    }

    fn feed_counters(&self, to: &mut Hasher) {
        let (groups, taken) = (self.chunks.groups(), self.chunks.taken());
        let ids = [self.next_inode().0, self.next_chunk().0, self.sessions.next_id(), groups.next_group()];
        let marks = [groups.version(), self.floor().0, self.last_time_ns().cast_unsigned()];
        let totals =
            [self.namespace.pages().0, self.extents.allocated_pages(), self.sessions.reservations().total_bytes()];
        ids.into_iter().chain(marks).chain(totals).chain([self.feature_level().into()]).for_each(|it| to.word(it));
        if *taken != Taken::default() {
            (taken.first, taken.unused).feed(to);
            taken.kept.iter().for_each(|id| to.word(*id));
        }
    }
}
