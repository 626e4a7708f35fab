//! A digest over the contents of a table (R26): equal contents give equal digests, on every replica, in every build and
//! however the contents came about; one changed field gives another.
//!
//! Each tree keeps the sum of the hashes of its records and moves it with every change, so that a digest costs two hashes of
//! the record a change and nothing to ask for; a walk would read every record of a frozen copy for each comparison. A sum, because it does not depend on the order. The hash is a chain of
//! bijections of 64 bits: two records that differ in one number never have the same, others by accident in one of 2^64 cases.
//! It guards against faults, not against somebody who makes collisions.

use crate::level::{HEALING_LEVEL, HOLDS_LEVEL, OBJECTS_LEVEL, OWED_LEVEL};
use crate::operations::repack::Taken;
use crate::tree::hasher::{Digest, Hasher};
use crate::{Configuration, Counters, Table};

impl Counters {
    /// The totals that other parts keep have a fixed place among the counters.
    fn feed(&self, allocated_pages: u64, reserved_bytes: u64, to: &mut Hasher) {
        let Self {
            next_inode,
            next_chunk,
            next_session,
            next_group,
            groups_version,
            floor,
            last_time_ns,
            mapped_pages,
            uncharged_pages: _,
            feature_level,
            taken,
        } = self;
        for number in [next_inode, next_chunk, next_session, next_group, groups_version, floor] {
            to.word(*number);
        }
        last_time_ns.feed(to);
        for number in [*mapped_pages, allocated_pages, reserved_bytes, (*feature_level).into()] {
            to.word(number);
        }
        // Builds that know only lower levels do not feed them, and there are none.
        if *taken != Taken::default() {
            (taken.first, taken.unused).feed(to);
        }
    }
}

impl Digest for Option<Configuration> {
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
            configuration,
            storage: _,
            counters,
            inodes,
            dentries,
            cookies,
            extents,
            chunks,
            chunks_by_group: _,
            fills: _,
            stripes: _,
            inline,
            inline_bytes: _,
            freed,
            xattrs,
            orphans,
            ancestry,
            events,
            sessions,
            client_keys,
            groups,
            group_changes,
            owed,
            departed,
            holds,
            locks,
            governance,
            quotas,
            reservations,
            trash,
            snapshots,
            versions,
            past_extents,
            journal: _,
            scratch: _,
            pieces_max: _,
            broken_rule: _,
        } = self;
        let mut to = Hasher::new();
        configuration.feed(&mut to);
        counters.feed(extents.allocated_pages(), reservations.total_bytes(), &mut to);
        inodes.feed(&mut to);
        dentries.feed(&mut to);
        cookies.feed(&mut to);
        extents.feed(&mut to);
        chunks.feed(&mut to);
        freed.feed(&mut to);
        xattrs.feed(&mut to);
        orphans.feed(&mut to);
        sessions.feed(&mut to);
        client_keys.feed(&mut to);
        groups.feed(&mut to);
        group_changes.feed(&mut to);
        // Builds that know only lower levels do not feed it.
        if counters.feature_level >= OWED_LEVEL {
            owed.feed(&mut to);
        }
        if counters.feature_level >= HEALING_LEVEL {
            departed.feed(&mut to);
        }
        if self.takes_inline() {
            inline.feed(&mut to);
        }
        if counters.feature_level >= HOLDS_LEVEL {
            holds.feed(&mut to);
        }
        if self.has_owners() {
            ancestry.feed(&mut to);
        }
        if counters.feature_level >= OBJECTS_LEVEL {
            events.feed(&mut to);
        }
        if self.has_rules() {
            governance.feed(&mut to);
            quotas.feed(&mut to);
            reservations.feed(&mut to);
            trash.feed(&mut to);
            snapshots.feed(&mut to);
            versions.feed(&mut to);
            past_extents.runs().feed(&mut to);
        }
        locks.feed(&mut to);
        self.own_storage().into_iter().for_each(|storage| storage.feed(&mut to));
        to.finish()
    }
}
