//! A node's behavior while its log syncs.

use super::*;
use crate::config::ELECTION_TICKS;
use crate::turn::writes::{WAITING_BYTES_MAX, WRITE_TICKS_MAX};

const OTHER: RaftGroupId = RaftGroupId(9);

/// Three nodes with two groups, both led by the first. Messages take no time, and neither do syncs unless they are stalled.
struct Trio {
    disks: [Disks; 3],
    nodes: Vec<Node>,
    is_stalled: [bool; 3],
    now_ns: u64,
    /// Tickets of the proposals and reads that have succeeded.
    answered: Vec<u64>,
    sent_counts: [usize; 3],
    sync_counts: [usize; 3],
}

impl Trio {
    fn new() -> Self {
        let disks = [Disks::new(), Disks::new(), Disks::new()];
        let mut nodes: Vec<Node> = (1..).zip(&disks).map(|(id, disks)| disks.open(id)).collect();
        for (node, group) in (0..3).flat_map(|node| [(node, GROUP), (node, OTHER)]) {
            nodes[node].create_group(group, Founding::of(&[1, 2, 3].map(NodeId))).unwrap();
        }
        let (is_stalled, answered, sent_counts, sync_counts) = Default::default();
        let mut trio = Self { disks, nodes, is_stalled, now_ns: 0, answered, sent_counts, sync_counts };
        trio.tick(ELECTION_TICKS);
        assert!(trio.leads(0, GROUP) && trio.leads(0, OTHER));
        trio.sync_counts = [0; 3];
        trio
    }

    fn leads(&self, node: usize, group: RaftGroupId) -> bool {
        self.nodes[node].status(group).unwrap().role == Role::Leader
    }

    fn take(&mut self, from: usize, turn: Turn) {
        self.answered.extend(turn.proposals.iter().filter(|(_, it)| it.is_ok()).map(|(ticket, _)| ticket));
        self.answered.extend(turn.reads.iter().filter(|(_, it)| it.is_ok()).map(|(ticket, _)| ticket));
        for (to, messages) in turn.messages {
            self.sent_counts[from] += messages.len();
            let to = &mut self.nodes[usize::try_from(to.0).unwrap() - 1];
            messages.into_iter().for_each(|message| to.deliver(NodeId(from as u64 + 1), message));
        }
    }

    fn end_sync(&mut self, node: usize) {
        assert!(self.nodes[node].is_syncing());
        self.sync_counts[node] += 1;
        let turn = self.nodes[node].synced().unwrap();
        self.take(node, turn);
    }

    fn settle(&mut self) {
        for _ in 0..100 {
            for node in 0..3 {
                self.now_ns += 1;
                let turn = self.nodes[node].turn(self.now_ns).unwrap();
                self.take(node, turn);
                if self.nodes[node].is_syncing() && !self.is_stalled[node] {
                    self.end_sync(node);
                }
            }
            if (0..3).all(|it| !self.nodes[it].has_work() && (self.is_stalled[it] || !self.nodes[it].is_syncing())) {
                return;
            }
        }
        panic!("the nodes do not come to rest");
    }

    fn tick(&mut self, count: usize) {
        for _ in 0..count {
            self.now_ns += TICK_NS;
            self.nodes.iter_mut().for_each(Node::tick);
            self.settle();
        }
    }

    fn propose(&mut self, group: RaftGroupId, ticket: u64) {
        self.nodes[0].propose(group, Bytes::from_static(b"x"), ticket);
        self.settle();
    }
}

#[test]
fn a_leader_sends_appends_during_a_sync_and_the_next_sync_covers_them_all() {
    let mut trio = Trio::new();
    trio.is_stalled[0] = true;
    [(GROUP, 1), (GROUP, 2), (OTHER, 3), (GROUP, 4)]
        .into_iter()
        .for_each(|(group, ticket)| trio.propose(group, ticket));
    assert_eq!((trio.sync_counts, &trio.answered[..]), ([0, 4, 4], &[][..]));
    trio.end_sync(0);
    trio.settle();
    assert_eq!(trio.answered, [1]);
    trio.end_sync(0);
    assert_eq!(trio.answered, [1, 2, 4, 3]);
    assert!(!trio.nodes[0].is_syncing());
}

#[test]
fn a_leader_answers_a_durable_entry_while_it_syncs_a_later_one() {
    let mut trio = Trio::new();
    trio.is_stalled = [true; 3];
    trio.propose(GROUP, 1);
    trio.propose(GROUP, 2);
    trio.end_sync(0);
    trio.settle();
    assert!(trio.answered.is_empty(), "no follower has it");
    trio.end_sync(1);
    trio.settle();
    assert!(trio.nodes.iter().all(Node::is_syncing));
    assert_eq!(trio.answered, [1]);
    trio.end_sync(0);
    trio.settle();
    assert_eq!(trio.answered, [1], "the follower has acknowledged an entry that came during its sync");
    trio.end_sync(1);
    trio.settle();
    assert_eq!(trio.answered, [1, 2]);
}

