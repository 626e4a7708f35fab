//! Questions to the table of a volume, asked of whichever metanode leads it.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use bytes::Bytes;
use holdfast_common::ClusterId;
use holdfast_proto::control::Volume;
use holdfast_proto::lease::{ListLocks, Lock};
use holdfast_proto::meta::change_hold::Change;
use holdfast_proto::meta::read_request::Op;
use holdfast_proto::meta::{
    Attr, BlockGroup, ChangeHold, CheckTable, ChunkFile, ChunkRecord, CloseSession, Code, ExportRequest,
    ExportResponse, Extent, FindFiles, GetAttr, GetGroups, HoldList, Import, ListChunks, ListHolds, ListSessions,
    MutateRequest, MutateResponse, Mutation, OpenSession, ReadMap, ReadRequest, ReadResponse, SessionInfo, mutation,
};
use holdfast_proto::method::{META_EXPORT, META_MUTATE, META_READ};
use holdfast_transport::{Client, ClientLimits, Identity};
use prost::Message;

/// Longest wait for one answer.
const ASK_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest search for a leader: elections take a second or two.
const LEADER_TIMEOUT: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_millis(200);
/// Longest wait for what reads the whole table.
const READ_ALL_TIMEOUT: Duration = Duration::from_secs(600);
/// Longest wait for a piece of an import, which the leader may have to replicate over a slow link. Another replica is still tried after it.
const PIECE_TIMEOUT: Duration = Duration::from_secs(15);
/// Extents of one answer.
const EXTENTS_MAX: u32 = 4096;

/// A volume's table.
pub(crate) struct Table {
    client: Client,
    volume: u64,
    incarnation: u64,
    /// Replicas; the first one is asked first.
    replicas: VecDeque<SocketAddr>,
    /// Block groups by id, as far as the cursor (see `GetGroups`).
    groups: BTreeMap<u64, BlockGroup>,
    cursor: (u64, u64),
}

impl Table {
    pub(crate) fn of(volume: &Volume) -> Result<Self> {
        let cluster: ClusterId = volume.cluster.parse().context("the volume manager names no cluster")?;
        let client = Client::new(Identity { cluster }, ClientLimits::default());
        let replicas = volume.metanodes.iter().filter_map(|replica| replica.address.parse().ok()).collect();
        let (groups, cursor) = (BTreeMap::new(), (0, 0));
        Ok(Self { client, volume: volume.volume, incarnation: volume.incarnation, replicas, groups, cursor })
    }

    async fn ask(&mut self, op: Op) -> Result<ReadResponse> {
        self.ask_within(op, ASK_TIMEOUT).await
    }

    async fn ask_within(&mut self, op: Op, timeout: Duration) -> Result<ReadResponse> {
        let request = ReadRequest {
            volume: self.volume,
            incarnation: self.incarnation,
            op: Some(op),
            knows_inline: true,
            ..Default::default()
        };
        let judge = |answer: &ReadResponse| (answer.code(), answer.leader.clone(), answer.detail.clone());
        self.call(META_READ, &request, timeout, judge).await
    }

    async fn change(&mut self, session: u64, op: mutation::Op) -> Result<MutateResponse> {
        self.try_change(session, op, ASK_TIMEOUT, &[]).await
    }

    /// The refusals in `expected` are answers, and not errors.
    async fn try_change(
        &mut self,
        session: u64,
        op: mutation::Op,
        timeout: Duration,
        expected: &[Code],
    ) -> Result<MutateResponse> {
        let (volume, incarnation, mutation) = (self.volume, self.incarnation, Some(Mutation { op: Some(op) }));
        let request = MutateRequest { volume, incarnation, session, sequence: 1, mutation, ..Default::default() };
        let judge = |answer: &MutateResponse| {
            let code = if expected.contains(&answer.code()) { Code::Ok } else { answer.code() };
            (code, answer.leader.clone(), answer.detail.clone())
        };
        self.call(META_MUTATE, &request, timeout, judge).await
    }

