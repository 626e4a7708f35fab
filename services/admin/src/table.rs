//! Requests to a volume's metadata table without a mount. Unlike a mount's, they need no session, may scan the whole table, and
//! fail if no leader is found in time.

mod fence;
mod jobs;
mod replica;

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use holdfast_common::{Backoff, InodeId};
use holdfast_proto::Wire;
use holdfast_proto::control::Volume;
use holdfast_proto::lease::{ListLocks, Lock};
use holdfast_proto::meta::change_hold::Change;
use holdfast_proto::meta::read_request::Op;
use holdfast_proto::meta::{
    Attr, BlockGroup, ChangeHold, ChunkRecord, CloseSession, Code, Extent, GetAttr, GetGroups, GetNodes, GroupSlot,
    Import, Kind, ListChunks, ListSessions, Lookup, MutateRequest, MutateResponse, Mutation, NodeAddress, OpenSession,
    ReadMap, ReadRequest, ReadResponse, Reason, SessionInfo, mutation,
};
use holdfast_proto::method::{META_MUTATE, META_READ};
use holdfast_proto::verdict::{self, Verdict};
use holdfast_proto::volume::query::Subject;
use holdfast_proto::volume::{Query, Quota, Report, Snapshot, Summary};
use holdfast_security::Keyring;
use holdfast_transport::Client;

pub use self::replica::ReplicaState;
use crate::client::{Admin, transport};
use crate::error::{Error, Result};
use crate::volume::is_served;

/// Longest wait for one answer.
const ASK_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest search for a leader: elections take a second or two.
const LEADER_TIMEOUT: Duration = Duration::from_secs(20);
/// Longest wait for one answer to a request that reads the whole table.
const READ_ALL_TIMEOUT: Duration = Duration::from_secs(600);
/// Longest wait for a piece of an import, which the leader may have to replicate over a slow link. Another replica is still tried after it.
const PIECE_TIMEOUT: Duration = Duration::from_secs(15);
/// Longest wait for what a command can do without.
const OPTIONAL_TIMEOUT: Duration = Duration::from_secs(2);
/// Longest wait for mounts to heed a quota. It outlasts the sessions of dead ones.
const QUOTA_TIMEOUT: Duration = Duration::from_secs(60);
/// Extents of one answer.
const EXTENTS_MAX: u32 = 4096;

/// A connection to a volume's metadata table.
pub struct Table {
    pub(crate) client: Client,
    volume: u64,
    incarnation: u64,
    /// Replicas; the first one is asked first.
    replicas: VecDeque<(u64, SocketAddr)>,
    /// Those that have left a request unanswered. The others relay to them.
    unreached: Vec<u64>,
    /// Block groups by id, as far as the cursor (see `GetGroups`).
    groups: BTreeMap<u64, BlockGroup>,
    cursor: (u64, u64),
    /// How long a request is repeated.
    pub(crate) retry_limit: Duration,
}

impl Table {
    /// Connects on first use.
    pub fn of(admin: &Admin, volume: &Volume) -> Result<Self> {
        Self::with_keyring(admin.keyring.clone(), volume)
    }

    fn with_keyring(keyring: Keyring, volume: &Volume) -> Result<Self> {
        Ok(Self::with_client(transport(&volume.cluster, keyring)?, volume))
    }

    /// The table of another volume of the cluster, over the same connections.
    pub fn sibling(&self, volume: &Volume) -> Self {
        Self::with_client(self.client.clone(), volume)
    }

    fn with_client(client: Client, volume: &Volume) -> Self {
        // The leader that the volume manager knows of is asked first.
        let mut replicas = Vec::from_iter(&volume.metanodes);
        replicas.sort_by_key(|replica| replica.node != volume.leader_node);
        let replicas = replicas.iter().filter_map(|it| Some((it.node, it.address.parse().ok()?))).collect();
        let (groups, cursor) = (BTreeMap::new(), (0, 0));
        Self {
            client,
            volume: volume.volume,
            incarnation: volume.incarnation,
            replicas,
            unreached: Vec::new(),
            groups,
            cursor,
            retry_limit: LEADER_TIMEOUT,
        }
    }

