//! The volume manager's last word: where nodes are, whether they live, which tables belong here. Pure: the monotonic
//! time is passed in, in nanoseconds.

mod stores;

use holdfast_chunk::VolumeKey;
use holdfast_common::{DiskId, NodeId, VolumeId};
use holdfast_proto::Wire;
use holdfast_proto::control::{DiskDoubt, Endpoint, HeartbeatResponse, SlotMove, TableAssignment};
use holdfast_proto::meta::NodeAddress;
use holdfast_proto::metanode::Neighbours as Record;
use holdfast_proto::store::Route;
use holdfast_proto::timeline::SKEW_NS_MAX;
use holdfast_table::{Health, Member, SlotKey};
use std::collections::{BTreeMap, BTreeSet};

/// Lead over the volume manager's clock up to which a leader's clock is believed, an hour: clocks that are kept at all
/// agree by far better.
const CLOCK_AHEAD_NS_MAX: u64 = 3600 * 1_000_000_000;
/// About how many bytes of addresses one page has: a frame's header holds 1 MiB.
pub(crate) const ADDRESSES_PAGE_BYTES_MAX: usize = 256 << 10;

/// Addresses, liveness, assignments and the volume manager's clock.
#[derive(Debug, Default)]
pub struct Known {
    nodes: BTreeMap<NodeId, Endpoint>,
    routes: Vec<Route>,
    /// Encoded, which takes a fifth of the memory, and without their moves and keys.
    tables: BTreeMap<VolumeId, Box<[u8]>>,
    moves: BTreeMap<VolumeId, Vec<SlotMove>>,
    /// Never written down. A key is kept when a volume manager without the master key takes over.
    keys: BTreeMap<VolumeId, VolumeKey>,
    /// Equal for equal addresses, liveness and health of disks, on every metanode.
    fingerprint: u64,
    /// People have said that nothing is to be healed. Not written down.
    healing_paused: bool,
    /// Numbers of the outage notices in force. Not written down.
    outages: BTreeMap<VolumeId, u64>,
    /// Clients of a lower protocol level are refused. Never lowered.
    minimum_client_level: u32,
    /// A datanode may be unable to read excerpts. Not written down.
    pub(crate) has_older_datanodes: bool,
    /// The volume manager was heard in this run.
    told: bool,
    /// Counts changes of what tables do something about: of nodes and disks, and of each table's assignment.
    news: (u64, BTreeMap<VolumeId, u64>),
    /// Those that nobody was woken for yet.
    unheard: News,
    /// The volume manager's clock, nanoseconds since the epoch, and the monotonic time when it was heard.
    clock: Option<(i64, u64)>,
    /// Whether a majority of hosts had that time.
    is_time_agreed: bool,
}

/// Changes that tables may have to do something about.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct News {
    /// Of nodes or disks: all tables are concerned.
    pub(crate) of_nodes: bool,
    /// Those that are assigned otherwise.
    pub(crate) tables: BTreeSet<VolumeId>,
}

/// Facts by which tables heal, compare or move. Full and slow disks only matter to those who write.
fn condition(node: &Endpoint) -> (bool, [&[u64]; 3], &[DiskDoubt]) {
    (node.alive, [&node.failed_disks, &node.lost_disks, &node.leaving_disks], &node.doubts)
}

/// The order in which moves are kept.
fn move_key(step: &SlotMove) -> (u64, u32, u64) {
    (step.group, step.slot, step.disk)
}

impl Known {
    /// Takes over what a former run wrote down.
    pub fn recalled(record: Record) -> Self {
        // Nodes may have come back with an older build since: what they know must be heard in this run.
        let unheard = |table: TableAssignment| pack(TableAssignment { feature_level: 0, ..table });
        let tables = record.tables.into_iter().map(|table| (VolumeId(table.volume), unheard(table))).collect();
        let mut known = Self { tables, minimum_client_level: record.minimum_client_level, ..Self::default() };
        known.note_routes(&record.routes);
        known.note_nodes(&record.nodes);
        known
    }

