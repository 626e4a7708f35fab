//! A table with everything a leader has around it, for tests: no runtime, no clock.

use super::attendance::Attendance;
use super::known::Known;
use super::leases::{Lessor, SharedLessor};
use super::view::{Borrowed, View};
use holdfast_common::{Term, VolumeId};
use holdfast_proto::Wire;
use holdfast_proto::control::{Endpoint, HeartbeatResponse, TableAssignment};
use holdfast_proto::duties::DutyLog;
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{
    AddGroups, BlockGroup, ChunkRecord, Commit, Configure, CreateNode, Extent, FileCommit, GroupSlot, Kind,
    MutateRequest, MutateResponse, Mutation, OpenSession, ReadRequest, Unlink, read_request,
};
use holdfast_proto::record::TableCommand;
use holdfast_table::{FEATURE_LEVEL, Table};
use std::cell::{Cell, RefCell};

pub(crate) const VOLUME: VolumeId = VolumeId(7);

#[derive(Default)]
pub(crate) struct Rig {
    pub(crate) table: Table,
    pub(crate) known: Known,
    pub(crate) attendance: Attendance,
    pub(crate) now_ms: u64,
    pub(crate) term: Term,
    pub(crate) sequence: u64,
    pub(crate) duties: RefCell<DutyLog>,
    /// Added to the wall clock, which otherwise stands still.
    pub(crate) ahead_ns: i64,
}

/// A view whose clock advances by a millisecond at each reading, as a real one may.
pub(crate) struct Ticking<'a> {
    view: Borrowed<'a>,
    now_ms: Cell<u64>,
}

impl<'a> Ticking<'a> {
    pub(crate) fn new(view: Borrowed<'a>) -> Self {
        Self { now_ms: view.now_ms.into(), view }
    }
}

impl View for Ticking<'_> {
    fn volume(&self) -> VolumeId {
        self.view.volume()
    }

    fn term(&self) -> Term {
        self.view.term()
    }

    fn now_ms(&self) -> u64 {
        self.now_ms.replace(self.now_ms.get() + 1)
    }

    fn stamp_ns(&self) -> i64 {
        self.view.stamp_ns()
    }

    fn table<T>(&self, look: impl FnOnce(&Table) -> T) -> T {
        self.view.table(look)
    }

    fn known<T>(&self, look: impl FnOnce(&Known) -> T) -> T {
        self.view.known(look)
    }

    fn attendance<T>(&mut self, act: impl FnOnce(&mut Attendance) -> T) -> T {
        self.view.attendance(act)
    }

    fn fresh_attendance<T>(&mut self, act: impl FnOnce(&mut Attendance) -> T) -> T {
        self.view.fresh_attendance(act)
    }

    fn leases<T>(&mut self, act: impl FnOnce(&mut Lessor<'_>) -> T) -> T {
        self.view.leases(act)
    }

    fn shared_leases<T>(&self, act: impl FnOnce(&mut SharedLessor<'_>) -> T) -> T {
        self.view.shared_leases(act)
    }

    fn duties(&self, record: impl FnOnce(&mut DutyLog, u64)) {
        self.view.duties(record);
    }

    fn judge_zones(&mut self, chunks: &mut [ChunkRecord]) {
        self.view.judge_zones(chunks);
    }
}

/// A client's request that was not sent before, of a client that waits for no other answer.
pub(crate) fn request(volume: VolumeId, session: u64, sequence: u64, op: Op) -> MutateRequest {
    MutateRequest {
        volume: volume.0,
        incarnation: 1,
        session,
        sequence,
        acknowledged_below: sequence,
        mutation: Some(Mutation { op: Some(op), uid: None }),
        ..MutateRequest::default()
    }
}

impl Rig {
    /// A volume that was assigned, with nothing in its table.
    pub(crate) fn assigned() -> Self {
        let mut rig = Self { term: Term(1), ..Self::default() };
        rig.learn(assignment());
        rig
    }

    /// A rig whose table is configured and has block groups for 64 GiB.
    pub(crate) fn configured() -> Self {
        let mut rig = Self::assigned();
        let TableAssignment { volume, incarnation, data_shards, parity_shards, quota_bytes, name, .. } = assignment();
        let op = Configure { volume, incarnation, data_shards, parity_shards, quota_bytes, name, storage: None };
        assert_eq!(rig.apply_own(Op::Configure(op)).code, 0);
        let groups = (1..=2).map(group).collect();
        assert_eq!(rig.apply_own(Op::AddGroups(AddGroups { groups })).code, 0);
        rig
    }

    pub(crate) fn learn(&mut self, table: TableAssignment) {
        let nodes = vec![Endpoint { node: 2, address: "there:1".into(), alive: true, ..Default::default() }];
        self.known.learn(&HeartbeatResponse { tables: vec![table], nodes, ..Default::default() }, 0);
    }

    pub(crate) fn view(&mut self) -> Borrowed<'_> {
        Borrowed {
            volume: VOLUME,
            term: self.term,
            now_ms: self.now_ms,
            stamp_ns: 5 + self.ahead_ns,
            table: &self.table,
            known: &self.known,
            duties: &self.duties,
            attendance: &mut self.attendance,
        }
    }

    /// The age of a duty's last completed pass, and whether `status` would show a problem of it.
    pub(crate) fn standing_of(&self, duty: &str) -> (Option<u64>, bool) {
        let report = self.duties.borrow().reports(self.now_ms).into_iter().find(|report| report.duty == duty);
        report.map_or((None, false), |report| (report.success_age_ms, report.judged().problem().is_some()))
    }

    /// Applies what was encoded for the log.
    pub(crate) fn apply_encoded(&mut self, command: &[u8]) -> MutateResponse {
        self.table.apply(&TableCommand::decode(command).unwrap()).unwrap()
    }

    /// Applies an entry of the leader's own.
    pub(crate) fn apply_own(&mut self, op: Op) -> MutateResponse {
        let command = super::command::encode(&self.view(), op, super::command::Place::default());
        self.apply_encoded(&command)
    }

    /// A client's request, through the leader, applied and answered.
    pub(crate) fn mutate(&mut self, session: u64, op: Op) -> MutateResponse {
        self.try_mutate(session, op).expect("no lease is in its way")
    }

    /// Nothing if it has to wait.
    pub(crate) fn try_mutate(&mut self, session: u64, op: Op) -> Option<MutateResponse> {
        let (mut request, waited) = (self.request(session, op), super::leases::Waited::since(self.now_ms));
        let (entry, proposed) = super::mutating::admit(&mut self.view(), &mut request, Ok(()), waited).unwrap()?;
        let encoded = self.apply_encoded(&entry.command).encode_to_vec().into();
        Some(super::mutating::conclude(&mut self.view(), proposed, Ok(encoded)))
    }

    pub(crate) fn request(&mut self, session: u64, op: Op) -> MutateRequest {
        self.sequence += 1;
        request(VOLUME, session, self.sequence, op)
    }

    pub(crate) fn open_session(&mut self, key: &'static [u8]) -> u64 {
        let op = OpenSession { client_key: key.into(), ..OpenSession::default() };
        self.mutate(0, Op::OpenSession(op)).session
    }
}

