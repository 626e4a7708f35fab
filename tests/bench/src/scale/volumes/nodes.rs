//! The heartbeats of nodes whose tables all sleep. Like real metanodes, they report each table once to each leader.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use anyhow::Result;
use holdfast_common::limits::{FEATURE_LEVEL, HEARTBEAT_TABLES_MAX};
use holdfast_control::Volmgrs;
use holdfast_proto::control::nodes_client::NodesClient;
use holdfast_proto::control::{HeartbeatRequest, TableDigest, TableReport};
use holdfast_proto::duty::Report;
use tokio::runtime::Runtime;

use super::generated::ids;
use crate::scale::volmgr::Site;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(250);

struct Node {
    beat: HeartbeatRequest,
    volumes: Range<u64>,
    /// The terms of the last leader that has answered, and of the last with which all tables were exchanged.
    answered: AtomicU64,
    reported: AtomicU64,
}

pub(super) struct Nodes(Vec<Arc<Node>>);

impl Nodes {
    /// They run as long as the runtime.
    pub(super) fn start(runtime: &Runtime, site: &Site, volmgrs: &Volmgrs, count: u64) -> Self {
        let start = |beat: &HeartbeatRequest| {
            let volumes = ids(if beat.disks.is_empty() { count } else { 0 });
            let node = Arc::new(Node { beat: beat.clone(), volumes, answered: 0.into(), reported: 0.into() });
            let (running, volmgrs) = (Arc::clone(&node), volmgrs.clone());
            runtime.spawn(async move {
                while Box::pin(running.run(&volmgrs)).await.is_err() {
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
            });
            node
        };
        Self(site.metanodes.iter().chain(&site.datanodes).map(start).collect())
    }

    pub(super) fn answered_term(&self) -> u64 {
        self.0.iter().map(|node| node.answered.load(Relaxed)).max().unwrap_or(0)
    }

    pub(super) fn reported_term(&self) -> u64 {
        self.0.iter().map(|node| node.reported.load(Relaxed)).min().unwrap_or(0)
    }
}

impl Node {
    async fn run(&self, volmgrs: &Volmgrs) -> Result<()> {
        let mut client = NodesClient::new(volmgrs.connect(REQUEST_TIMEOUT).await?);
        let (mut heard, mut unreported) = (0, Range::default());
        loop {
            let tables: Vec<_> = unreported.by_ref().take(HEARTBEAT_TABLES_MAX).map(|id| self.report(id)).collect();
            let wait_ms = if tables.is_empty() { 500 } else { 0 };
            let request = HeartbeatRequest { tables, heard, wait_ms, ..self.beat.clone() };
            let response = client.heartbeat(request).await?.into_inner();
            heard = response.number;
            self.answered.store(heard >> 32, Relaxed);
            if !response.follows {
                unreported = self.volumes.clone();
            } else if response.tables.is_empty() && unreported.is_empty() {
                self.reported.store(heard >> 32, Relaxed);
            }
        }
    }

    fn report(&self, volume: u64) -> TableReport {
        let leader = volume % 3 == self.beat.node % 3;
        let duty = |name: &str| Report {
            duty: name.into(),
            title: name.into(),
            success_age_ms: Some(volume),
            ..Default::default()
        };
        TableReport {
            volume,
            incarnation: 1,
            leader,
            term: 1,
            applied: 100,
            used_bytes: volume << 10,
            inodes_count: 10,
            groups_count: 16,
            ready: true,
            feature_level: FEATURE_LEVEL,
            asleep: true,
            replica: self.beat.node,
            digests: vec![TableDigest { index: 100, digest: volume }],
            clients: leader.then(Default::default),
            duties: if leader {
                ["volume_settings", "group_allocation", "collection"].map(duty).into()
            } else {
                Vec::new()
            },
            ..Default::default()
        }
    }
}
