//! A table on this node, and what everything on the node shares.

mod catalog;
mod lanes;
pub(crate) mod work;

use crate::core::attendance::Attendance;
use crate::core::cache_groups::CacheGroups;
use crate::core::command::{self, Place};
use crate::core::crowd::{self, Refusals};
use crate::core::duties::TermDuties;
use crate::core::idle::{Grounds, Idleness, Worker};
use crate::core::known::Known;
use crate::core::leases::{LeaseLimit, Lessor, SharedLessor, Waited, lane_of_inode};
use crate::core::levels::SessionLevels;
use crate::core::levels::short_description;
use crate::core::patience::Patience;
use crate::core::reporting::{Here, Reporter};
use crate::core::view::View;
use crate::core::{NotLed, led_term};
use crate::machine::incarnation_of;
use crate::platform::{Platform, Replica, within};
use crate::sabotage::Sabotage;
use catalog::Catalog;
use holdfast_chunk::TicketKey;
use holdfast_common::proof::ClusterSecret;
use holdfast_common::{ChunkId, InodeId, SessionId, Term, VolumeId};
use holdfast_consensus::{Advice, ReadError, Role};
use holdfast_metrics::serial::Held;
use holdfast_proto::control::{FlushReport, UnreachedDisk};
use holdfast_proto::duties::DutyLog;
use holdfast_proto::meta::ChunkRecord;
use holdfast_proto::meta::MutateResponse;
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::network::BrokenPath;
use holdfast_proto::storage::Conversion;
use holdfast_table::{Table, Wanting};
use lanes::Lanes;
use parking_lot::{Mutex, RwLock, RwLockWriteGuard};
use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Notify;
use work::Work;

/// Longest wait for an entry that the leader proposes for itself.
const UPKEEP_PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// A request that waits for leases is tried again this often: they also run out by time.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Parts of the node that its tasks share.
pub struct Context<P: Platform> {
    /// Clock, tasks, Raft and network: real or simulated.
    pub platform: P,
    pub(crate) reporter: Reporter,
    pub(crate) secret: ClusterSecret,
    pub(crate) tickets: TicketKey,
    pub(crate) patience: Patience,
    pub(crate) sabotage: Sabotage,
    pub(crate) lease_limit: LeaseLimit,
    /// Something happened that the volume manager waits for: the next heartbeat goes at once.
    pub report: Notify,
    /// Tables of which there may be something new to report.
    pub(crate) stirred: Mutex<BTreeSet<VolumeId>>,
    /// Times at which tables have work even if nothing changes, in nanoseconds since the epoch.
    alarms: Mutex<BTreeSet<(i64, VolumeId)>>,
    catalog: RwLock<Catalog<P>>,
}

/// A table of which this node has a replica.
pub(crate) struct Hosted<P: Platform> {
    pub(crate) volume: VolumeId,
    pub(crate) group: P::Replica,
    /// Lookups share it.
    attendance: RwLock<Attendance>,
    lanes: Lanes,
    pub(crate) refusals: Mutex<Refusals>,
    /// Held while the table is let sleep, and while it is woken for news: of the two the later one counts.
    idleness: Mutex<Idleness>,
    /// Bytes of shards that slots of lost disks have got from here.
    pub(crate) rebuilt_bytes: Arc<AtomicU64>,
    pub(crate) levels: Mutex<SessionLevels>,
    pub(crate) cache_groups: Mutex<CacheGroups>,
    /// Time before which the leader does not test its paths again.
    pub(crate) path_test_ms: AtomicU64,
    /// The last word of the collector.
    pub(crate) wanting: Mutex<Arc<Wanting>>,
    /// Likewise, about stores.
    pub(crate) losses: Mutex<Vec<holdfast_proto::store::Loss>>,
    /// Whether the repacker is putting badly split files in order.
    pub(crate) is_ordering: AtomicBool,
    /// The repacker has ordered no object of a store from this chunk on.
    pub(crate) uploaded_below: Mutex<ChunkId>,
    /// Its first new chunk that waits for a store.
    pub(crate) first_transfer: Mutex<Option<ChunkId>>,
    /// The last word of the repacker.
    pub(crate) conversion: Mutex<Conversion>,
    pub(crate) duties: Arc<Mutex<TermDuties>>,
    pub(crate) work: Mutex<Work<P>>,
}

impl<P: Platform> Context<P> {
    /// A node that hosts no table yet. A server passes the default patience and no injected bug.
    pub fn new(platform: P, reporter: Reporter, secret: ClusterSecret, patience: Patience, sabotage: Sabotage) -> Self {
        let (lease_limit, report, stirred, alarms, catalog) = Default::default();
        let tickets = TicketKey::new(&secret);
        Self { platform, reporter, secret, tickets, patience, sabotage, lease_limit, report, stirred, alarms, catalog }
    }
}