    /// Record to be written down.
    pub fn record(&self) -> Record {
        // These are not written down: a start without the volume manager takes nobody's place away.
        let endpoint = |place: &Endpoint| Endpoint {
            lost_disks: Vec::new(),
            leaving_disks: Vec::new(),
            slow_disks: Vec::new(),
            doubts: Vec::new(),
            ..place.clone()
        };
        Record {
            nodes: self.nodes.values().map(endpoint).collect(),
            tables: self.tables.keys().filter_map(|volume| self.assignment(*volume)).collect(),
            minimum_client_level: self.minimum_client_level,
            routes: self.routes.iter().map(|it| Route { suspects: Vec::new(), ..it.clone() }).collect(),
        }
    }

    /// Takes a heartbeat's answer in. Whether there is something new to be written down.
    pub fn learn(&mut self, response: &HeartbeatResponse, now_ns: u64) -> bool {
        let mut changed = self.note_routes(&response.routes) | self.note_nodes(&response.nodes);
        if response.minimum_client_level > self.minimum_client_level {
            (self.minimum_client_level, changed) = (response.minimum_client_level, true);
        }
        self.outages = response.outages.iter().map(|notice| (VolumeId(notice.volume), notice.number)).collect();
        self.has_older_datanodes = !response.datanodes_read_excerpts;
        (self.healing_paused, self.told) = (response.healing_paused, true);
        if response.time_ns != 0 {
            self.clock = Some((response.time_ns, now_ns));
            self.is_time_agreed = response.is_time_agreed;
        }
        // What is not mentioned stays (R7).
        for table in &response.tables {
            let volume = VolumeId(table.volume);
            let former = self.assignment(volume);
            self.tables.insert(volume, pack(table.clone()));
            let mut moves = table.moves.clone();
            moves.sort_by_key(move_key);
            match moves.is_empty() {
                true => self.moves.remove(&volume),
                false => self.moves.insert(volume, moves.clone()),
            };
            let has_work = former
                .as_ref()
                .is_none_or(|former| former.moves != moves || former.feature_level < table.feature_level);
            let lasting_changed = former.map(lasting) != Some(lasting(table.clone()));
            let key = table.volume_key.clone().and_then(VolumeKey::new);
            let has_new_key = key.is_some_and(|key| self.keys.insert(volume, key).is_none());
            if has_work || has_new_key || lasting_changed {
                *self.news.1.entry(volume).or_default() += 1;
                self.unheard.tables.insert(volume);
            }
            changed |= lasting_changed;
        }
        changed
    }

    /// The number of the notice, if the volume is about to become unavailable.
    pub(crate) fn outage_of(&self, volume: VolumeId) -> Option<u64> {
        self.outages.get(&volume).copied()
    }

    /// Returns whether it was known.
    pub fn forget_table(&mut self, volume: VolumeId) -> bool {
        self.news.1.remove(&volume);
        self.moves.remove(&volume);
        self.keys.remove(&volume);
        self.tables.remove(&volume).is_some()
    }

    /// Returns whether an address changed.
    fn note_nodes(&mut self, nodes: &[Endpoint]) -> bool {
        let mut changed = false;
        for node in nodes {
            let former = self.nodes.insert(NodeId(node.node), node.clone());
            changed |= former.as_ref().is_none_or(|former| former.address != node.address);
            if former.is_none_or(|former| condition(&former) != condition(node)) {
                self.news.0 += 1;
                self.unheard.of_nodes = true;
            }
        }
        self.fingerprint = fingerprint(&self.nodes, &self.routes);
        changed
    }

    /// As the volume manager wrote it; empty if it is not known.
    pub(crate) fn address_text(&self, node: NodeId) -> &str {
        self.nodes.get(&node).map_or("", |place| &place.address)
    }

    /// The address to which a client is sent; empty if no leader is known.
    pub(crate) fn leader_hint(&self, leader: Option<NodeId>) -> String {
        leader.map(|node| self.address_text(node).to_owned()).unwrap_or_default()
    }

    /// Empty if the node has none, or is not known.
    pub(crate) fn zone_of(&self, node: NodeId) -> &str {
        self.nodes.get(&node).map_or("", |place| &place.zone)
    }

    /// Whether a disk is worth asking: its node lives and it is in service, as far as is known.
    pub(crate) fn is_well(&self, node: NodeId, disk: DiskId) -> bool {
        if holdfast_proto::stores::is_store(disk.0) {
            return self.route(disk.0).is_some_and(|route| route.is_reachable);
        }
        self.nodes.get(&node).is_some_and(|place| place.alive && !place.failed_disks.contains(&disk.0))
    }

