//! A stepped volume manager, with three metanodes and two datanodes on each host. The nodes exist only as heartbeats.

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use holdfast_common::limits::{FEATURE_LEVEL, PROTOCOL_LEVEL};
use holdfast_common::{ClusterId, NodeId};
use holdfast_consensus::NodeConfig;
use holdfast_proto::control::{
    AllocateGroupsRequest, CreateVolumeRequest, Disk, HeartbeatRequest, HeartbeatResponse, RegisterRequest, Role,
    TableReport,
};
use holdfast_storage::SimulatedDisk;
use holdfast_volmgr::{Answers, Now, Sabotage, SteppedVolmgr, VolmgrOptions, VolmgrRequest, VolmgrResponse};

const TB: u64 = 1_000_000_000_000;

pub(super) struct Site {
    pub(super) volmgr: SteppedVolmgr,
    pub(super) metanodes: Vec<HeartbeatRequest>,
    pub(super) datanodes: Vec<HeartbeatRequest>,
    now: Now,
    ticket: u64,
}

impl Site {
    pub(super) fn new(cluster: ClusterId, hosts: u64, disks_per_node: usize) -> Result<Self> {
        let options =
            VolmgrOptions { cluster, consensus: NodeConfig::new(NodeId(1)), seed: 1, sabotage: Sabotage::None };
        let now = Now::default();
        let volmgr = SteppedVolmgr::open(options, SimulatedDisk::new(1).root(), SimulatedDisk::new(2).root(), now)?;
        let mut site = Self { volmgr, metanodes: Vec::new(), datanodes: Vec::new(), now, ticket: 0 };
        while !site.volmgr.is_serving() {
            ensure!(!site.volmgr.is_stuck(), "the volume manager does not start");
            site.pass_second()?;
        }
        site.metanodes = (0..3).map(|host| site.register(Role::Metanode, host, 0)).collect::<Result<_>>()?;
        site.datanodes =
            (0..2 * hosts).map(|at| site.register(Role::Datanode, at / 2, disks_per_node)).collect::<Result<_>>()?;
        Ok(site)
    }

    pub(super) fn register(&mut self, role: Role, host: u64, disks_count: usize) -> Result<HeartbeatRequest> {
        let disk = |disk| Disk {
            disk,
            healthy: true,
            total_bytes: 20 * TB,
            available_bytes: 10 * TB,
            used_bytes: 10 * TB,
            ..Disk::default()
        };
        let request = RegisterRequest {
            role: role.into(),
            address: format!("127.0.1.{}:{}", host + 1, self.ticket + 1),
            generation: 1,
            disks: vec![disk(0); disks_count],
            protocol_level: PROTOCOL_LEVEL,
            ..Default::default()
        };
        let VolmgrResponse::Register(known) = self.call(VolmgrRequest::Register(request))? else {
            bail!("wrong response")
        };
        Ok(HeartbeatRequest {
            cluster: known.cluster,
            node: known.node,
            generation: 1,
            disks: known.disks.into_iter().map(disk).collect(),
            protocol_level: PROTOCOL_LEVEL,
            feature_level: if role == Role::Metanode { FEATURE_LEVEL } else { 0 },
            ..Default::default()
        })
    }

    /// Creates an active 4+2 volume with so many times 16 block groups. A new table asks for 16.
    pub(super) fn create(&mut self, name: &str, batches: u64) -> Result<()> {
        let request = CreateVolumeRequest { name: name.into(), data_shards: 4, parity_shards: 2, ..Default::default() };
        self.send(VolmgrRequest::CreateVolume(request))?;
        let volume = self.volmgr.cluster_state().volume_named(name).context("a volume was refused")?.0.0;
        for first_group in (0..batches).map(|batch| 1 + 16 * batch) {
            let request =
                AllocateGroupsRequest { volume, incarnation: 1, count: 16, first_group, ..Default::default() };
            self.call(VolmgrRequest::AllocateGroups(request))?;
        }
        let report = TableReport {
            volume,
            incarnation: 1,
            leader: true,
            ready: true,
            feature_level: FEATURE_LEVEL,
            ..Default::default()
        };
        self.metanodes[0].heard =
            self.beat(HeartbeatRequest { tables: vec![report], ..self.metanodes[0].clone() })?.number;
        Ok(())
    }

    pub(super) fn beat(&mut self, request: HeartbeatRequest) -> Result<HeartbeatResponse> {
        let VolmgrResponse::Heartbeat(response) = self.call(VolmgrRequest::Heartbeat(request))? else {
            bail!("wrong response")
        };
        Ok(response)
    }

    pub(super) fn pass_second(&mut self) -> Result<()> {
        self.now.monotonic_ns += 1_000_000_000;
        self.volmgr.tick(self.now);
        self.settle().map(drop)
    }

    pub(super) fn call(&mut self, request: VolmgrRequest) -> Result<VolmgrResponse> {
        let (_, answer) =
            self.send(request)?.into_iter().find(|(ticket, _)| *ticket == self.ticket).context("no response")?;
        answer.map_err(|denial| anyhow!("{}", denial.detail))
    }

    pub(super) fn send(&mut self, request: VolmgrRequest) -> Result<Answers> {
        self.ticket += 1;
        self.volmgr.handle(self.now, self.ticket, request);
        self.settle()
    }

    fn settle(&mut self) -> Result<Answers> {
        let mut answers = Answers::new();
        while self.volmgr.has_work() || self.volmgr.raft.is_syncing() {
            let output =
                if self.volmgr.raft.is_syncing() { self.volmgr.synced(self.now) } else { self.volmgr.turn(self.now) };
            answers.extend(output?.answers);
            while self.volmgr.raft.write_snapshot() {}
        }
        Ok(answers)
    }
}