    /// Asks one replica after another until the leader has answered. `judge` reads code, leader and detail of an answer.
    async fn call<Q: Message, A: Message + Default>(
        &mut self,
        method: u16,
        request: &Q,
        timeout: Duration,
        judge: impl Fn(&A) -> (Code, String, String),
    ) -> Result<A> {
        let until = Instant::now() + LEADER_TIMEOUT;
        while Instant::now() < until {
            let Some(to) = self.replicas.front().copied() else { break };
            let asked = self.client.unary::<_, A>(to, method, request, timeout).await;
            match asked.map(|answer| (judge(&answer), answer)) {
                // The last piece of an import finds the table there when it is repeated.
                Ok(((Code::Ok | Code::Exists, ..), answer)) => return Ok(answer),
                Ok(((Code::NotFound | Code::Stale, ..), _)) => bail!("the file is gone"),
                Ok(((Code::NotLeader | Code::Unavailable | Code::NoSuchVolume | Code::TableStopped, leader, _), _)) => {
                    self.turn_to(leader.parse().ok());
                }
                Ok(((code, _, detail), _)) => bail!("the volume's table refuses: {code:?} {detail}"),
                Err(_) => self.turn_to(None),
            }
            tokio::time::sleep(PAUSE).await;
        }
        bail!("no metanode leads the volume's table; 'holdfast status' says more")
    }

    /// To the leader that was named, or to the next replica.
    fn turn_to(&mut self, leader: Option<SocketAddr>) {
        match leader.and_then(|leader| self.replicas.iter().position(|replica| *replica == leader)) {
            Some(at) => self.replicas.rotate_left(at),
            None => self.replicas.rotate_left(1),
        }
    }

    pub(crate) async fn attributes(&mut self, inode: u64) -> Result<Attr> {
        self.ask(Op::GetAttr(GetAttr { inode })).await?.attr.context("the answer has no attributes")
    }

    /// Extents of a file, ascending, and the chunks that they name, by id.
    pub(crate) async fn map(&mut self, attr: &Attr) -> Result<(Vec<Extent>, BTreeMap<u64, ChunkRecord>)> {
        let (mut extents, mut chunks, mut offset) = (Vec::<Extent>::new(), BTreeMap::new(), 0);
        while offset < attr.size_bytes {
            let length_bytes = attr.size_bytes - offset;
            let op = ReadMap { inode: attr.inode, offset, length_bytes, max_extents: EXTENTS_MAX };
            let map = self.ask(Op::ReadMap(op)).await?.map.context("the answer has no map")?;
            // One that reaches over the end of a page comes with both.
            let last = extents.last().map(|extent| extent.file_offset);
            extents.extend(map.extents.into_iter().filter(|extent| last.is_none_or(|last| extent.file_offset > last)));
            chunks.extend(map.chunks.into_iter().map(|chunk| (chunk.chunk, chunk)));
            if map.covered_bytes == 0 {
                break;
            }
            offset += map.covered_bytes;
        }
        Ok((extents, chunks))
    }

    /// Live chunks behind one, ascending, whether others follow, and how many there are in all.
    pub(crate) async fn chunks(&mut self, after_chunk: u64, max_count: u32) -> Result<(Vec<ChunkRecord>, bool, u64)> {
        let answer = self.ask(Op::ListChunks(ListChunks { after_chunk, max_count })).await?;
        Ok((answer.chunks, answer.more_chunks, answer.chunks_count))
    }

    /// First contradiction between the table's records; empty if there is none.
    pub(crate) async fn check(&mut self) -> Result<String> {
        Ok(self.ask_within(Op::CheckTable(CheckTable {}), READ_ALL_TIMEOUT).await?.detail)
    }

    /// Files that have bytes in these chunks.
    pub(crate) async fn files(&mut self, chunks: Vec<u64>) -> Result<Vec<ChunkFile>> {
        let mut files: Vec<ChunkFile> = Vec::new();
        loop {
            let (after_chunk, after_inode) = files.last().map_or((0, 0), |last| (last.chunk, last.inode));
            let op = Op::FindFiles(FindFiles { chunks: chunks.clone(), after_chunk, after_inode });
            let mut page = self.ask_within(op, READ_ALL_TIMEOUT).await?.files;
            // Former builds know no pages, and say the same again.
            page.retain(|file| (file.chunk, file.inode) > (after_chunk, after_inode));
            if page.is_empty() {
                return Ok(files);
            }
            files.append(&mut page);
        }
    }

