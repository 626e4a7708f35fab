//! Sessions that speak the protocol directly. The client library would answer most lookups from its cache.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use futures::future::try_join_all;
use holdfast_proto::lease::{Attach, Watch};
use holdfast_proto::meta::{
    CloseSession, Code, CreateNode, KeepAlive, Kind, Lookup, MutateRequest, MutateResponse, Mutation, OpenSession,
    ReadRequest, ReadResponse, mutation, read_request,
};
use holdfast_proto::method::{META_MUTATE, META_READ};
use holdfast_transport::{Client, ClientLimits, Identity};

use crate::systems::holdfast::Holdfast;

const TIMEOUT: Duration = Duration::from_secs(60);
const KEEP_ALIVE_LOOKUPS: u32 = 1000;

struct Session {
    client: Client,
    leader: SocketAddr,
    volume: u64,
    incarnation: u64,
    id: u64,
    sequence: u64,
}

/// Sessions that take leases, and a directory of files that none of them has looked up.
pub(super) struct Sessions {
    all: Vec<Session>,
    directory: u64,
    files_count: u32,
}

impl Sessions {
    pub(super) async fn prepare(holdfast: &Holdfast, leader: u64, count: u32, files_count: u32) -> Result<Self> {
        let (status, volume) = (holdfast.ask(&["status"])?, holdfast.ask(&["volume", "show", "demo"])?);
        let cluster = status["cluster"].as_str().context("no cluster ID")?.parse()?;
        let unopened = Session {
            client: Client::new(Identity { cluster }, ClientLimits::default()),
            leader: holdfast.address("metanode", leader).context("the leader has no address")?.parse()?,
            volume: volume["id"].as_u64().context("no volume ID")?,
            incarnation: volume["incarnation"].as_u64().context("no incarnation")?,
            id: 0,
            sequence: 0,
        };
        let mut all = Vec::new();
        for number in 0..count {
            let mut session = Session { client: unopened.client.sibling(), ..unopened };
            let open = OpenSession { client_key: format!("{number:016}").into(), ..OpenSession::default() };
            session.id = session.mutate(mutation::Op::OpenSession(open)).await?.session;
            session.sequence = 0;
            all.push(session);
        }
        let directory = all[0].create(1, 0, Kind::Directory).await?;
        let creating = all.iter_mut().zip(0..count).map(|(session, first)| async move {
            for name in (first..files_count).step_by(count as usize) {
                session.create(directory, name, Kind::File).await?;
            }
            anyhow::Ok(())
        });
        try_join_all(creating).await?;
        try_join_all(all.iter().map(Session::attach)).await?;
        Ok(Self { all, directory, files_count })
    }

    /// Each lookup gets a new lease on its file, and renews that on the directory.
    pub(super) async fn look_up_all(&self) -> Result<()> {
        let looking = self.all.iter().map(|session| async move {
            for name in 0..self.files_count {
                if name % KEEP_ALIVE_LOOKUPS == 0 {
                    session.read(read_request::Op::KeepAlive(KeepAlive::default())).await?;
                }
                let lookup = Lookup { parent: self.directory, name: name.to_string().into() };
                let found = session.read(read_request::Op::Lookup(lookup)).await?;
                ensure!(found.grants.is_some_and(|it| it.grants.len() == 2), "a lookup got no leases");
            }
            anyhow::Ok(())
        });
        try_join_all(looking).await.map(drop)
    }

    pub(super) async fn close(mut self) -> Result<()> {
        let closing = self.all.iter_mut().map(|it| it.mutate(mutation::Op::CloseSession(CloseSession::default())));
        try_join_all(closing).await.map(drop)
    }
}

impl Session {
    async fn mutate(&mut self, op: mutation::Op) -> Result<MutateResponse> {
        self.sequence += 1;
        let request = MutateRequest {
            volume: self.volume,
            incarnation: self.incarnation,
            session: self.id,
            sequence: self.sequence,
            acknowledged_below: self.sequence,
            mutation: Some(Mutation { op: Some(op), uid: None }),
            ..MutateRequest::default()
        };
        let until = Instant::now() + TIMEOUT;
        loop {
            let response: MutateResponse = self.client.unary(self.leader, META_MUTATE, &request, TIMEOUT).await?;
            // The leader answers so after it has waited half a second for a recall.
            if response.code() != Code::Unavailable || Instant::now() > until {
                ensure!(response.code() == Code::Ok, "a change was refused: {:?}", response.code());
                return Ok(response);
            }
        }
    }

    async fn read(&self, op: read_request::Op) -> Result<ReadResponse> {
        let Self { volume, incarnation, id: session, .. } = *self;
        let request =
            ReadRequest { volume, incarnation, session, caches: true, op: Some(op), ..ReadRequest::default() };
        let response: ReadResponse = self.client.unary(self.leader, META_READ, &request, TIMEOUT).await?;
        ensure!(response.code() == Code::Ok, "a read was refused: {:?}", response.code());
        Ok(response)
    }

    async fn create(&mut self, parent: u64, name: u32, kind: Kind) -> Result<u64> {
        let create = CreateNode { parent, name: name.to_string().into(), kind: kind.into(), ..CreateNode::default() };
        Ok(self.mutate(mutation::Op::Create(create)).await?.attr.context("no attributes")?.inode)
    }

    async fn attach(&self) -> Result<()> {
        let term = self.read(read_request::Op::KeepAlive(KeepAlive::default())).await?.term;
        let attach = Some(Attach { is_last: true, ..Attach::default() });
        self.read(read_request::Op::Watch(Watch { term, attach, ..Watch::default() }.into())).await.map(drop)
    }
}
