//! A 4+2 volume whose table has real chunks, but only in the block groups that a scenario reads.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, bail, ensure};
use holdfast_common::limits::CHUNK_BYTES_MAX;
use holdfast_common::{GroupId, VolumeId};
use holdfast_metanode::stepped::SteppedLeader;
use holdfast_proto::control::{AllocateGroupsRequest, Group, TableReport};
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{
    AddGroups, BlockGroup, ChunkRecord, Commit, CreateNode, Extent, FileCommit, GroupSlot, Kind, MutateResponse,
    OpenSession, ReserveChunks,
};
use holdfast_volmgr::{VolmgrRequest, VolmgrResponse};

use crate::scale::volmgr::Site;

pub(super) const DATA_SHARDS: u32 = 4;
pub(super) const WIDTH: u32 = 6;
pub(super) const SHARD_BYTES: u32 = CHUNK_BYTES_MAX / DATA_SHARDS;

pub(super) struct Volume {
    pub(super) leader: SteppedLeader,
    pub(super) groups_count: u64,
    session: u64,
    inode: u64,
    size_bytes: u64,
    populated: BTreeSet<GroupId>,
}

impl Volume {
    pub(super) fn new(id: VolumeId) -> Self {
        let leader = SteppedLeader::new(id);
        Self { leader, groups_count: 0, session: 0, inode: 0, size_bytes: 0, populated: BTreeSet::new() }
    }

    fn apply(&mut self, session: u64, op: Op) -> Result<MutateResponse> {
        let response = self.leader.apply(session, op);
        ensure!(response.code == 0 && response.commits.iter().all(|it| it.code == 0), "refused: {response:?}");
        Ok(response)
    }

    pub(super) fn keep_up(&mut self, site: &mut Site) -> Result<()> {
        self.leader.keep_up(|request| allocate(site, request))?;
        self.groups_count = self.leader.table.capacity().groups_count;
        Ok(())
    }

    pub(super) fn create_file(&mut self) -> Result<()> {
        let open = OpenSession { client_key: b"scale"[..].into(), ..OpenSession::default() };
        self.session = self.apply(0, Op::OpenSession(open))?.session;
        let create =
            CreateNode { parent: 1, name: b"data"[..].into(), kind: Kind::File.into(), ..CreateNode::default() };
        self.inode = self.apply(self.session, Op::Create(create))?.attr.context("no attributes")?.inode;
        Ok(())
    }

    /// Adds groups as if so many had become full, while `open_count` others are open.
    pub(super) fn add_groups(&mut self, site: &mut Site, count: u32, open_count: u32) -> Result<()> {
        let (volume, first_group) = (self.leader.volume.0, self.groups_count + 1);
        let given = allocate(
            site,
            AllocateGroupsRequest { volume, incarnation: 1, count, first_group, layout: 0, open_count },
        )?;
        let record = |group: Group| BlockGroup {
            group: group.group,
            epoch: 1,
            slots: group
                .members
                .iter()
                .map(|it| GroupSlot { disk: it.disk, node: it.node, ..GroupSlot::default() })
                .collect(),
            capacity_bytes: group.capacity_bytes,
            ..BlockGroup::default()
        };
        self.groups_count += u64::from(count);
        self.apply(0, Op::AddGroups(AddGroups { groups: given.into_iter().map(record).collect() })).map(drop)
    }

    /// The members of a group; 0 for a vacant slot.
    pub(super) fn disks_of(&self, group: GroupId) -> Vec<u64> {
        self.leader.table.group(group).into_iter().flat_map(|it| it.slots).map(|slot| slot.disk).collect()
    }

    /// Gives a group its chunks, unless it has them.
    pub(super) fn populate(&mut self, group: GroupId, count: u32) -> Result<()> {
        if self.populated.insert(group) { self.append(group, count) } else { Ok(()) }
    }

    /// Appends full chunks to the file.
    pub(super) fn append(&mut self, group: GroupId, count: u32) -> Result<()> {
        let first = self.apply(self.session, Op::ReserveChunks(ReserveChunks { count }))?.first_chunk;
        let record = ChunkRecord {
            nonce: 1,
            group: group.0,
            epoch: self.leader.table.group(group).context("no such group")?.epoch,
            length_bytes: CHUNK_BYTES_MAX,
            data_shards: DATA_SHARDS,
            parity_shards: WIDTH - DATA_SHARDS,
            slots: bytes::Bytes::from_static(&[0, 1, 2, 3, 4, 5]),
            shard_length_bytes: SHARD_BYTES,
            ..ChunkRecord::default()
        };
        let (mut chunks, mut extents, length_bytes) = (Vec::new(), Vec::new(), u64::from(CHUNK_BYTES_MAX));
        for chunk in first..first + u64::from(count) {
            chunks.push(ChunkRecord { chunk, ..record.clone() });
            extents.push(Extent { file_offset: self.size_bytes, length_bytes, chunk, chunk_offset: 0 });
            self.size_bytes += length_bytes;
        }
        let file = FileCommit { inode: self.inode, extents, size_at_least: self.size_bytes, ..FileCommit::default() };
        self.apply(self.session, Op::Commit(Commit { chunks, files: vec![file], closed: Vec::new() })).map(drop)
    }

    pub(super) fn report(&self) -> TableReport {
        TableReport {
            volume: self.leader.volume.0,
            incarnation: 1,
            leader: true,
            term: 1,
            ready: self.groups_count > 0,
            groups_count: self.groups_count,
            feature_level: self.leader.table.feature_level(),
            ..TableReport::default()
        }
    }
}

fn allocate(site: &mut Site, request: AllocateGroupsRequest) -> Result<Vec<Group>> {
    match site.call(VolmgrRequest::AllocateGroups(request))? {
        VolmgrResponse::AllocateGroups(response) => Ok(response.groups),
        other => bail!("unexpected response {other:?}"),
    }
}
