//! A real table and its leader's maintenance, with a simulated clock and disks that hold only the names of shards.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use holdfast_common::{GroupId, VolumeId};
use holdfast_metanode::stepped::{Maintenance, SteppedLeader};
use holdfast_metanode::{DiskAnswer, DiskQuestion};
use holdfast_proto::control::{Endpoint, HeartbeatResponse};
use holdfast_proto::data::{ListShardsResponse, RepackRequest, RepackResponse, ShardSummary};
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{
    AddGroups, BlockGroup, ChunkRecord, Code, Commit, Configure, CreateNode, Extent, FileCommit, GroupSlot, GroupState,
    Kind, MutateResponse, OpenSession, RaiseFeatureLevel, ReserveChunks, SetGroupState,
};
use holdfast_table::FEATURE_LEVEL;

/// Any further block groups are full.
pub(crate) const OPEN_GROUPS: u64 = 64;

#[derive(Default)]
pub(crate) struct Disks {
    /// By disk and chunk.
    shards: BTreeMap<(u64, u64), ShardSummary>,
    pub(crate) requests_count: u64,
    pub(crate) listed_count: u64,
    pub(crate) repacked_bytes: u64,
}

impl Disks {
    fn put(&mut self, disk: u64, chunk: u64, shard: u32, nonce: u64) {
        self.shards.insert((disk, chunk), ShardSummary { chunk, shard, nonce, ..ShardSummary::default() });
    }

    fn answer(&mut self, question: DiskQuestion) -> DiskAnswer {
        self.requests_count += 1;
        match question {
            DiskQuestion::SetFloor(_) => DiskAnswer::FloorSet(Default::default()),
            DiskQuestion::List(it) => {
                let mut rest = self.shards.range((it.disk, it.after_chunk + 1)..(it.disk + 1, 0));
                let shards = Vec::from_iter(rest.by_ref().take(it.max_count as usize).map(|(_, shard)| shard.clone()));
                self.listed_count += shards.len() as u64;
                DiskAnswer::Listed(ListShardsResponse { shards, end: rest.next().is_none(), ..Default::default() })
            }
            DiskQuestion::Delete(it) => {
                for name in &it.shards {
                    self.shards.remove(&(it.disk, name.chunk));
                }
                DiskAnswer::Deleted(Default::default())
            }
            DiskQuestion::Rebuild(it) => panic!("disk {} lacks a live shard", it.disk),
        }
    }

    fn build(&mut self, request: RepackRequest) -> RepackResponse {
        let header = request.header.unwrap_or_default();
        request.members.iter().for_each(|member| self.put(member.disk, header.chunk, member.shard, header.nonce));
        self.repacked_bytes += u64::from(header.chunk_length_bytes);
        RepackResponse::default()
    }
}

pub(crate) struct Volume {
    pub(crate) leader: SteppedLeader,
    pub(crate) workers: Maintenance,
    pub(crate) disks: Disks,
    session: u64,
}

impl Volume {
    /// With block groups that have these members.
    pub(crate) fn new(members: &[Vec<GroupSlot>]) -> Result<Self> {
        let leader = SteppedLeader::new(VolumeId(1));
        let mut volume = Self { leader, workers: Maintenance::default(), disks: Disks::default(), session: 0 };
        let nodes = BTreeSet::from_iter(members.iter().flatten().map(|slot| slot.node));
        let nodes = nodes.into_iter().map(|node| Endpoint { node, alive: true, ..Endpoint::default() }).collect();
        volume.leader.known.learn(&HeartbeatResponse { nodes, ..HeartbeatResponse::default() }, 0);
        let code = Configure { volume: 1, incarnation: 1, data_shards: 4, parity_shards: 2, ..Configure::default() };
        volume.apply(Op::Configure(code))?;
        volume.apply(Op::RaiseFeatureLevel(RaiseFeatureLevel { level: FEATURE_LEVEL }))?;
        for (group, slots) in (1_u64..).zip(members.iter().cloned()) {
            let capacity_bytes = if group <= OPEN_GROUPS { 32 << 30 } else { 0 };
            let groups = vec![BlockGroup { group, epoch: 1, slots, capacity_bytes, ..BlockGroup::default() }];
            volume.apply(Op::AddGroups(AddGroups { groups }))?;
            if capacity_bytes == 0 {
                volume.apply(Op::SetGroupState(SetGroupState { group, state: GroupState::GroupFull.into() }))?;
            }
        }
        let open = OpenSession { client_key: "scale".into(), ..OpenSession::default() };
        volume.session = volume.apply(Op::OpenSession(open))?.session;
        Ok(volume)
    }

    pub(crate) fn apply(&mut self, op: Op) -> Result<MutateResponse> {
        let answer = self.leader.apply(self.session, op);
        ensure!(
            answer.code() == Code::Ok && answer.commits.iter().all(|it| it.code() == Code::Ok),
            "refused: {answer:?}"
        );
        Ok(answer)
    }

    pub(crate) fn create(&mut self) -> Result<u64> {
        let name = self.leader.table.stat_fs().inodes.to_string().into();
        let new = CreateNode { parent: 1, name, kind: Kind::File.into(), ..CreateNode::default() };
        Ok(self.apply(Op::Create(new))?.attr.context("a new file has no attributes")?.inode)
    }

    /// Writes one chunk, of at least 256 KiB, in equal pieces to ascending offsets.
    pub(crate) fn write(&mut self, inode: u64, offsets: &[u64], piece_bytes: u32) -> Result<()> {
        let chunk = self.apply(Op::ReserveChunks(ReserveChunks { count: 1 }))?.first_chunk;
        let group = 1 + chunk % OPEN_GROUPS;
        let slots = self.leader.table.group(GroupId(group)).context("no such group")?.slots;
        slots.iter().zip(0..).for_each(|(slot, shard)| self.disks.put(slot.disk, chunk, shard, 1));
        let (mut file, mut length_bytes) = (FileCommit { inode, ..FileCommit::default() }, 0);
        for &file_offset in offsets {
            file.extents.push(Extent {
                file_offset,
                length_bytes: piece_bytes.into(),
                chunk,
                chunk_offset: length_bytes,
            });
            file.size_at_least = file_offset + u64::from(piece_bytes);
            length_bytes += piece_bytes;
        }
        let record = ChunkRecord {
            chunk,
            nonce: 1,
            group,
            epoch: 1,
            length_bytes,
            data_shards: 4,
            parity_shards: 2,
            slots: vec![0, 1, 2, 3, 4, 5].into(),
            shard_length_bytes: length_bytes / 4,
            ..ChunkRecord::default()
        };
        self.apply(Op::Commit(Commit { chunks: vec![record], files: vec![file], closed: Vec::new() })).map(drop)
    }

    /// A new file of full chunks.
    pub(crate) fn write_file(&mut self, chunks_count: u64) -> Result<u64> {
        let inode = self.create()?;
        (0..chunks_count).try_for_each(|index| self.write(inode, &[index << 22], 4 << 20))?;
        Ok(inode)
    }

    /// Runs deletion and repacking for some seconds.
    pub(crate) fn repack(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.leader.now_ms += 1000;
            self.workers.sweep(&mut self.leader, |question| self.disks.answer(question));
            self.workers.repack(&mut self.leader, |request| self.disks.build(request));
        }
    }

    /// The same with comparisons.
    pub(crate) fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.repack(1);
            self.workers.collect(&mut self.leader, |question| self.disks.answer(question));
        }
    }
}