/// A commit of nine bytes at an offset of a file, by a chunk of its own on the disks of slots 0, 3 and 5.
pub(crate) fn commit_of(inode: u64, chunk: u64, file_offset: u64) -> Commit {
    let record = ChunkRecord {
        chunk,
        nonce: 1,
        group: 1,
        epoch: 1,
        length_bytes: 9,
        data_shards: 1,
        parity_shards: 2,
        slots: vec![0, 3, 5].into(),
        shard_length_bytes: 4096,
        inline: None,
        excerpt: None,
        encoding: None,
    };
    let extents = vec![Extent { file_offset, length_bytes: 9, chunk, chunk_offset: 0 }];
    let file = FileCommit { inode, extents, size_at_least: file_offset + 9, ..FileCommit::default() };
    Commit { chunks: vec![record], files: vec![file], closed: Vec::new() }
}

pub(crate) fn assignment() -> TableAssignment {
    TableAssignment {
        volume: VOLUME.0,
        incarnation: 1,
        name: "demo".into(),
        replicas: vec![1, 2, 3],
        data_shards: 4,
        parity_shards: 2,
        available_bytes: 1 << 40,
        feature_level: FEATURE_LEVEL,
        ..TableAssignment::default()
    }
}

pub(crate) fn group(id: u64) -> BlockGroup {
    let slots = (1..=6).map(|i| GroupSlot { disk: 10 + i, node: 100 + i, ..GroupSlot::default() }).collect();
    BlockGroup { group: id, epoch: 1, slots, state: 0, used_bytes: 0, capacity_bytes: 32 << 30, layout: 0 }
}

pub(crate) fn create(name: &'static [u8], open: bool) -> Op {
    Op::Create(CreateNode { parent: 1, name: name.into(), kind: Kind::File.into(), open, ..CreateNode::default() })
}

pub(crate) fn unlink(name: &'static [u8]) -> Op {
    Op::Unlink(Unlink { parent: 1, name: name.into(), directory: false, remover: None })
}

/// A question of a client that takes no leases.
pub(crate) fn question(session: u64, op: read_request::Op) -> ReadRequest {
    ReadRequest { volume: VOLUME.0, incarnation: 1, session, op: Some(op), ..ReadRequest::default() }
}
