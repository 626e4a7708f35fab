//! Deletion, collection, repacking and reports for a [`SteppedLeader`]. The caller answers for the datanodes, at once.

use super::SteppedLeader;
use crate::core::collect::{self, Collector};
use crate::core::heal;
use crate::core::patience::Patience;
use crate::core::repack::{self, Repacker};
use crate::core::reporting::table_report;
use crate::core::sweep::{self, Sweep};
use crate::machine::{TableMachine, raft_group};
use crate::sabotage::Sabotage;
use holdfast_common::Incarnation;
use holdfast_common::proof::ClusterSecret;
use holdfast_consensus::{GroupStatus, Role};
use holdfast_proto::control::TableReport;
use holdfast_proto::data::{RepackRequest, RepackResponse};

const SECRET: ClusterSecret = ClusterSecret([0; 32]);

/// Three workers of a leader, with the timers of a real metanode.
pub struct Maintenance {
    sweep: Sweep,
    collector: Collector,
    repacker: Repacker,
}

impl Default for Maintenance {
    fn default() -> Self {
        let (patience, sabotage) = (Patience::default(), Sabotage::None);
        Self {
            sweep: Sweep::new(patience, sabotage),
            collector: Collector::new(patience, sabotage),
            repacker: Repacker::new(patience, sabotage),
        }
    }
}

impl Maintenance {
    /// Runs a round of deletion.
    pub fn sweep(&mut self, leader: &mut SteppedLeader, mut ask: impl FnMut(collect::Question) -> collect::Answer) {
        loop {
            let step = self.sweep.next(&leader.parts().0, &SECRET);
            match step {
                sweep::Step::Delete(requests) => {
                    for (member, request) in requests {
                        let answer = ask(collect::Question::Delete(request));
                        let done = if let collect::Answer::Deleted(done) = &answer { Some(done) } else { None };
                        self.sweep.answered(member, done, &leader.parts().0);
                    }
                }
                sweep::Step::Forget(op) => self.sweep.proposed(Some(&leader.apply(0, op))),
                sweep::Step::Wait | sweep::Step::Rest => return,
            }
        }
    }

    /// Runs a round of comparisons.
    pub fn collect(&mut self, leader: &mut SteppedLeader, mut ask: impl FnMut(collect::Question) -> collect::Answer) {
        loop {
            let step = self.collector.next(&leader.parts().0, &SECRET);
            match step {
                collect::Step::Propose(op) => self.collector.proposed(Some(&leader.apply(0, op)), &leader.parts().0),
                collect::Step::Ask(questions) => {
                    for (member, question) in questions {
                        self.collector.answered(member, Some(ask(question)), &leader.parts().0);
                    }
                }
                collect::Step::Barrier => _ = self.collector.barred(true, &leader.parts().0),
                collect::Step::Wait | collect::Step::Rest => return,
            }
        }
    }

    /// Runs a round of repacking.
    pub fn repack(&mut self, leader: &mut SteppedLeader, mut build: impl FnMut(RepackRequest) -> RepackResponse) {
        self.repacker.note_wanting(self.collector.wanting());
        loop {
            let step = self.repacker.next(&leader.parts().0, &SECRET);
            match step {
                repack::Step::Propose(op) => self.repacker.proposed(Some(&leader.apply(0, op)), &leader.parts().0),
                repack::Step::Ask(questions) => {
                    for (chunk, question) in questions {
                        let done = if let heal::Question::Repack(_, it) = question { Some(build(it)) } else { None };
                        self.repacker.answered(chunk, done.map(heal::Answer::Repacked));
                    }
                }
                repack::Step::Wait | repack::Step::Rest => return,
            }
        }
    }

    /// Whether all three would let the table sleep.
    pub fn is_idle(&self, leader: &mut SteppedLeader) -> bool {
        let view = leader.parts().0;
        self.sweep.is_idle(&view) && self.collector.is_idle(&view) && self.repacker.is_idle(&view)
    }

    /// The table's part of a heartbeat.
    pub fn report(&self, leader: &SteppedLeader) -> TableReport {
        let status = GroupStatus { role: Role::Leader, ..GroupStatus::default() };
        let (group, machine) =
            (raft_group(leader.volume, Incarnation::FIRST), TableMachine::from(leader.table.clone()));
        table_report(group, &status, &machine, &leader.known, self.collector.wanting())
    }
}
