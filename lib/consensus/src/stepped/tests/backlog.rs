//! A follower whose snapshot travels while its leader writes many more.

use super::*;

const COMMAND_BYTES: usize = 8 << 10;

/// Three replicas. The first leads, and snapshots for the third wait until the test delivers them.
struct Trio {
    nodes: Vec<Node>,
    disks: [Disks; 3],
    now_ns: u64,
    is_cut_off: bool,
    sent: Vec<SnapshotOut>,
}

impl Trio {
    /// A snapshot is on its way, and the leader has replaced it several times since.
    fn transferring() -> Self {
        let disks = [(); 3].map(|()| Disks::new());
        let mut nodes: Vec<Node> = disks.iter().zip(1..).map(|(disks, node)| disks.open(node)).collect();
        nodes.iter_mut().for_each(|node| node.create_group(GROUP, Founding::of(&[1, 2, 3].map(NodeId))).unwrap());
        let mut trio = Self { nodes, disks, now_ns: 1, is_cut_off: false, sent: Vec::new() };
        trio.idle(5);
        trio.is_cut_off = true;
        trio.write(8);
        assert!(trio.files().is_empty(), "a small snapshot is not worth a backlog");
        trio.is_cut_off = false;
        trio.write(20);
        assert!(trio.sent.len() == 1 && trio.files().len() >= 2, "{:?}", trio.files());
        trio
    }

    fn idle(&mut self, ticks: usize) {
        for _ in 0..ticks {
            self.now_ns += TICK_NS;
            self.nodes.iter_mut().for_each(Node::tick);
            while let Some(from) = self.nodes.iter_mut().position(|node| node.write_snapshot() || node.has_work()) {
                settle(&mut self.nodes[from], self.now_ns).into_iter().for_each(|turn| self.carry(from, turn));
            }
        }
    }

    fn carry(&mut self, from: usize, turn: Turn) {
        self.sent.extend(turn.snapshots);
        for (to, messages) in turn.messages {
            let to = usize::try_from(to.0 - 1).unwrap();
            if !(self.is_cut_off && (from == 2 || to == 2)) {
                messages.into_iter().for_each(|message| self.nodes[to].deliver(NodeId(from as u64 + 1), message));
            }
        }
    }

    fn write(&mut self, commands_count: u64) {
        for ticket in 0..commands_count {
            self.nodes[0].propose(GROUP, Bytes::from(vec![1; COMMAND_BYTES]), ticket);
            self.idle(1);
        }
    }

    fn files(&self) -> Vec<String> {
        self.disks[0].snapshots.root().list().unwrap().into_iter().filter(|name| name.contains("backlog")).collect()
    }

    fn deliver(&mut self, SnapshotOut { to, message, bytes }: SnapshotOut) {
        self.nodes[2].deliver_snapshot(NodeId(1), message, &bytes);
        self.nodes[0].report_snapshot(GROUP, to, true);
    }

    /// Delivers snapshots until the follower has everything, and counts them.
    fn catch_up(&mut self) -> usize {
        let mut count = 0;
        for _ in 0..100 {
            while let Some(sent) = self.sent.pop() {
                self.deliver(sent);
                count += 1;
            }
            self.idle(1);
        }
        assert_eq!(self.nodes[2].state(GROUP).unwrap().0, self.nodes[0].state(GROUP).unwrap().0);
        assert!(self.files().is_empty(), "{:?}", self.files());
        count
    }
}

#[test]
fn a_follower_of_a_busy_group_gets_one_snapshot() {
    assert_eq!(Trio::transferring().catch_up(), 1);
}

#[test]
fn a_lost_acknowledgment_costs_no_second_snapshot() {
    let mut trio = Trio::transferring();
    let sent = trio.sent.remove(0);
    trio.is_cut_off = true;
    trio.deliver(sent);
    trio.idle(2);
    trio.is_cut_off = false;
    assert_eq!(trio.catch_up(), 0);
}

#[test]
fn a_backlog_is_dropped_at_its_budget() {
    let mut trio = Trio::transferring();
    trio.write(NodeConfig::small(NodeId(1), 1).backlog_bytes / COMMAND_BYTES as u64);
    assert!(trio.files().is_empty());
    assert_eq!(trio.catch_up(), 2);
}

#[test]
fn a_backlog_is_dropped_when_its_follower_dies_or_the_disk_fills_or_the_leader_restarts() {
    let events: [fn(&mut Trio); 4] = [
        |trio| trio.nodes[0].report_snapshot(GROUP, NodeId(3), false),
        |trio| trio.nodes[0].core.tend_backlogs(COMMAND_BYTES as u64),
        |trio| trio.nodes[0] = trio.disks[0].open(1),
        |trio| trio.nodes[0].drop_group(GROUP),
    ];
    for event in events {
        let mut trio = Trio::transferring();
        trio.is_cut_off = true;
        event(&mut trio);
        trio.idle(2);
        assert!(trio.files().is_empty());
    }
}

#[test]
fn a_damaged_backlog_is_replaced_by_a_snapshot() {
    let mut trio = Trio::transferring();
    for name in trio.files() {
        trio.disks[0].snapshots.root().open(&name).unwrap().write_at(100, &[2]).unwrap();
    }
    assert_eq!(trio.catch_up(), 2);
}