/// Accessors for the simulation's checks.
impl<P: Platform> Context<P> {
    /// Sessions of a table that are renewed no more, because they have left a recall unanswered (R20).
    pub fn shunned(&self, volume: VolumeId) -> BTreeSet<SessionId> {
        self.loaded(volume).map(|hosted| hosted.attendance.read().shunned.clone()).unwrap_or_default()
    }

    /// Sessions that the leader of a table has suspended.
    pub fn suspended(&self, volume: VolumeId) -> Vec<SessionId> {
        self.loaded(volume)
            .map(|hosted| hosted.attendance.read().leases.suspensions().sessions().collect())
            .unwrap_or_default()
    }

    /// Sessions for whose unflushed data the leader of a table no longer makes a stat wait.
    pub fn stalled(&self, volume: VolumeId) -> Vec<SessionId> {
        self.loaded(volume).map(|hosted| hosted.attendance.read().leases.stalled().collect()).unwrap_or_default()
    }

    /// Whether the leader of a table is putting badly split files in order.
    pub fn is_ordering(&self, volume: VolumeId) -> bool {
        self.loaded(volume).is_some_and(|hosted| hosted.is_ordering.load(Ordering::Relaxed))
    }
}

impl<P: Platform> Hosted<P> {
    pub(crate) fn table<T>(&self, look: impl FnOnce(&Table) -> T) -> T {
        self.group.machine(|machine| look(machine.table()))
    }

    pub(crate) fn here(&self) -> Here {
        (incarnation_of(self.group.id()), self.group.status().replica)
    }

    /// The term in which this replica leads. A request to another one wakes it: its leader may have died while all slept.
    pub(crate) fn led_term(&self) -> Result<Term, NotLed> {
        let status = self.group.status();
        if status.is_asleep && status.role != Role::Leader {
            self.group.advise(Advice::Wake);
        }
        led_term(&status)
    }

    pub(crate) fn flush_report(&self, leads: bool) -> Option<FlushReport> {
        let attendance = self.attendance.read();
        self.table(|table| attendance.leases.flush_report(table, leads))
    }

    /// Disks that clients do not reach, as they told this leader.
    pub(crate) fn unreached(&self) -> Vec<UnreachedDisk> {
        let counts = self.attendance.read().unreached();
        counts.into_iter().map(|(disk, clients_count)| UnreachedDisk { disk: disk.0, clients_count }).collect()
    }

    /// The paths that clients have reported to this leader as broken.
    pub(crate) fn broken_paths(&self) -> Vec<BrokenPath> {
        let (attendance, sessions) = (self.attendance.read(), OnceCell::new());
        let mut paths = attendance.broken_paths(|session| {
            let sessions = sessions.get_or_init(|| self.table(Table::session_infos));
            sessions.iter().find(|info| info.session == session.0).map(short_description).unwrap_or_default()
        });
        // Its session has just ended.
        paths.retain(|path| !path.from_client.is_empty());
        paths
    }

    /// The attendance of this term. Sessions that nobody told it of are taken from the table.
    ///
    /// Lock order: attendance before state. A session that enters after its entry was applied then never meets a list
    /// of sessions that was read before.
    fn attendance(&self, term: Term, now_ms: u64) -> Held<RwLockWriteGuard<'_, Attendance>> {
        let mut attendance = Held::new(self.attendance.write());
        if !attendance.is_of(term) {
            self.follow_sessions(&mut attendance, term, now_ms);
        }
        attendance
    }

    fn follow_sessions(&self, attendance: &mut Attendance, term: Term, now_ms: u64) {
        attendance.follow(term, &self.table(Table::sessions), now_ms);
    }
}

/// A table as this node serves it in one term. Every look takes its lock and lets it go.
pub(crate) struct Seat<'a, P: Platform> {
    pub(crate) context: &'a Arc<Context<P>>,
    pub(crate) hosted: &'a Hosted<P>,
    pub(crate) term: Term,
    /// The first inode in the way of the current attempt.
    obstacle: Option<InodeId>,
}

