//! The clients of all volumes, and their loads. Only each volume's table knows them, so the tables are asked in turns, and only while someone looks.
//! A sleeping table has no sessions, and is never asked.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::StreamExt as _;
use holdfast_admin::text::counted;
use holdfast_admin::top::{Origin, grouped, rows_of};
use holdfast_admin::volume::is_served;
use holdfast_admin::{Admin, Table};
use holdfast_proto::activity::Load;
use holdfast_proto::control::{Volume, VolumeState};
use holdfast_proto::meta::SessionInfo;
use parking_lot::Mutex;
use serde_json::Value;

use crate::error::{Result, within};
use crate::listing::{Listing, Query};
use crate::monitor::{Monitor, Observation};

/// Tables asked after each observation.
pub(crate) const ROUND_TABLES_MAX: usize = 1024;
const CONCURRENT_MAX: usize = 32;
const TABLE_TIMEOUT: Duration = Duration::from_secs(2);
/// A table that was woken just after it fell asleep needs these rounds to sleep again, and to be reported so.
const UNUSED_REST_ROUNDS: u64 = 5;
/// Rounds that follow a request. Then all answers are dropped.
const INTEREST_ROUNDS: u64 = 15;

struct Answer {
    round: u64,
    /// `None` if the table did not respond.
    sessions: Option<Vec<SessionInfo>>,
    loads: Vec<Load>,
}

#[derive(Default)]
struct State {
    round: u64,
    /// The last round in which a volume is of interest; `None` stands for all volumes.
    interests: BTreeMap<Option<u64>, u64>,
    answers: BTreeMap<u64, Answer>,
}

#[derive(Default)]
pub(crate) struct Clients(Mutex<State>);

impl Clients {
    /// A round directly follows an observation, when it is best known which tables sleep.
    pub(crate) async fn follow(&self, admin: &Admin, monitor: &Monitor) {
        let mut observations = monitor.subscribe();
        while observations.changed().await.is_ok() {
            let seen = monitor.latest();
            let due = self.next_round(&seen);
            let Some(Ok(first)) = due.first().map(|volume| Table::of(admin, volume)) else { continue };
            let asking: Vec<_> = due.into_iter().map(|volume| self.ask(&first, volume)).collect();
            futures::stream::iter(asking).buffer_unordered(CONCURRENT_MAX).count().await;
            observations.mark_unchanged();
        }
    }

    async fn ask(&self, first: &Table, volume: &Volume) {
        let mut table = first.sibling(volume);
        let sessions = within(TABLE_TIMEOUT, table.sessions()).await.ok();
        let loads = match sessions.as_deref() {
            Some([_, ..]) => within(TABLE_TIMEOUT, table.loads()).await.unwrap_or_default(),
            Some([]) | None => Vec::new(),
        };
        self.note(volume, sessions, loads);
    }

