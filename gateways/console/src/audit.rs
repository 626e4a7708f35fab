//! The audit view: the cluster's log, merged with this console's own records. The cluster knows only the console's credential, not its users.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use holdfast_admin::Admin;
use holdfast_proto::security::{AuditRecord, Mode};
use holdfast_security::now_ms;
use parking_lot::Mutex;
use serde_json::Value;

use crate::error::{Error, Result, within};
use crate::listing::{Listing, Query};
use crate::monitor::{Observation, QUERY_TIMEOUT};
use crate::users::{Change, User, Users};

/// That of cluster events, which are logged by default.
const LOG_TARGET: &str = "holdfast::event::console";
/// Records kept of each kind, so that denials and requests for objects displace no others.
const RECORDS_MAX: usize = 1024;
/// Further denials within a minute are not recorded.
const DENIALS_PER_MINUTE_MAX: usize = 64;
/// All browsers share one copy of the cluster's log for this long.
const COPY_LIFETIME: Duration = Duration::from_secs(5);
const USERS_INTERVAL: Duration = Duration::from_secs(1);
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

impl From<Change> for Record {
    fn from(change: Change) -> Self {
        let (action, Change { time_ms, actor, .. }) = (change.action(), change);
        Self { time_ms, actor, address: String::new(), action, result: "done", source: "command" }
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
    objects: Mutex<VecDeque<Record>>,
    /// The journal of the users.
    commands: Mutex<Vec<Record>>,
    cluster: tokio::sync::Mutex<ClusterLog>,
}

impl Audit {
    pub(crate) fn record(&self, actor: &Actor, action: &str) {
        push(&mut self.permitted.lock(), actor, action, "done");
    }

    pub(crate) fn record_object(&self, actor: &Actor, action: &str, result: &'static str) {
        push(&mut self.objects.lock(), actor, action, result);
    }

    /// Follows the users. Their files can also be copied or mounted, which the journal does not show.
    pub(crate) async fn follow(&self, users: &Users) {
        let mut known = None;
        loop {
            let users = users.clone();
            // A command writes the journal last.
            if let Ok((listed, journal)) = tokio::task::spawn_blocking(move || (users.list(), users.journal())).await {
                self.note_users(&mut known, listed.ok(), journal);
            }
            tokio::time::sleep(USERS_INTERVAL).await;
        }
    }

    fn note_users(&self, known: &mut Option<Vec<User>>, listed: Option<Vec<User>>, journal: Vec<Change>) {
        if let Some((now, before)) = listed.as_ref().zip(known.as_ref()) {
            let removed = before.iter().filter(|it| !now.contains(it)).map(|it| (it, false));
            for (user, is_added) in removed.chain(now.iter().filter(|it| !before.contains(it)).map(|it| (it, true))) {
                let last = journal.iter().rfind(|it| it.name == user.name && it.is_added == is_added);
                let command = last.filter(|it| it.created_s == user.created_s);
                let change = command.cloned().unwrap_or_else(|| Change::new(user, is_added, "(file of the user)"));
                tracing::info!(target: LOG_TARGET, user = ?change.actor, action = ?change.action(), result = "done");
                if command.is_none() {
                    keep(&mut self.permitted.lock(), Record { source: "console", ..Record::from(change) });
                }
            }
        }
        *known = listed.or(known.take());
        *self.commands.lock() = journal.into_iter().rev().take(RECORDS_MAX).map(Record::from).collect();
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
        let (objects, commands) = (self.objects.lock(), self.commands.lock());
        let own = permitted.iter().chain(&*denied).chain(&*objects).chain(&*commands);
        let mut page = Listing::of(own.chain(&log.records))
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
    keep(records, Record { time_ms: now_ms(), actor, address, action, result, source: "console" });
}

fn keep(records: &mut VecDeque<Record>, record: Record) {
    records.truncate(RECORDS_MAX - 1);
    records.push_front(record);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::users::Role;

    #[test]
    fn each_change_of_a_user_is_recorded_once_with_or_without_a_command() {
        let root = tempfile::tempdir().unwrap();
        let (users, audit, mut known) = (Users(root.path().to_owned()), Audit::default(), None);
        let mut look = || audit.note_users(&mut known, users.list().ok(), users.journal());
        look();
        users.add("brief", Role::Admin, "ann").unwrap();
        users.remove("brief", "bob").unwrap();
        users.add("wall", Role::Viewer, "ann").unwrap();
        std::fs::copy(users.0.join("wall.json"), users.0.join("copy.json")).unwrap();
        look();
        std::fs::remove_file(users.0.join("wall.json")).unwrap();
        look();
        let (commands, permitted) = (audit.commands.lock(), audit.permitted.lock());
        let all = commands.iter().rev().chain(permitted.iter().rev()).map(|it| format!("{}: {}", it.actor, it.action));
        let expected = [
            "ann: add admin 'brief'",
            "bob: remove admin 'brief'",
            "ann: add viewer 'wall'",
            "(file of the user): add viewer 'copy'",
            "(file of the user): remove viewer 'wall'",
        ];
        assert_eq!(all.collect::<Vec<_>>(), expected);
    }
}