impl<P: Platform> View for Seat<'_, P> {
    fn volume(&self) -> VolumeId {
        self.hosted.volume
    }

    fn term(&self) -> Term {
        self.term
    }

    fn now_ms(&self) -> u64 {
        self.context.platform.now_ms()
    }

    fn stamp_ns(&self) -> i64 {
        self.context.platform.stamp_ns()
    }

    fn table<T>(&self, look: impl FnOnce(&Table) -> T) -> T {
        self.hosted.table(look)
    }

    fn memory_room_bytes(&self) -> Option<u64> {
        self.hosted.group.machine(|machine| machine.memory_room_bytes())
    }

    fn is_revoked(&self, credential: u64) -> bool {
        self.context.platform.is_revoked(credential, self.volume().0)
    }

    fn known<T>(&self, look: impl FnOnce(&Known) -> T) -> T {
        self.context.platform.known(look)
    }

    fn judge_zones(&mut self, chunks: &mut [ChunkRecord]) {
        if self.table(|table| chunks.iter().all(|record| table.chunks().exposed_stripe(record).is_none())) {
            return;
        }
        let zone = &mut self.hosted.attendance.write().surviving_zone;
        for record in chunks {
            self.table(|table| self.known(|known| zone.judge(record, table, known, self.term, self.now_ms())));
        }
    }

    fn duties(&self, record: impl FnOnce(&mut DutyLog, u64)) {
        if let Some(log) = self.hosted.duties.lock().of(self.term) {
            record(log, self.now_ms());
        }
    }

    fn leases<T>(&mut self, act: impl FnOnce(&mut Lessor<'_>) -> T) -> T {
        let mut attendance = Held::new(self.hosted.attendance.write());
        let outcome = self.table(|table| act(&mut attendance.lessor(table, self.now_ms())));
        let woken = attendance.leases.take_wakeups();
        self.obstacle = self.obstacle.or(attendance.leases.take_obstacle());
        drop(attendance);
        self.hosted.lanes.wake(woken);
        outcome
    }

    fn shared_leases<T>(&self, act: impl FnOnce(&mut SharedLessor<'_>) -> T) -> T {
        let attendance = self.hosted.attendance.read();
        self.table(|table| act(&mut attendance.shared_lessor(table, self.now_ms())))
    }

    fn attendance<T>(&mut self, act: impl FnOnce(&mut Attendance) -> T) -> T {
        let now_ms = self.now_ms();
        act(&mut self.hosted.attendance(self.term, now_ms))
    }

    fn fresh_attendance<T>(&mut self, act: impl FnOnce(&mut Attendance) -> T) -> T {
        let now_ms = self.now_ms();
        let mut attendance = Held::new(self.hosted.attendance.write());
        self.hosted.follow_sessions(&mut attendance, self.term, now_ms);
        act(&mut attendance)
    }
}

impl<'a, P: Platform> Seat<'a, P> {
    pub(crate) fn new(context: &'a Arc<Context<P>>, hosted: &'a Hosted<P>, term: Term) -> Self {
        Self { context, hosted, term, obstacle: None }
    }

    /// A read barrier that is passed in this very term.
    pub(crate) async fn barrier(&self) -> Result<(), ReadError> {
        if self.context.sabotage != Sabotage::ReadsWithoutBarrier {
            self.hosted.group.read_barrier().await?;
        }
        if self.hosted.led_term() == Ok(self.term) { Ok(()) } else { Err(ReadError::NotLeader { leader: None }) }
    }

    /// Tries a request, each time behind a barrier, until it need not wait. It waits in `lane` unless an inode is in its way.
    pub(crate) async fn keep_trying<T>(
        &mut self,
        lane: usize,
        mut attempt: impl FnMut(&mut Self, Result<(), ReadError>, Waited) -> Option<T>,
    ) -> T {
        let lanes = &self.hosted.lanes;
        let mut waited = Waited::since(self.now_ms());
        loop {
            let (ticket, barrier) = (lanes.ticket(), self.barrier().await);
            if let Some(outcome) = attempt(self, barrier, waited) {
                return outcome;
            }
            let parked = ticket.park(self.obstacle.take().map_or(lane, lane_of_inode));
            let pause = Duration::from_millis(crowd::retry_pause_ms(parked.count())).min(RETRY_INTERVAL);
            if !pause.is_zero() {
                self.context.platform.sleep(pause).await;
            }
            within(&self.context.platform, RETRY_INTERVAL.saturating_sub(pause), parked.woken()).await;
            waited.tried_ms = self.now_ms();
        }
    }

    /// State of table and cluster, as a worker finds it.
    pub(crate) fn grounds(&self) -> Grounds {
        let applied = self.hosted.group.status().applied;
        Grounds { term: self.term, applied, news: self.known(|known| known.news_of(self.hosted.volume)) }
    }

    pub(crate) fn note_idle(&self, worker: Worker, grounds: Grounds, is_idle: bool) {
        self.hosted.idleness.lock().note(worker, grounds, is_idle);
    }

    /// Lets the table sleep if nothing is left to do for it.
    pub(crate) fn rest_if_idle(&self) {
        let mut idleness = self.hosted.idleness.lock();
        if let Some(index) = idleness.rests_at(self.grounds(), self.now_ms()) {
            self.hosted.group.advise(Advice::Rest(index, self.known(Known::dead_nodes)));
        }
    }

    /// Proposes an entry of the leader's own; `None` if it is not known to have happened, which the log then tells.
    pub(crate) async fn propose(&self, op: Op) -> Option<MutateResponse> {
        Self { ..*self }.leases(|leases| leases.announce(&op));
        let command = command::encode(self, op, Place::default());
        match within(&self.context.platform, UPKEEP_PROPOSE_TIMEOUT, self.hosted.group.propose(command)).await {
            Some(answer) => command::own_answer(self.hosted.volume, answer),
            None => {
                tracing::warn!(volume = %self.hosted.volume, "an internal proposal timed out");
                None
            }
        }
    }
}