    async fn ask(&mut self, op: Op) -> Result<ReadResponse> {
        self.ask_within(op, ASK_TIMEOUT).await
    }

    async fn ask_within(&mut self, op: Op, timeout: Duration) -> Result<ReadResponse> {
        let (volume, incarnation) = (self.volume, self.incarnation);
        let request = |unreached_replicas| ReadRequest {
            volume,
            incarnation,
            op: Some(op.clone()),
            unreached_replicas,
            knows_inline: true,
            knows_sealed: true,
            ..Default::default()
        };
        let judge =
            |answer: &ReadResponse| (answer.code(), answer.leader.clone(), answer.reason(), answer.detail.clone());
        self.call(META_READ, &request, timeout, judge).await
    }

    /// The refusals in `expected` are answers, and not errors.
    async fn change(
        &mut self,
        session: u64,
        op: mutation::Op,
        timeout: Duration,
        expected: &[Code],
    ) -> Result<MutateResponse> {
        let (volume, incarnation, mutation) =
            (self.volume, self.incarnation, Some(Mutation { op: Some(op), uid: None }));
        let request = MutateRequest { volume, incarnation, session, sequence: 1, mutation, ..Default::default() };
        let request = |unreached_replicas| MutateRequest { unreached_replicas, ..request.clone() };
        let judge = |answer: &MutateResponse| {
            let code = if expected.contains(&answer.code()) { Code::Ok } else { answer.code() };
            (code, answer.leader.clone(), answer.reason(), answer.detail.clone())
        };
        self.call(META_MUTATE, &request, timeout, judge).await
    }

    /// Asks one replica after another until the leader has answered. `request` is given the unreached replicas. `judge` reads
    /// code, leader, reason and detail of an answer.
    async fn call<Q: Wire, A: Wire>(
        &mut self,
        method: u16,
        request: &(impl Fn(Vec<u64>) -> Q + Sync),
        timeout: Duration,
        judge: impl Fn(&A) -> (Code, String, Reason, String),
    ) -> Result<A> {
        for pause in Backoff::PROMPT.within(self.retry_limit) {
            let Some((node, to)) = self.replicas.front().copied() else { break };
            self.unreached.retain(|other| *other != node);
            let request = request(self.unreached.clone());
            match self.client.unary::<_, A>(to, method, &request, timeout).await.map(|it| (judge(&it), it)) {
                Ok(((code, leader, reason, detail), answer)) => match (verdict::judge(code, &leader), code) {
                    (Verdict::Follow(leader), _) => self.turn_to(Some(leader)),
                    (Verdict::Another | Verdict::Again, _) => self.turn_to(leader.parse().ok()),
                    // The last piece of an import finds the table there when it is repeated.
                    (_, Code::Ok | Code::Exists) => return Ok(answer),
                    (_, Code::NotFound | Code::Stale) => return Err(Error::NoSuchFile),
                    _ if reason.or_text(&detail) == Reason::Denied => return Err(Error::Denied(detail)),
                    _ => return Err(Error::Table(code, detail)),
                },
                Err(error) if error.denial().is_some() => return Err(Error::Denied(error.to_string())),
                Err(error) if error.is_too_large() => return Err(Error::Table(Code::TooBig, error.to_string())),
                Err(_) => {
                    self.unreached.push(node);
                    self.turn_to(None);
                }
            }
            tokio::time::sleep(pause).await;
        }
        Err(Error::NoLeader)
    }

    /// To the leader that was named, or to the next replica.
    fn turn_to(&mut self, leader: Option<SocketAddr>) {
        let is_named = |(node, address): &(u64, SocketAddr)| Some(*address) == leader && !self.unreached.contains(node);
        match self.replicas.iter().position(is_named) {
            Some(at) => self.replicas.rotate_left(at),
            None => self.replicas.rotate_left(1),
        }
    }

    /// The policy and counts of a volume, if its leader answers promptly. A credential that would be denied does not ask.
    pub async fn try_summary(admin: &Admin, volume: &Volume) -> Option<Summary> {
        let mut table = Self::of(admin, volume).ok().filter(|_| admin.may_administer() && is_served(volume))?;
        let query = Op::Query(Query { subject: Some(Subject::Summary(true)), ..Query::default() });
        tokio::time::timeout(OPTIONAL_TIMEOUT, table.ask(query)).await.ok()?.ok()?.report?.summary
    }