    /// Whether a disk takes no more of clients' data.
    pub(crate) fn is_full(&self, (node, disk): Member) -> bool {
        self.nodes.get(&node).is_some_and(|place| place.full_disks.contains(&disk.0))
    }

    pub(crate) fn health(&self, (node, disk): Member) -> Health {
        let place = self.nodes.get(&node);
        let is_among = |disks: fn(&Endpoint) -> &[u64]| place.is_some_and(|place| disks(place).contains(&disk.0));
        match self.is_well(node, disk) {
            _ if is_among(|place| &place.lost_disks) => Health::Lost,
            false => Health::Away,
            true if is_among(|place| &place.leaving_disks) => Health::Leaving,
            true => Health::Serving,
        }
    }

    /// Condition of the disk that has a slot: it may be leaving that slot alone, for balance.
    pub(crate) fn health_in(&self, volume: VolumeId, (group, slot): SlotKey, member: Member) -> Health {
        let key = (group.0, u32::from(slot), member.1.0);
        match self.health(member) {
            Health::Serving if self.moves(volume).binary_search_by_key(&key, move_key).is_ok() => Health::Leaving,
            health => health,
        }
    }

    /// Slots of a volume that are to change their disk for balance.
    pub(crate) fn moves(&self, volume: VolumeId) -> &[SlotMove] {
        self.moves.get(&volume).map_or(&[], Vec::as_slice)
    }

    /// The disks of all datanodes that have not failed. Each disk has a doubt.
    pub(crate) fn disks_count(&self) -> u64 {
        self.nodes.values().map(|place| place.doubts.len().saturating_sub(place.failed_disks.len()) as u64).sum()
    }

    /// Disks that are to be emptied.
    pub(crate) fn leaving(&self) -> impl Iterator<Item = DiskId> {
        self.nodes.values().flat_map(|place| &place.leaving_disks).copied().map(DiskId)
    }

    /// Whether the volume manager was heard since this node's start.
    pub(crate) fn is_told(&self) -> bool {
        self.told
    }

    /// Reasons to compare a disk anew, if they are others than before: its node has started, or damage was found on it.
    pub(crate) fn doubt_of(&self, (node, disk): Member) -> DiskDoubt {
        let doubts = self.nodes.get(&node).map(|place| &place.doubts[..]).unwrap_or_default();
        let of_store =
            self.route(disk.0).map(|route| DiskDoubt { generation: route.scrub_round, ..DiskDoubt::default() });
        doubts.iter().find(|doubt| doubt.disk == disk.0).copied().or(of_store).unwrap_or_default()
    }

    /// The node that a disk has moved to, if it is not in this one any more.
    pub(crate) fn moved_to(&self, (node, disk): Member) -> Option<NodeId> {
        // Each disk of a node has a doubt.
        let has_it = |place: &Endpoint| place.doubts.iter().any(|doubt| doubt.disk == disk.0);
        if self.nodes.get(&node).is_some_and(has_it) {
            return None;
        }
        self.nodes.iter().find(|(_, place)| has_it(place)).map(|(other, _)| *other)
    }

    /// Changes when something is said that the table may have to do something about.
    pub(crate) fn news_of(&self, volume: VolumeId) -> (u64, u64) {
        (self.news.0, self.news.1.get(&volume).copied().unwrap_or(0))
    }

    /// News since the last call: tables that sleep are to be woken for it.
    pub fn take_news(&mut self) -> News {
        std::mem::take(&mut self.unheard)
    }

