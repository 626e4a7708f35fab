//! A model of datanodes that carry out rebuild orders without payloads. A disk serves one shard at a time, in order of arrival, and seeks for
//! each. The limits and the choice of sources are the datanode's own. Networks and processors cost nothing, and there are no clients.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};

use holdfast_datanode::{DISK_ORDERS_MAX, NODE_ORDERS_MAX, PendingReads, SHARDS_IN_FLIGHT_MAX};
use holdfast_metanode::stepped::SlotState;
use holdfast_proto::data::{LostShard, RebuildShardsRequest};

use super::volume::{DATA_SHARDS, SHARD_BYTES, WIDTH};

const SEEK_US: u64 = 5_000;
const BYTES_PER_US: u64 = 200;
pub(super) const SHARD_US: u64 = SEEK_US + SHARD_BYTES as u64 / BYTES_PER_US;

/// The index of a volume, and its slot.
pub(super) type Caller = (usize, SlotState);

/// A semaphore for orders.
#[derive(Default)]
struct Turns {
    taken_count: usize,
    waiting: VecDeque<usize>,
}

impl Turns {
    fn enter(&mut self, order: usize, limit: usize) -> bool {
        let is_free = self.taken_count < limit;
        self.taken_count += usize::from(is_free);
        self.waiting.extend((!is_free).then_some(order));
        is_free
    }

    /// Returns the order that gets the turn.
    fn leave(&mut self) -> Option<usize> {
        let next = self.waiting.pop_front();
        self.taken_count -= usize::from(next.is_none());
        next
    }
}

#[derive(Default)]
pub(super) struct Drive {
    idle_at_us: u64,
    turns: Turns,
    pub(super) reads_count: u64,
    pub(super) writes_count: u64,
}

struct Order {
    caller: Caller,
    node: u64,
    disk: u64,
    received_us: u64,
    waiting: Vec<LostShard>,
    pending: PendingReads,
    /// For each shard that has begun, its unanswered reads.
    reads_left: Vec<u32>,
    unwritten_count: usize,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Done {
    Read { order: usize, shard: usize, ticket: u64 },
    Write { order: usize },
}

#[derive(Default)]
pub(super) struct Disks {
    pub(super) now_us: u64,
    pub(super) drives: BTreeMap<u64, Drive>,
    pub(super) longest_read_us: u64,
    pub(super) longest_order_us: u64,
    nodes: BTreeMap<u64, Turns>,
    reads_by_node: BTreeMap<u64, PendingReads>,
    orders: Vec<Order>,
    events: BinaryHeap<Reverse<(u64, Done)>>,
}

impl Disks {
    pub(super) fn receive(&mut self, caller: Caller, node: u64, request: RebuildShardsRequest) {
        let (order, disk) = (self.orders.len(), request.disk);
        self.orders.push(Order {
            caller,
            node,
            disk,
            received_us: self.now_us,
            unwritten_count: request.shards.len(),
            waiting: request.shards,
            pending: self.reads_by_node.entry(node).or_default().sibling(),
            reads_left: Vec::new(),
        });
        if self.drives.entry(disk).or_default().turns.enter(order, DISK_ORDERS_MAX) {
            self.enter_node(order);
        }
    }

    fn enter_node(&mut self, order: usize) {
        if self.nodes.entry(self.orders[order].node).or_default().enter(order, NODE_ORDERS_MAX) {
            self.begin_order(order);
        }
    }

    fn begin_order(&mut self, order: usize) {
        (0..SHARDS_IN_FLIGHT_MAX).for_each(|_| self.begin_shard(order));
    }

    fn begin_shard(&mut self, order: usize) {
        let state = &mut self.orders[order];
        let Some(mut lost) = state.waiting.pop() else { return };
        state.pending.sort_sources(&mut lost);
        let is_copy = lost.header.as_ref().is_some_and(|header| header.shard == lost.sources[0].shard);
        let (shard, count) = (state.reads_left.len(), if is_copy { 1 } else { DATA_SHARDS });
        state.reads_left.push(count);
        for source in &lost.sources[..count as usize] {
            let ticket = shard as u64 * u64::from(WIDTH) + u64::from(source.shard);
            self.orders[order].pending.sent(ticket, source.disk);
            self.submit(source.disk, Done::Read { order, shard, ticket });
        }
    }

    fn submit(&mut self, disk: u64, done: Done) {
        let drive = self.drives.entry(disk).or_default();
        drive.idle_at_us = drive.idle_at_us.max(self.now_us) + SHARD_US;
        if matches!(done, Done::Read { .. }) {
            drive.reads_count += 1;
            self.longest_read_us = self.longest_read_us.max(drive.idle_at_us - self.now_us);
        } else {
            drive.writes_count += 1;
        }
        self.events.push(Reverse((drive.idle_at_us, done)));
    }

    /// Lets time pass until an order ends, and returns its caller and its count of shards; or else until `until_us`.
    pub(super) fn run(&mut self, until_us: u64) -> Option<(Caller, usize)> {
        while self.events.peek().is_some_and(|Reverse((at_us, _))| *at_us <= until_us) {
            let Reverse((at_us, done)) = self.events.pop()?;
            self.now_us = at_us;
            match done {
                Done::Read { order, shard, ticket } => {
                    let state = &mut self.orders[order];
                    state.pending.ended(ticket);
                    state.reads_left[shard] -= 1;
                    if state.reads_left[shard] == 0 {
                        let disk = state.disk;
                        self.submit(disk, Done::Write { order });
                    }
                }
                Done::Write { order } => {
                    self.orders[order].unwritten_count -= 1;
                    if self.orders[order].unwritten_count == 0 {
                        return Some(self.end_order(order));
                    }
                    self.begin_shard(order);
                }
            }
        }
        self.now_us = until_us;
        None
    }

    fn end_order(&mut self, order: usize) -> (Caller, usize) {
        let Order { caller, node, disk, received_us, .. } = self.orders[order];
        self.longest_order_us = self.longest_order_us.max(self.now_us - received_us);
        if let Some(next) = self.nodes.entry(node).or_default().leave() {
            self.begin_order(next);
        }
        if let Some(next) = self.drives.entry(disk).or_default().turns.leave() {
            self.enter_node(next);
        }
        (caller, self.orders[order].reads_left.len())
    }
}