    /// Waits until the volume's quota applies to all mounts. Returns at once if the table has no leader.
    pub(crate) async fn await_quota(admin: &Admin, volume: &Volume) -> Result<()> {
        if !is_served(volume) {
            return Ok(());
        }
        let mut table = Self::with_keyring(admin.keyring_for(volume).await?, volume)?;
        for pause in Backoff::PROMPT.within(QUOTA_TIMEOUT) {
            let quota = table.summary().await?.volume_quota;
            // Another command may have changed it again.
            let wanted_bytes = admin.volume(&volume.name).await?.quota_bytes;
            if quota.is_none_or(|it| it.limit_bytes == wanted_bytes && !it.is_pending) {
                return Ok(());
            }
            tokio::time::sleep(pause).await;
        }
        Err(Error::QuotaPending)
    }

    /// The volume's policy and counts.
    pub async fn summary(&mut self) -> Result<Summary> {
        Ok(self.reports(Subject::Summary(true)).await?.into_iter().find_map(|page| page.summary).unwrap_or_default())
    }

    /// All snapshots, except those that are being deleted.
    pub async fn snapshots(&mut self) -> Result<Vec<Snapshot>> {
        let pages = self.reports(Subject::Snapshots(true)).await?;
        Ok(pages.into_iter().flat_map(|page| page.snapshots).filter(|it| !it.is_deleted).collect())
    }

    /// All directory, user and group quotas.
    pub async fn quotas(&mut self) -> Result<Vec<Quota>> {
        Ok(self.reports(Subject::Quotas(true)).await?.into_iter().flat_map(|page| page.quotas).collect())
    }

    /// The path of a directory from the volume's root, without a leading slash; `None` if it was removed.
    pub async fn path_of(&mut self, directory: u64) -> Result<Option<Bytes>> {
        match self.reports(Subject::Paths(directory)).await {
            Err(Error::NoSuchFile) => Ok(None),
            pages => Ok(pages?.into_iter().flat_map(|page| page.paths).next()),
        }
    }

    async fn reports(&mut self, subject: Subject) -> Result<Vec<Report>> {
        let (mut pages, mut next) = (Vec::new(), Some(Bytes::new()));
        while let Some(cursor) = next {
            let response = self.ask(Op::Query(Query { cursor, subject: Some(subject), ..Query::default() })).await?;
            next = pages.push_mut(*response.report.ok_or(Error::BadResponse("report"))?).next.take();
        }
        Ok(pages)
    }

    /// The attributes of an inode.
    pub async fn attributes(&mut self, inode: u64) -> Result<Attr> {
        self.ask(Op::GetAttr(GetAttr { inode, is_stat: false })).await?.attr.ok_or(Error::BadResponse("attributes"))
    }

    /// The last recorded use of a regular file. A metanode of 0.3.0 does not tell it.
    pub async fn last_use_ns(&mut self, inode: u64) -> Result<Option<i64>> {
        Ok(self.ask(Op::GetAttr(GetAttr { inode, is_stat: true })).await?.used_ns)
    }

    /// The directory that these names lead to from the volume's root. Symbolic links are not followed.
    pub(crate) async fn directory(&mut self, names: &[&str]) -> Result<Attr> {
        let mut directory = self.attributes(InodeId::ROOT.0).await?;
        for name in names {
            directory = match self
                .ask(Op::Lookup(Lookup { parent: directory.inode, name: name.to_string().into() }))
                .await
            {
                Ok(ReadResponse { attr: Some(found), .. }) if found.kind() == Kind::Directory && *name != ".." => found,
                Ok(_) | Err(Error::NoSuchFile) => return Err(Error::NoSuchDirectory(format!("/{}", names.join("/")))),
                Err(error) => return Err(error),
            };
        }
        Ok(directory)
    }