    /// Whether a node was alive by the last word.
    pub(crate) fn is_alive(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|place| place.alive)
    }

    pub(crate) fn dead_nodes(&self) -> Vec<NodeId> {
        self.nodes.iter().filter(|(_, place)| !place.alive).map(|(node, _)| *node).collect()
    }

    pub(crate) fn minimum_client_level(&self) -> u32 {
        self.minimum_client_level
    }

    pub(crate) fn is_healing_paused(&self) -> bool {
        self.healing_paused
    }

    fn addresses(&self) -> Vec<NodeAddress> {
        let address = |(node, place): (&NodeId, &Endpoint)| NodeAddress {
            node: node.0,
            address: place.address.clone(),
            zone: place.zone.clone(),
            alive: place.alive,
            failed_disks: place.failed_disks.clone(),
            full_disks: place.full_disks.clone(),
            slow_disks: place.slow_disks.clone(),
            ..NodeAddress::default()
        };
        self.nodes.iter().map(address).chain(self.store_addresses()).collect()
    }

    /// A page of the addresses above a node, ascending, and whether more follow.
    pub(crate) fn addresses_after(&self, after: NodeId) -> (Vec<NodeAddress>, bool) {
        let mut page = self.addresses();
        page.retain(|address| address.node > after.0);
        let mut bytes = 0;
        let fits = page.iter().take_while(|address| {
            let fits = bytes < ADDRESSES_PAGE_BYTES_MAX;
            bytes += address.encoded_len();
            fits
        });
        let count = fits.count();
        let more = count < page.len();
        page.truncate(count);
        (page, more)
    }

    /// Changes when an address, the liveness of a node or the health of a disk does.
    pub(crate) fn fingerprint(&self) -> u64 {
        self.fingerprint
    }

    pub(crate) fn assignment(&self, volume: VolumeId) -> Option<TableAssignment> {
        let table = TableAssignment::decode(self.tables.get(&volume)?).expect("this process encoded it");
        Some(TableAssignment { moves: self.moves(volume).to_vec(), ..table })
    }

    pub(crate) fn volume_key(&self, volume: VolumeId) -> Option<VolumeKey> {
        self.keys.get(&volume).cloned()
    }

    /// Free space for data in one layout; `None` for a volume without storage settings.
    pub(crate) fn available_in(&self, volume: VolumeId, layout: u32) -> Option<u64> {
        self.assignment(volume)?.layouts_available_bytes.get(layout as usize).copied()
    }

    /// Changes with each answer to a heartbeat.
    pub(crate) fn heard_at_ns(&self) -> Option<u64> {
        self.clock.map(|(_, at_ns)| at_ns)
    }

    pub(crate) fn has_time(&self) -> bool {
        self.clock.is_some()
    }

    pub(crate) fn is_time_agreed(&self) -> bool {
        self.is_time_agreed
    }

    /// The time for an entry: this node's clock, unless a majority of hosts contradicts it. Without a majority, it is at most
    /// an hour ahead of the volume manager's.
    pub fn stamp_ns(&self, wall_ns: i64, now_ns: u64) -> i64 {
        let Some((heard_ns, at_ns)) = self.clock else { return wall_ns };
        let cluster_ns = heard_ns.saturating_add_unsigned(now_ns.saturating_sub(at_ns));
        // Twice the limit, because the response took time too.
        if self.is_time_agreed && wall_ns.abs_diff(cluster_ns) > 2 * SKEW_NS_MAX.unsigned_abs() {
            return cluster_ns;
        }
        wall_ns.min(cluster_ns.saturating_add_unsigned(CLOCK_AHEAD_NS_MAX))
    }
}

fn pack(table: TableAssignment) -> Box<[u8]> {
    TableAssignment { moves: Vec::new(), volume_key: None, ..table }.encode_to_vec().into()
}

/// Free space changes with every heartbeat, and a feature level is not believed from the file: no reasons to write it.
fn lasting(table: TableAssignment) -> TableAssignment {
    TableAssignment {
        available_bytes: 0,
        feature_level: 0,
        groups_count: 0,
        moves: Vec::new(),
        layouts_available_bytes: Vec::new(),
        volume_key: None,
        ..table
    }
}