#[test]
fn no_follower_applies_an_entry_before_its_leader() {
    let mut trio = Trio::new();
    let totals = |trio: &Trio| trio.nodes.iter().map(|node| node.state(GROUP).unwrap().0).collect::<Vec<_>>();
    trio.is_stalled[0] = true;
    trio.propose(GROUP, 1);
    trio.tick(WRITE_TICKS_MAX - 1);
    assert_eq!(totals(&trio), [0; 3]);
    trio.end_sync(0);
    trio.tick(ELECTION_TICKS);
    assert_eq!(totals(&trio), [1; 3]);
}

#[test]
fn a_read_without_a_lease_is_confirmed_while_all_nodes_sync() {
    let mut trio = Trio::new();
    trio.is_stalled = [true; 3];
    trio.propose(GROUP, 1);
    trio.now_ns += 100 * TICK_NS;
    assert!(!trio.nodes[0].read(trio.now_ns, GROUP, 2));
    trio.settle();
    assert_eq!((trio.sync_counts, &trio.answered[..]), ([0; 3], &[2][..]));
}

#[test]
fn a_read_that_waits_for_the_leaders_disk_begins_no_more_rounds() {
    let mut trio = Trio::new();
    trio.is_stalled[0] = true;
    trio.propose(GROUP, 1);
    trio.now_ns += 100 * TICK_NS;
    trio.nodes[0].read(trio.now_ns, GROUP, 2);
    trio.settle();
    trio.end_sync(0);
    assert_eq!(trio.answered, [1, 2]);
}

#[test]
fn a_leader_whose_disk_is_always_behind_keeps_its_lease() {
    let mut trio = Trio::new();
    trio.is_stalled[0] = true;
    for ticket in 0..10 {
        trio.propose(GROUP, ticket);
        trio.tick(WRITE_TICKS_MAX / 2);
        trio.end_sync(0);
        assert!(trio.nodes[0].lease_until_ns(GROUP) > trio.now_ns, "after {ticket} syncs");
        trio.settle();
        trio.propose(GROUP, 100 + ticket);
    }
}

#[test]
fn a_leader_whose_sync_stalls_falls_silent_and_is_replaced() {
    let mut trio = Trio::new();
    trio.is_stalled[0] = true;
    trio.propose(GROUP, 1);
    trio.tick(WRITE_TICKS_MAX);
    let sent_count = trio.sent_counts[0];
    trio.tick(2 * ELECTION_TICKS);
    assert_eq!(trio.sent_counts[0], sent_count);
    assert!([GROUP, OTHER].into_iter().all(|group| trio.leads(1, group) || trio.leads(2, group)));
    trio.is_stalled[0] = false;
    trio.tick(ELECTION_TICKS);
    assert!(!trio.leads(0, GROUP));
    assert_eq!(trio.nodes[0].state(GROUP).unwrap().0, 1);
}

#[test]
fn a_new_group_waits_for_the_disk_and_the_others_do_not() {
    const NEW: RaftGroupId = RaftGroupId(12);
    let mut trio = Trio::new();
    trio.is_stalled[0] = true;
    trio.nodes[0].create_group(NEW, Founding::of(&[NodeId(1)])).unwrap();
    trio.propose(NEW, 1);
    trio.now_ns += 100 * TICK_NS;
    trio.nodes[0].read(trio.now_ns, GROUP, 2);
    trio.settle();
    assert_eq!((trio.nodes[0].status(NEW), &trio.answered[..]), (None, &[2][..]));
    trio.is_stalled[0] = false;
    trio.settle();
    assert_eq!(trio.answered, [2, 1]);
}

#[test]
fn a_crash_between_write_and_sync_loses_only_what_was_not_answered() {
    let mut trio = Trio::new();
    trio.is_stalled = [true; 3];
    (1..=3).for_each(|ticket| trio.propose(GROUP, ticket));
    (0..3).for_each(|node| trio.end_sync(node));
    trio.settle();
    assert_eq!(trio.answered, [1]);
    trio.nodes.clear();
    trio.disks.iter().for_each(|disks| disks.log.lose_unsynced());
    trio.nodes = (1..).zip(&trio.disks).map(|(id, disks)| disks.open(id)).collect();
    trio.is_stalled = [false; 3];
    trio.tick(5 * ELECTION_TICKS);
    assert!(trio.nodes.iter().all(|node| node.state(GROUP).unwrap().0 == 1));
}

#[test]
fn a_node_takes_no_more_while_too_much_waits_for_the_next_write() {
    const COMMAND_BYTES: usize = 8 << 10;
    let mut node = alone(&Disks::new());
    let mut taken_count = 0;
    loop {
        node.propose(GROUP, Bytes::from(vec![0; COMMAND_BYTES]), 1);
        if !node.has_work() {
            break;
        }
        node.turn(2).unwrap();
        taken_count += 1;
        assert!(taken_count <= 1 + WAITING_BYTES_MAX / COMMAND_BYTES);
    }
    let answered_count: usize = settle(&mut node, 2).iter().map(|turn| turn.proposals.len()).sum();
    assert_eq!(answered_count, taken_count + 1);
}