    /// Extents of a file, ascending, and the chunks that they name, by id.
    pub async fn map(&mut self, attr: &Attr) -> Result<(Vec<Extent>, BTreeMap<u64, ChunkRecord>)> {
        let (mut extents, mut chunks, mut offset) = (Vec::<Extent>::new(), BTreeMap::new(), 0);
        while offset < attr.size_bytes {
            let length_bytes = attr.size_bytes - offset;
            let op = ReadMap { inode: attr.inode, offset, length_bytes, max_extents: EXTENTS_MAX, fills_pages: false };
            let map = self.ask(Op::ReadMap(op)).await?.map.ok_or(Error::BadResponse("extent map"))?;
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
        let answer = self.ask_within(Op::ListChunks(ListChunks { after_chunk, max_count }), READ_ALL_TIMEOUT).await?;
        Ok((answer.chunks, answer.more_chunks, answer.chunks_count))
    }

    pub(crate) async fn import(&mut self, piece: Import) -> Result<()> {
        self.change(0, mutation::Op::Import(piece), PIECE_TIMEOUT, &[]).await.map(drop)
    }

    /// Answers the table's verdict. A metanode that does not know holds says `INVALID`.
    pub(crate) async fn change_hold(&mut self, hold: u64, change: Change) -> Result<Code> {
        let op = mutation::Op::ChangeHold(ChangeHold { hold, change: Some(change) });
        let refusals = [Code::Invalid, Code::NotSupported, Code::NotFound, Code::TooBig];
        Ok(self.change(0, op, ASK_TIMEOUT, &refusals).await?.code())
    }

    /// Releases an export hold. It may have expired meanwhile, or the request may have been repeated.
    pub async fn release_hold(&mut self, hold: u64) -> Result<()> {
        match self.change_hold(hold, Change::Release(true)).await? {
            Code::Ok | Code::NotFound => Ok(()),
            code => Err(Error::Table(code, format!("(releasing hold {hold:016x})"))),
        }
    }

    /// All metanodes and datanodes, as a mount sees them.
    pub(crate) async fn nodes(&mut self) -> Result<Vec<NodeAddress>> {
        let mut all: Vec<NodeAddress> = Vec::new();
        loop {
            let page = self.ask(Op::GetNodes(GetNodes { after_node: all.last().map_or(0, |it| it.node) })).await?;
            all.extend(page.nodes);
            if !page.more_nodes {
                return Ok(all);
            }
        }
    }

    /// Mounted clients.
    pub async fn sessions(&mut self) -> Result<Vec<SessionInfo>> {
        Ok(self.ask(Op::ListSessions(ListSessions::default())).await?.sessions)
    }

    /// The clients' loads of the last second. They begin to count with the first call, and stop soon after the last.
    pub async fn loads(&mut self) -> Result<Vec<holdfast_proto::activity::Load>> {
        Ok(self.ask(Op::ListLoads(Default::default())).await?.loads)
    }

    /// File locks of all clients, by inode.
    pub async fn locks(&mut self) -> Result<Vec<Lock>> {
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

    /// Evicts a client as a remount would: opening a session under its key fences the old one.
    pub async fn evict(&mut self, client_key: Bytes) -> Result<()> {
        let open = OpenSession { client_key, description: "evicted".to_owned(), ..OpenSession::default() };
        let session = self.change(0, mutation::Op::OpenSession(open), ASK_TIMEOUT, &[]).await?.session;
        // If this fails, the session expires.
        let _ = self.change(session, mutation::Op::CloseSession(CloseSession::default()), ASK_TIMEOUT, &[]).await;
        Ok(())
    }

    /// All block groups, by id. Only those that changed since the last call are asked for.
    pub async fn groups(&mut self) -> Result<&BTreeMap<u64, BlockGroup>> {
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

/// The slots that hold a chunk's shards, in shard order. An unknown slot has disk 0.
pub fn slots_of(groups: &BTreeMap<u64, BlockGroup>, chunk: &ChunkRecord) -> Vec<GroupSlot> {
    let slots = groups.get(&chunk.group).map(|group| &group.slots[..]).unwrap_or_default();
    chunk.slots.iter().map(|slot| slots.get(usize::from(*slot)).copied().unwrap_or_default()).collect()
}