fn fingerprint(nodes: &BTreeMap<NodeId, Endpoint>, routes: &[Route]) -> u64 {
    // FNV-1a: two metanodes that know the same must say the same.
    let mut hash: u64 = 0xcbf2_9ce4_8422_2325;
    let mut mix = |bytes: &[u8]| {
        for byte in bytes {
            hash = (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3);
        }
    };
    for (node, place) in nodes {
        mix(&node.0.to_le_bytes());
        mix(place.address.as_bytes());
        mix(place.zone.as_bytes());
        mix(&[u8::from(place.alive)]);
        // Nothing while all are well, as builds say it that know nothing of disks.
        let kinds = [
            (b"failed", &place.failed_disks),
            (b"full\0\0", &place.full_disks),
            (b"slow\0\0", &place.slow_disks),
            (b"lost\0\0", &place.lost_disks),
            (b"leaves", &place.leaving_disks),
        ];
        for (kind, disks) in kinds {
            for disk in disks {
                mix(kind);
                mix(&disk.to_le_bytes());
            }
        }
    }
    for route in routes {
        [route.store, route.is_reachable.into()].iter().chain(&route.servers).for_each(|id| mix(&id.to_le_bytes()));
    }
    hash
}

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoint(address: &str, alive: bool) -> Endpoint {
        Endpoint { node: 4, address: address.to_owned(), alive, ..Endpoint::default() }
    }

    #[test]
    fn the_health_of_disks_is_passed_on_and_changes_the_fingerprint() {
        let said = |failed_disks: &[u64], full_disks: &[u64]| {
            let (failed_disks, full_disks) = (failed_disks.to_vec(), full_disks.to_vec());
            let nodes = vec![Endpoint { failed_disks, full_disks, ..endpoint("a:1", true) }];
            let mut known = Known::default();
            known.learn(&HeartbeatResponse { nodes, ..Default::default() }, 0);
            known
        };
        let prints = [said(&[], &[]), said(&[7], &[]), said(&[], &[7]), said(&[7], &[7]), said(&[7, 8], &[])];
        let mut prints = prints.map(|known| known.fingerprint()).to_vec();
        prints.sort_unstable();
        prints.dedup();
        assert_eq!(prints.len(), 5);
        let known = said(&[7], &[8]);
        let address = &known.addresses()[0];
        assert_eq!((&address.failed_disks[..], &address.full_disks[..]), (&[7][..], &[8][..]));
        let well = |disk| known.is_well(NodeId(4), DiskId(disk));
        assert_eq!([well(7), well(8), well(9)], [false, true, true], "a full disk deletes");
    }

    fn table(available_bytes: u64) -> TableAssignment {
        TableAssignment { volume: 9, available_bytes, ..TableAssignment::default() }
    }

    #[test]
    fn a_volume_key_is_kept_in_memory_and_never_written_down() {
        let mut known = Known::default();
        let volume_key = Some(holdfast_proto::storage::Secret { key: vec![7; 32].into() });
        for told in [TableAssignment { volume_key, ..table(5) }, table(5)] {
            known.learn(&HeartbeatResponse { tables: vec![told], ..Default::default() }, 0);
            assert!(known.volume_key(VolumeId(9)).is_some());
            assert_eq!(known.record().tables, [table(5)]);
        }
    }

    #[test]
    fn only_addresses_and_assignments_are_worth_writing_down() {
        let mut known = Known::default();
        let mut learn = |nodes, tables| known.learn(&HeartbeatResponse { nodes, tables, ..Default::default() }, 0);
        assert!(learn(vec![endpoint("a:1", true)], vec![]));
        assert!(!learn(vec![endpoint("a:1", false)], vec![]), "liveness changes by itself");
        assert!(learn(vec![endpoint("a:2", false)], vec![]));
        assert!(learn(vec![], vec![table(5)]));
        assert!(!learn(vec![], vec![table(6)]), "free space changes by itself");
        assert!(learn(vec![], vec![TableAssignment { quota_bytes: 7, ..table(6) }]));
        assert!(known.forget_table(VolumeId(9)) && !known.forget_table(VolumeId(9)));
        assert_eq!(known.address_text(NodeId(4)), "a:2");
        assert_eq!(known.address_text(NodeId(5)), "");
    }

    #[test]
    fn a_clock_far_ahead_is_believed_for_an_hour_and_the_time_passed_since_the_heartbeat() {
        let (hour, heard) = (3600 * 1_000_000_000, 1_800_000_000 * 1_000_000_000);
        let mut known = Known::default();
        known.learn(&HeartbeatResponse { time_ns: heard, ..Default::default() }, 100);
        assert_eq!(known.stamp_ns(i64::MAX, 100), heard + hour);
        assert_eq!(known.stamp_ns(i64::MAX, 150), heard + hour + 50);
        assert_eq!(known.stamp_ns(heard - 5, 150), heard - 5);
        known.learn(&HeartbeatResponse { time_ns: heard, is_time_agreed: true, ..Default::default() }, 100);
        assert_eq!([hour, -hour, 5].map(|error| known.stamp_ns(heard + error, 150) - heard), [50, 50, 5]);
    }
}
