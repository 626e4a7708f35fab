//! The audit view: the cluster's log, merged with this console's own records. The cluster knows only the console's credential, not its users.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use holdfast_admin::Admin;
use holdfast_proto::security::{AuditRecord, Mode};
use parking_lot::Mutex;
use serde_json::Value;

use crate::error::{Error, Result, within};
use crate::listing::{Listing, Query};
use crate::monitor::{Observation, QUERY_TIMEOUT, now_ms};

/// That of cluster events, which are logged by default.
const LOG_TARGET: &str = "holdfast::event::console";
/// Records kept of permitted requests, and likewise of denials, which thus cannot displace the others.
const RECORDS_MAX: usize = 1024;
/// Further denials within a minute are not recorded.
const DENIALS_PER_MINUTE_MAX: usize = 64;
/// All browsers share one copy of the cluster's log for this long.
const COPY_LIFETIME: Duration = Duration::from_secs(5);
const OPEN_NOTE: &str = "An open cluster keeps no audit log, so only the records of this console are shown. See 'holdfast security --help'.";

pub(crate) struct Actor {
    pub(crate) name: String,
    pub(crate) peer: SocketAddr,
}

impl Actor {
    pub(crate) fn log(&self, action: &str, result: &str) {
        tracing::info!(target: LOG_TARGET, user = ?self.name, from = %self.peer, ?action, result);
    }
}

struct Record {
    time_ms: i64,
    actor: String,
    address: String,
    action: String,
    result: &'static str,
    source: &'static str,
}

impl From<AuditRecord> for Record {
    fn from(AuditRecord { time_ns, actor, address, action, denied, .. }: AuditRecord) -> Self {
        let result = if denied { "denied" } else { "done" };
        Self { time_ms: time_ns / 1_000_000, actor, address, action, result, source: "cluster" }
    }
}

#[derive(Default)]
struct ClusterLog {
    records: Vec<Record>,
    fetched: Option<Instant>,
    note: Option<String>,
}

#[derive(Default)]
pub(crate) struct Audit {
    permitted: Mutex<VecDeque<Record>>,
    denied: Mutex<VecDeque<Record>>,
    cluster: tokio::sync::Mutex<ClusterLog>,
}

impl Audit {
    pub(crate) fn record(&self, actor: &Actor, action: &str) {
        push(&mut self.permitted.lock(), actor, action, "done");
    }

    pub(crate) fn fail(&self, actor: &Actor, action: &str, error: &Error) {
        let result = if error.is_inconclusive() { "unconfirmed" } else { "failed" };
        push(&mut self.permitted.lock(), actor, &format!("{action}: {error}"), result);
    }

    pub(crate) fn deny(&self, actor: &Actor, action: &str) {
        let mut denied = self.denied.lock();
        if denied.get(DENIALS_PER_MINUTE_MAX - 1).is_none_or(|it| now_ms().abs_diff(it.time_ms) >= 60_000) {
            push(&mut denied, actor, action, "denied");
        }
    }

    pub(crate) async fn page(&self, admin: &Admin, seen: &Observation, query: &Query) -> Result<Value> {
        let mut log = self.cluster.lock().await;
        if seen.security_mode() == Mode::Open {
            log.note = Some(OPEN_NOTE.to_owned());
        } else if log.fetched.is_none_or(|at| at.elapsed() >= COPY_LIFETIME) {
            match within(QUERY_TIMEOUT, admin.audit()).await {
                Ok(records) => (log.records, log.note) = (records.into_iter().map(Record::from).collect(), None),
                Err(error) => log.note = Some(format!("Cannot read the cluster's audit log: {error}")),
            }
            log.fetched = Some(Instant::now());
        }
        let (permitted, denied) = (self.permitted.lock(), self.denied.lock());
        let mut page = Listing::of(permitted.iter().chain(&*denied).chain(&log.records))
            .field("time_ms", |it| it.time_ms)
            .searched("actor", |it| &*it.actor)
            .searched("address", |it| &*it.address)
            .searched("action", |it| &*it.action)
            .searched("result", |it| it.result)
            .searched("source", |it| it.source)
            .page(query)?;
        page["note"] = log.note.clone().into();
        Ok(page)
    }
}

fn push(records: &mut VecDeque<Record>, actor: &Actor, action: &str, result: &'static str) {
    actor.log(action, result);
    let (actor, address, action) = (actor.name.clone(), actor.peer.to_string(), action.to_owned());
    records.truncate(RECORDS_MAX - 1);
    records.push_front(Record { time_ms: now_ms(), actor, address, action, result, source: "console" });
}