    /// Has a snapshot made. Gives the request for its first piece, and its length.
    pub(crate) async fn begin_export(&mut self, any_replica: bool) -> Result<(ExportRequest, u64)> {
        let request =
            ExportRequest { volume: self.volume, incarnation: self.incarnation, any_replica, transfer: 0, offset: 0 };
        let judge = |answer: &ExportResponse| (answer.code(), answer.leader.clone(), answer.detail.clone());
        let made = self.call(META_EXPORT, &request, READ_ALL_TIMEOUT, judge).await?;
        Ok((ExportRequest { transfer: made.transfer, ..request }, made.snapshot_bytes))
    }

    /// A piece of it, from the metanode that made it.
    pub(crate) async fn exported_piece(&self, request: &ExportRequest) -> Result<Bytes> {
        let from = *self.replicas.front().context("the volume has no metanode")?;
        let answer = self.client.call(from, META_EXPORT, request, Vec::new(), LEADER_TIMEOUT).await;
        let piece = answer.ok().map(|answer| answer.body).filter(|piece| !piece.is_empty());
        piece.with_context(|| format!("the metanode at {from} stopped sending; run the command again"))
    }

    pub(crate) async fn import(&mut self, piece: Import) -> Result<()> {
        self.try_change(0, mutation::Op::Import(piece), PIECE_TIMEOUT, &[]).await.map(drop)
    }

    /// Answers the table's verdict. A metanode that does not know holds says `INVALID`.
    pub(crate) async fn change_hold(&mut self, hold: u64, change: Change) -> Result<Code> {
        let op = mutation::Op::ChangeHold(ChangeHold { hold, change: Some(change) });
        let refusals = [Code::Invalid, Code::NotSupported, Code::NotFound, Code::TooBig];
        Ok(self.try_change(0, op, ASK_TIMEOUT, &refusals).await?.code())
    }

    /// Export holds, and the space that they take.
    pub(crate) async fn holds(&mut self) -> Result<HoldList> {
        let answer = self.ask_within(Op::ListHolds(ListHolds {}), READ_ALL_TIMEOUT).await;
        Ok(answer.context("cannot list the export holds (they require upgraded metanodes)")?.holds.unwrap_or_default())
    }

    /// Mounted clients.
    pub(crate) async fn sessions(&mut self) -> Result<Vec<SessionInfo>> {
        Ok(self.ask(Op::ListSessions(ListSessions {})).await?.sessions)
    }

    /// File locks of all clients, by inode.
    pub(crate) async fn locks(&mut self) -> Result<Vec<Lock>> {
        let mut all: Vec<Lock> = Vec::new();
        loop {
            let page = self
                .ask(Op::ListLocks(ListLocks { after_inode: all.last().map_or(0, |lock| lock.inode) }))
                .await?
                .locks;
            if page.is_empty() {
                return Ok(all);
            }
            all.extend(page);
        }
    }

    /// Ends a client's session, as a later mount at its place would: who opens one under its key fences it.
    pub(crate) async fn evict(&mut self, client_key: Bytes) -> Result<()> {
        let open = OpenSession { client_key, description: "evicted".to_owned(), fences_below: None };
        let session = self.change(0, mutation::Op::OpenSession(open)).await?.session;
        // Else it ends by itself.
        let _ = self.change(session, mutation::Op::CloseSession(CloseSession {})).await;
        Ok(())
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    /// All block groups, by id. Only those that changed since the last call are asked for.
    pub(crate) async fn groups(&mut self) -> Result<&BTreeMap<u64, BlockGroup>> {
        loop {
            let (since, after_group) = self.cursor;
            let answer = self.ask(Op::GetGroups(GetGroups { since: Some(since), after_group })).await?;
            self.groups.extend(answer.groups.into_iter().map(|group| (group.group, group)));
            self.cursor = (answer.next_since, answer.next_after_group);
            if !answer.more_groups {
                return Ok(&self.groups);
            }
        }
    }
}
