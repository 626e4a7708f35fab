//! The upkeep and the healer of one table without Raft or a runtime, for simulations of large clusters. Entries are applied at once.

mod maintenance;

use crate::core::attendance::Attendance;
use crate::core::command::{Place, encode};
use crate::core::heal::{Answer, Healer};
use crate::core::known::Known;
use crate::core::upkeep::{self, Upkeep};
use crate::core::view::Borrowed;
use holdfast_common::proof::ClusterSecret;
use holdfast_common::{Term, VolumeId};
use holdfast_proto::Wire;
use holdfast_proto::control::{AllocateGroupsRequest, Group};
use holdfast_proto::duties::DutyLog;
use holdfast_proto::meta::MutateResponse;
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::record::TableCommand;
use holdfast_table::Table;
use std::cell::RefCell;

pub use crate::core::heal::{ROUND_INTERVAL_MS, SlotState, Step};
pub use maintenance::Maintenance;

/// The leader of a table with one replica.
#[derive(Default)]
pub struct SteppedLeader {
    /// Its volume.
    pub volume: VolumeId,
    /// Its table.
    pub table: Table,
    /// The caller brings the answers to heartbeats.
    pub known: Known,
    /// The monotonic clock, which the caller advances.
    pub now_ms: u64,
    attendance: Attendance,
    duties: RefCell<DutyLog>,
    sequence: u64,
    upkeep: Upkeep,
    healer: Healer,
}

impl SteppedLeader {
    /// With an empty table.
    pub fn new(volume: VolumeId) -> Self {
        Self { volume, ..Self::default() }
    }

    fn parts(&mut self) -> (Borrowed<'_>, &mut Upkeep, &mut Healer) {
        let view = Borrowed {
            volume: self.volume,
            term: Term(1),
            now_ms: self.now_ms,
            stamp_ns: 1,
            table: &self.table,
            known: &self.known,
            duties: &self.duties,
            attendance: &mut self.attendance,
        };
        (view, &mut self.upkeep, &mut self.healer)
    }

    /// Applies an entry of a session, or with session 0 of the leader.
    pub fn apply(&mut self, session: u64, op: Op) -> MutateResponse {
        self.sequence += 1;
        let sequence = if session == 0 { 0 } else { self.sequence };
        let encoded = encode(&self.parts().0, op, Place { session, sequence, acknowledged_below: sequence, uid: None });
        let command = TableCommand::decode_shared(&encoded).expect("it was just encoded");
        self.table.apply(&command).expect("the table's invariants hold")
    }

    /// Runs a round of upkeep, in which `allocate` stands for the volume manager.
    ///
    /// # Errors
    /// The first error of `allocate`.
    pub fn keep_up<E>(
        &mut self,
        mut allocate: impl FnMut(AllocateGroupsRequest) -> Result<Vec<Group>, E>,
    ) -> Result<(), E> {
        loop {
            let (mut view, upkeep, _) = self.parts();
            match upkeep.next(&mut view) {
                upkeep::Step::Propose(op) => {
                    let answer = self.apply(0, op);
                    let (mut view, upkeep, _) = self.parts();
                    upkeep.proposed(Some(&answer), &mut view);
                }
                upkeep::Step::AskGroups(request) => upkeep.groups_given(Ok(allocate(request)?), &view),
                upkeep::Step::Report => {}
                upkeep::Step::Rest => return Ok(()),
            }
        }
    }

    /// The healer's next step. An entry that it proposes has already been applied.
    pub fn heal(&mut self) -> Step {
        let (view, _, healer) = self.parts();
        let step = healer.next(&view, &ClusterSecret([0; 32]));
        if let Step::Propose(op) = &step {
            let answer = self.apply(0, op.clone());
            let (view, _, healer) = self.parts();
            healer.proposed(Some(&answer), &view);
        }
        step
    }

    /// Brings the answer to a question of the healer, or its timeout.
    pub fn answered(&mut self, slot: SlotState, answer: Option<Answer>) {
        let (view, _, healer) = self.parts();
        healer.answered(slot, answer, &view);
    }

    /// Whether the healer's last step found no slot to heal.
    pub fn is_healed(&mut self) -> bool {
        let (view, _, healer) = self.parts();
        healer.is_idle(&view)
    }

    /// The block groups that the healer has examined.
    pub fn examined_count(&self) -> u64 {
        self.healer.examined_count
    }
}
