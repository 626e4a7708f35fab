//! The zone that goes on writing while the zones are cut off from each other, but not from the metanodes (decision 38). Pure.
//!
//! A chunk with reduced parity may lie in one zone alone. If two zones had such chunks, neither could read all files. So the zone that
//! commits one first is the only one that may, until its chunks have been rewritten, or it fails. The table's chunks are the record of that
//! decision, and a new leader derives it from them.

use super::known::Known;
use holdfast_common::Term;
use holdfast_proto::meta::ChunkRecord;
use holdfast_table::{ExposedStripe, Table};

/// Time for which a decision stands without another look at the table. It covers commits that are not applied yet.
const DECISION_MS: u64 = 10_000;
/// An epoch that no block group has reached. The table has a chunk with it written again.
const REFUSED_EPOCH: u64 = u64::MAX;

#[derive(Debug)]
struct Decision {
    term: Term,
    until_ms: u64,
    zone: String,
    /// A chunk that only this zone has.
    witness: ExposedStripe,
}

/// A leader's last decision.
#[derive(Debug, Default)]
pub(crate) struct SurvivingZone(Option<Decision>);

/// The zone that has all shards of a stripe, if that is readable there.
fn zone_of<'a>(stripe: &ExposedStripe, known: &'a Known) -> Option<&'a str> {
    let zone = known.zone_of(stripe.members.first()?.0);
    let is_confined = stripe.members.iter().all(|(node, _)| known.zone_of(*node) == zone);
    let online_count = stripe.members.iter().filter(|(node, disk)| known.is_well(*node, *disk)).count();
    (is_confined && online_count >= stripe.data_shards).then_some(zone)
}

impl SurvivingZone {
    /// Makes the table refuse a chunk that is confined to another zone than the surviving one. A refusal must be an entry (R8).
    pub(crate) fn judge(&mut self, record: &mut ChunkRecord, table: &Table, known: &Known, term: Term, now_ms: u64) {
        let Some(stripe) = table.chunks().exposed_stripe(record) else { return };
        let Some(zone) = zone_of(&stripe, known) else { return };
        self.0.take_if(|it| it.term != term || it.until_ms <= now_ms || zone_of(&it.witness, known).is_none());
        let decision = self.0.get_or_insert_with(|| {
            // Two zones have such chunks if one returns after the other has gone on without it.
            let confined = table.chunks().exposed_stripes().filter_map(|it| Some((zone_of(&it, known)?, it)));
            let (zone, witness) = confined.min_by_key(|(zone, _)| *zone).unwrap_or((zone, stripe));
            Decision { term, until_ms: now_ms + DECISION_MS, zone: zone.to_owned(), witness }
        });
        if decision.zone == zone {
            decision.until_ms = now_ms + DECISION_MS;
        } else {
            record.epoch = REFUSED_EPOCH;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::testing::{Rig, VOLUME, commit_of, create, group};
    use holdfast_proto::control::{Endpoint, HeartbeatResponse};
    use holdfast_proto::meta::mutation::Op;
    use holdfast_proto::meta::{AddGroups, Code, Configure, ReserveChunks};
    use holdfast_proto::storage::Storage;

    const EAST: &[u8] = &[0, 2];
    const WEST: &[u8] = &[1, 3];
    const BOTH: &[u8] = &[0, 1, 2, 3, 4];

    /// A volume with the code 2+4 over two zones, and one file.
    struct Zones {
        rig: Rig,
        session: u64,
        inode: u64,
    }

    impl Zones {
        fn new() -> Self {
            let mut storage = Storage { version: 1, ..Storage::plain(2, 4) };
            storage.layouts[0].zones_count = 2;
            let (volume, storage, mut rig) = (VOLUME.0, Some(storage), Rig::assigned());
            let (data_shards, parity_shards, name) = (2, 4, "demo".into());
            let configure =
                Configure { volume, incarnation: 1, data_shards, parity_shards, name, storage, quota_bytes: 0 };
            for op in [Op::Configure(configure), Op::AddGroups(AddGroups { groups: vec![group(1)] })] {
                assert_eq!(rig.apply_own(op).code(), Code::Ok);
            }
            let session = rig.open_session(b"key");
            let inode = rig.mutate(session, create(b"file", false)).attr.unwrap().inode;
            let mut zones = Self { rig, session, inode };
            zones.set_offline("");
            zones
        }

        fn set_offline(&mut self, offline: &str) {
            let zone = |node| if node % 2 == 1 { "east" } else { "west" };
            let node =
                |node| Endpoint { node, zone: zone(node).into(), alive: zone(node) != offline, ..Default::default() };
            self.rig.known.learn(&HeartbeatResponse { nodes: (101..107).map(node).collect(), ..Default::default() }, 0);
        }

        /// Commits a chunk in these slots to a page of the file.
        fn accepts(&mut self, slots: &'static [u8], page: u64) -> bool {
            let chunk = self.rig.mutate(self.session, Op::ReserveChunks(ReserveChunks { count: 1 })).first_chunk;
            let mut commit = commit_of(self.inode, chunk, page << 12);
            (commit.chunks[0].slots, commit.chunks[0].parity_shards) =
                (slots.into(), u32::try_from(slots.len() - 1).unwrap());
            let code = self.rig.mutate(self.session, Op::Commit(commit)).commits[0].code();
            assert!([Code::Ok, Code::RewriteChunk].contains(&code), "{code:?}");
            code == Code::Ok
        }
    }

    #[test]
    fn the_first_zone_goes_on_alone_under_any_leader_until_its_chunks_are_rewritten() {
        let mut zones = Zones::new();
        assert_eq!([WEST, EAST, BOTH].map(|slots| zones.accepts(slots, slots[0].into())), [true, false, true]);
        zones.rig.attendance.surviving_zone = SurvivingZone::default();
        assert_eq!([EAST, WEST].map(|slots| zones.accepts(slots, 1)), [false, true]);
        assert!(zones.accepts(BOTH, 1));
        zones.rig.now_ms += DECISION_MS;
        assert_eq!([EAST, WEST].map(|slots| zones.accepts(slots, 1)), [true, false]);
    }

    #[test]
    fn the_other_zone_goes_on_once_the_first_is_offline_and_one_of_them_does_when_it_returns() {
        let mut zones = Zones::new();
        assert!(zones.accepts(EAST, 0));
        zones.set_offline("east");
        assert!(zones.accepts(WEST, 1));
        zones.set_offline("");
        assert_eq!([EAST, WEST].map(|slots| zones.accepts(slots, 2)), [false, true]);
        zones.rig.attendance.surviving_zone = SurvivingZone::default();
        assert_eq!([WEST, EAST].map(|slots| zones.accepts(slots, 2)), [false, true]);
    }
}