    /// The tables to ask: first those of open volume pages, then those with the oldest answers.
    pub(crate) fn next_round<'a>(&self, seen: &'a Observation) -> Vec<&'a Volume> {
        let State { round, interests, answers } = &mut *self.0.lock();
        *round += 1;
        interests.retain(|_, last| *last >= *round);
        let is_open = |volume: &Volume| interests.contains_key(&Some(volume.volume));
        let mut due: Vec<_> =
            awake(seen).filter(|it| is_served(it) && (interests.contains_key(&None) || is_open(it))).collect();
        let ids: BTreeSet<u64> = due.iter().map(|it| it.volume).collect();
        answers.retain(|id, _| ids.contains(id));
        let rests =
            |it: &Answer| it.sessions.as_ref().is_some_and(Vec::is_empty) && *round < it.round + UNUSED_REST_ROUNDS;
        due.retain(|it| !answers.get(&it.volume).is_some_and(rests));
        due.sort_by_cached_key(|it| (!is_open(it), answers.get(&it.volume).map(|answer| answer.round)));
        due.truncate(ROUND_TABLES_MAX);
        due
    }

    pub(crate) fn note(&self, volume: &Volume, sessions: Option<Vec<SessionInfo>>, loads: Vec<Load>) {
        let State { round, answers, .. } = &mut *self.0.lock();
        answers.insert(volume.volume, Answer { round: *round, sessions, loads });
    }

    pub(crate) fn page(&self, seen: &Observation, query: &Query) -> Result<Value> {
        let only = query.volume.as_ref().map(|name| seen.volume(name)).transpose()?;
        let State { round, interests, answers } = &mut *self.0.lock();
        interests.insert(only.map(|it| it.volume), *round + INTEREST_ROUNDS);
        let (mut rows, mut missing_count) = (Vec::new(), 0);
        for volume in awake(seen).filter(|it| query.covers_volume(&it.name)) {
            match answers.get(&volume.volume).and_then(|it| it.sessions.as_ref()) {
                Some(sessions) => rows.extend(sessions.iter().map(|session| (volume, session))),
                None => missing_count += 1,
            }
        }
        let traffic = |session: &SessionInfo| session.cache.as_ref()?.traffic;
        let mut page = Listing::of(rows)
            .searched("volume", |(volume, _)| &*volume.name)
            .searched("mount", |(_, it)| &*it.description)
            .searched("credential", |(_, it)| it.credential.as_deref())
            .field("id", |(_, it)| it.session)
            .field("since_ms", |(_, it)| it.opened_ns / 1_000_000)
            .field("protocol_level", |(_, it)| it.protocol_level)
            .searched("cache_group", |(_, it)| it.cache.as_ref().map(|it| &*it.group))
            .field("cache_trouble", |(_, it)| it.cache.as_ref().and_then(|it| it.trouble()))
            .field("local_bytes", |(_, it)| traffic(it).map(|it| it.local_bytes))
            .field("peer_bytes", |(_, it)| traffic(it).map(|it| it.peer_bytes))
            .field("datanode_bytes", |(_, it)| traffic(it).map(|it| it.datanode_bytes))
            .page(query)?;
        page["note"] = (missing_count > 0)
            .then(|| format!("Waiting for the clients of {}.", counted(missing_count, "volume")))
            .into();
        Ok(page)
    }

    /// As `holdfast top`. The pages that show it also show the clients, and so keep the answers coming.
    pub(crate) fn loads(&self, seen: &Observation, query: &Query, shows_paths: bool) -> Result<Value> {
        let answers = &self.0.lock().answers;
        let volumes = awake(seen).filter(|it| query.covers_volume(&it.name));
        let rows = volumes.filter_map(|it| Some(rows_of(&it.name, &answers.get(&it.volume)?.loads))).flatten();
        let rows = grouped(rows.collect(), |it| Origin { directory: it.directory.filter(|_| shows_paths), ..it });
        Listing::of(&rows)
            .searched("volume", |(it, _)| &*it.volume)
            .searched("host", |(it, _)| &*it.source.host)
            .searched("user", |(it, _)| {
                it.source.uid.map_or_else(|| it.source.principal.clone(), |uid| uid.to_string())
            })
            .searched("program", |(it, _)| &*it.source.program)
            .searched("directory", |(it, _)| it.directory.as_deref().map(|it| String::from_utf8_lossy(it).into_owned()))
            .field("client", |(it, _)| it.client)
            .field("operations_per_s", |(_, it)| it.operations_count)
            .field("read_bytes_per_s", |(_, it)| it.read_bytes)
            .field("write_bytes_per_s", |(_, it)| it.written_bytes)
            .field("latency_us", |(_, it)| it.latency_us())
            .page(query)
    }
}

fn awake(seen: &Observation) -> impl Iterator<Item = &Volume> {
    seen.status.volumes.iter().filter(|it| it.state() == VolumeState::Active && !it.asleep)
}
