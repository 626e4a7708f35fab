//! The client's state and all its decisions, as a value that is stepped: an input and a time go in, effects come out.
//!
//! It owns every deadline, retry and timer; sequence numbers and the acknowledged floor; open counts; the session's life;
//! admission of writes; dirty ranges, generations, jobs and the order of commits; chunk ids, choice of members, burning;
//! where the bytes of a read are; the extent maps; and the errors to be told, by handle. Bytes are opaque to it. It names no
//! runtime, file, clock, randomness or `HashMap` (`cargo xtask test --only lint` looks for them).
//!
//! [`Core::step`] runs under one short lock, held by whoever brings the input; effects are performed after it was let go
//! ([`effects`]). An operation ends by an outcome among the effects, by its deadline at the latest; abandoning one takes back
//! what it holds at once. A mutation that was sent belongs to the core until it is answered, whoever waits (R8).

mod admission;
mod asking;
pub(crate) mod blocks;
pub(crate) mod budget;
mod buffering;
mod cache;
mod cached;
mod changing;
mod commit_points;
mod deferring;
mod deltas;
mod demand;
pub(crate) mod depth;
mod dirty;
pub(crate) mod effects;
pub(crate) mod extent_map;
mod files;
mod flush;
mod handover;
mod inlining;
mod inode;
mod journal;
mod lanes;
pub(crate) mod latency;
mod locking;
mod loss;
mod map_cache;
pub(crate) mod members;
mod merging;
pub(crate) mod naming;
mod opening;
mod operations;
pub(crate) mod pacing;
mod packer;
mod pending;
mod plan;
mod prediction;
mod putting;
mod questions;
mod quota_admission;
mod quota_reservations;
mod ranges;
pub(crate) mod readahead;
mod reading;
mod recording;
pub(crate) mod records;
mod requests;
mod reserving;
mod rhythm;
mod rules;
pub(crate) mod sabotage;
pub(crate) mod saved;
mod session;
pub(crate) mod session_keys;
mod shipping;
mod subtrees;
mod targets;
pub(crate) mod throttle;
pub(crate) mod time;
mod upkeep;
mod watching;
mod writeback;
mod writes;
mod writing;

use crate::{Error, FileHandle};
use admission::{Cover, Memory};
use asking::{Asked, Asker};
use cache::Cache;
pub(crate) use cache::Names;
use deferring::Deferring;
use effects::{Answer, Call, Effects, Input, Note, OpId, RequestId};
use files::Files;
use handover::Handover;
use holdfast_common::{Ascending, Incarnation, InodeId, NodeId, Random, SessionId, VolumeId};
use holdfast_erasure::CodeMode;
use holdfast_proto::meta::Code;
use holdfast_proto::storage::Storage;
use inlining::Inlining;
use journal::Journal;
use latency::Percentile99;
use locking::Locks;
use members::Members;
use naming::{LookedUp, Name};
use operations::Operation;
use quota_reservations::QuotaReservations;
use requests::Requests;
use sabotage::Sabotage;
use session::Session;
use shipping::LostChanges;
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;
use throttle::Throttle;
use time::Moment;
use watching::Watching;
use writeback::WriteBack;
use writes::ChunkWrites;

/// Settings of a mount. Only the budgets change.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) volume: VolumeId,
    pub(crate) incarnation: Incarnation,
    pub(crate) replicas: Vec<NodeId>,
    /// The code of the volume's first layout.
    pub(crate) code: CodeMode,
    /// The shell has the volume's key. All data is then encrypted, whatever the table says.
    pub(crate) encrypts: bool,
    /// The volume has a quota.
    pub(crate) limited: bool,
    pub(crate) client_key: Vec<u8>,
    pub(crate) description: String,
    pub(crate) kind: holdfast_proto::meta::SessionKind,
    pub(crate) tenure: Option<holdfast_proto::meta::Tenure>,
    /// Budget of dirty data in bytes.
    pub(crate) dirty_bytes: usize,
    /// Bound on dirty data until the throughput is known, in bytes.
    pub(crate) dirty_first_bytes: usize,
    /// Bytes that may be read ahead for all readers together.
    pub(crate) readahead_bytes: u64,
    pub(crate) depth: depth::DepthSettings,
    /// Budget of cached extent maps in bytes.
    pub(crate) map_bytes: usize,
    /// Budget of cached names and attributes in bytes.
    pub(crate) lease_bytes: usize,
    /// Most data of a commit that goes inline.
    pub(crate) inline_bytes_max: usize,
    /// Inline writes were asked for, so they are used on encrypted volumes and with one metadata replica too.
    pub(crate) wants_inline: bool,
    /// Changes of names and attributes may be deferred.
    pub(crate) async_directories: bool,
    /// It opens no session, and only learns the groups until it takes over from another process.
    pub(crate) is_standby: bool,
    /// Keys of later sessions are drawn from it.
    pub(crate) seed: u64,
    pub(crate) nonce_key: holdfast_common::proof::NonceKey,
    /// The rule that is broken; real mounts break none.
    pub(crate) sabotage: Sabotage,
}

/// The client of one mount.
#[derive(Debug)]
pub(crate) struct Core {
    now: Moment,
    /// When something falls due by time alone, or sooner.
    due: Option<Moment>,
    out: Effects,
    settings: Settings,
    /// Its numbers differ from those of other mounts. They are not secret.
    random: Random,
    pub(crate) members: Members,
    pub(crate) storage: Storage,
    requests: Requests<Asked>,
    session: Session,
    files: Files,
    cache: Cache,
    watching: Watching,
    deferring: Deferring,
    journal: Journal,
    lost_changes: LostChanges,
    locks: Locks,
    handover: Handover,
    looked_up: LookedUp,
    /// Boxed, as requests are.
    operations: Ascending<OpId, Box<Operation>>,
    /// Data of some file became durable then.
    flushed_at: Moment,
    /// Writes that wait to be admitted, in their order.
    writers: VecDeque<OpId>,
    memory: Memory,
    throttle: Throttle,
    pub(crate) pacing: pacing::Pacing,
    pub(crate) depth: depth::Depth,
    lanes: lanes::Lanes,
    readers: readahead::Readers,
    /// The most that was held at the end of a step.
    most_held_bytes: u64,
    quotas: QuotaReservations,
    heeding: rules::Heeding,
    cover: Cover,
    reserving: reserving::Reserving,
    /// Inodes with dirty data, the oldest first.
    dirty: BTreeSet<(Moment, InodeId)>,
    writeback: WriteBack,
    inlining: Inlining,
    writes: ChunkWrites,
    put_latency: Percentile99,
    /// A session was open once.
    mounted: bool,
    /// The metanodes refuse the credential, or a loss has stopped the mount. Operations fail with this until a session is opened again.
    pub(crate) denied: Option<Error>,
    /// See [`crate::FileSystem::stop_on_loss`].
    pub(crate) stops_on_loss: bool,
    /// See [`crate::FileSystem::has_expired_cleanly`].
    pub(crate) has_expired_cleanly: bool,
    /// Sessions that were lost.
    losses: u64,
    /// When another session is opened, after one was lost.
    reopen_at: Option<Moment>,
    keep_alive: Option<RequestId>,
    keep_alive_at: Moment,
    groups_asked: bool,
    volmgr_asked: bool,
    volmgr_after: Moment,
}

impl Core {
    /// Nothing is sent before [`Call::Start`], so that no answer can precede the caller that waits for it.
    pub(crate) fn new(settings: Settings, members: Members, now: Moment) -> Self {
        let sabotage = settings.sabotage;
        let plain = Storage::plain(settings.code.k().into(), settings.code.m().into());
        Self {
            now,
            due: None,
            out: Effects::default(),
            random: Random::new(settings.seed),
            requests: Requests::new(settings.volume, settings.incarnation, settings.replicas.clone(), sabotage),
            session: Session::default(),
            files: Files::new(sabotage),
            cache: Cache::new(sabotage),
            watching: Watching::default(),
            deferring: Deferring::default(),
            journal: Journal::default(),
            lost_changes: LostChanges::default(),
            locks: Locks::default(),
            handover: Handover::default(),
            looked_up: LookedUp::default(),
            operations: Ascending::default(),
            flushed_at: Moment::default(),
            writers: VecDeque::new(),
            memory: Memory::new(settings.dirty_bytes),
            lanes: lanes::Lanes::default(),
            throttle: Throttle::new(settings.dirty_first_bytes, settings.dirty_bytes),
            readers: readahead::Readers::default(),
            pacing: pacing::Pacing::default(),
            depth: depth::Depth::new(settings.depth),
            most_held_bytes: 0,
            quotas: QuotaReservations::new(settings.limited, now),
            heeding: rules::Heeding::default(),
            cover: Cover::default(),
            reserving: reserving::Reserving::default(),
            storage: Storage { is_encrypted: settings.encrypts, ..plain },
            dirty: BTreeSet::new(),
            writeback: WriteBack::default(),
            inlining: Inlining::default(),
            writes: ChunkWrites::default(),
            put_latency: Percentile99::starting_at(putting::SHARD_DEADLINE_MAX / 8),
            mounted: false,
            denied: None,
            stops_on_loss: false,
            has_expired_cleanly: false,
            losses: 0,
            reopen_at: None,
            keep_alive: None,
            keep_alive_at: now,
            groups_asked: false,
            volmgr_asked: false,
            volmgr_after: now,
            members,
            settings,
        }
    }

    /// Takes one input in. Time never goes back.
    pub(crate) fn step(&mut self, now: Moment, input: Input) -> Effects {
        self.now = self.now.max(now);
        if let Some(held) = self.handover.suspended.as_mut().filter(|_| !matches!(input, Input::Activate)) {
            held.push(input);
            return Effects::default();
        }
        let stirs = self.handle(input);
        self.watch();
        self.send_lock_request();
        if stirs || self.is_stranded() || self.due.is_none_or(|due| due <= self.now) {
            self.tick();
            self.due = self.next_due();
        } else {
            self.ship();
            self.skip_tick();
        }
        self.advance_handover();
        self.take_effects()
    }

    /// Answers whether the input *stirs*: writers, jobs or commits may go on after it, so that a tick has to look at them. A question
    /// or a change of names, and its answer, touch only their operation and request: for them a tick would find nothing.
    fn handle(&mut self, input: Input) -> bool {
        let mut stirs = true;
        match input {
            Input::Tick => {}
            Input::Resize(budget) => self.resize(budget),
            Input::Begin { op, call } => {
                stirs = !matches!(call, Call::Ask(_) | Call::Mutate(_) | Call::Lock(_));
                self.begin(op, call);
                self.out.own_sends = self.out.sends.len();
            }
            Input::Undelivered { outcome } => self.undelivered(outcome),
            Input::Abandon { op } => self.abandon(op),
            Input::Answered { attempt, answer } => {
                stirs = self.take_answer(attempt, answer);
                self.out.own_sends = self.out.sends.len();
            }
            Input::Invalidated(key) => self.invalidated(key),
            Input::Packed { write, packed } => self.packed(write, packed),
            Input::Put { write, chunk, shard, elapsed, answer } => {
                stirs = self.put_answered(write, chunk, shard, elapsed, &answer);
            }
            Input::Endpoints(endpoints) => {
                self.volmgr_asked = false;
                self.members.learn_endpoints(&endpoints);
                self.requests.learn_replicas(endpoints.iter().map(|endpoint| NodeId(endpoint.node)).collect());
            }
            Input::VolumeDeleted => (self.volmgr_asked, self.requests.is_deleted) = (false, true),
            Input::Granted(grants) => self.granted(&grants),
            Input::Unanswered { disk } => self.members.failed(disk, self.now),
            Input::AnswersAgain { disk } => self.members.works(disk),
            Input::Outrun { disk } => self.members.outrun(disk, self.now),
            Input::DoubtGroups => self.ask_groups(),
            Input::Activate => self.activate(),
            Input::Label(handle, label) => {
                stirs = false;
                self.files.label(handle, label);
            }
        }
        stirs
    }

    /// In place of a tick, after an input that does not stir. Only the deadline or the next try of its operation may fall due sooner
    /// than what was known. In tests the tick is made all the same, and must do nothing.
    fn skip_tick(&mut self) {
        let sooner = [self.due, self.requests.wake(), self.next_deadline(), self.journal.wake()];
        self.due = sooner.into_iter().flatten().min();
        if cfg!(any(test, debug_assertions)) {
            let counts = |out: &Effects| {
                [
                    out.sends.len(),
                    out.packs.len(),
                    out.puts.len(),
                    out.outcomes.len(),
                    usize::from(out.reserve.is_some()),
                ]
            };
            let before = counts(&self.out);
            self.tick();
            assert_eq!(before, counts(&self.out), "a step that stirs");
            assert!(self.due <= self.next_due() || self.next_due().is_none(), "something is due sooner");
        }
    }

    /// Everything that falls due by time alone, and whatever a step that stirs may have made ready.
    fn tick(&mut self) {
        self.requests.tick(self.now, &self.members, &mut self.out);
        self.end_overdue();
        self.reopen();
        self.renew();
        self.return_quota();
        self.freeze_old();
        self.resume_writes();
        self.rewrite_rested();
        self.admit_writers();
        self.flush_recalled();
        self.start_jobs();
        self.commit_ready();
        self.return_recalled();
        self.ship();
        self.files.bound_maps(self.settings.map_bytes);
        self.most_held_bytes = self.most_held_bytes.max(self.held_bytes());
    }

    fn take_effects(&mut self) -> Effects {
        if self.out.ask_volmgr {
            // By one at a time, and seldom.
            let due = !self.volmgr_asked && self.now >= self.volmgr_after;
            self.out.ask_volmgr = due;
            if due {
                (self.volmgr_asked, self.volmgr_after) = (true, self.now + upkeep::VOLMGR_INTERVAL);
            }
        }
        self.out.wake = self.due;
        self.record_touched();
        let mut effects = std::mem::take(&mut self.out);
        if self.handover.withholds_invalidations {
            self.out.invalidations = std::mem::take(&mut effects.invalidations);
        }
        effects
    }

    fn next_due(&self) -> Option<Moment> {
        let moments = [
            self.requests.wake(),
            self.next_deadline(),
            self.keeps_alive().then_some(self.keep_alive_at),
            self.reopen_at,
            self.session.unsure_at(),
            self.quotas.wake(),
            self.writer_resumes_at(),
            // Who waits asks for space again.
            self.cover.stale_at(self.now).filter(|_| !self.writers.is_empty()),
            self.dirty.first().map(|(since, _)| *since + flush::DIRTY_AGE_MAX),
            self.writes.paused.first().map(|(at, _)| *at),
            self.writeback.wake(),
            self.journal.wake(),
        ];
        moments.into_iter().flatten().min()
    }

    /// The session, and the time for which this mount counts on the table to keep it (R20). Nothing while that is not sure.
    pub(crate) fn lease(&self, now: Moment) -> Option<(SessionId, Duration)> {
        self.requests.session().zip(self.session.lease_left(now))
    }

    /// The inode of a handle that allows writing.
    ///
    /// # Errors
    /// [`Error::BadHandle`].
    pub(crate) fn open_for_writing(&mut self, handle: FileHandle) -> Result<InodeId, Error> {
        let (file, _) = self.files.opened(handle)?;
        if file.mode.write { Ok(file.inode) } else { Err(Error::BadHandle) }
    }

    /// The session's number now; 0 while one is being opened.
    pub(crate) fn session_id(&self) -> SessionId {
        self.requests.session().unwrap_or_default()
    }

    /// The name by which an inode was opened.
    pub(crate) fn name_of(&mut self, inode: InodeId) -> Option<Name> {
        self.files.inode(inode).and_then(|inode| inode.name.clone())
    }

    /// The open handles of an inode.
    pub(crate) fn handles_of(&self, inode: InodeId) -> Vec<u64> {
        self.files.get(inode).map(|inode| inode.handles.iter().copied().collect()).unwrap_or_default()
    }

    /// Inodes with a lost write that nobody was told of.
    pub(crate) fn untold(&mut self) -> Vec<InodeId> {
        self.files.untold()
    }

    /// Syncs of the mount no longer report the inode's lost write. The next step records that.
    pub(crate) fn dismiss_loss(&mut self, inode: InodeId) {
        self.files.hear(inode);
    }

    /// Inodes with data that is not committed.
    pub(crate) fn unflushed(&mut self) -> Vec<InodeId> {
        self.files.inodes().filter(|inode| !inode.is_clean()).map(|inode| inode.id).collect()
    }

    /// Bytes of written data and of extent maps that are held. After a step never above the two budgets, but for a single write
    /// that is larger than the one for written data. A buffer of which later writes left a part is counted as that part, and is
    /// at most twice as large. The data of writers that wait is their callers'.
    pub(crate) fn held_bytes(&self) -> u64 {
        (self.memory.used_bytes() + self.files.map_bytes()) as u64
    }

    /// The most of them at the end of any step.
    pub(crate) fn most_held_bytes(&self) -> u64 {
        self.most_held_bytes
    }

    fn note(&mut self, note: Note) {
        self.out.notes.push(note);
    }
}

/// The code of an answer, or of its part for one file. The generated accessor takes a number that this version does not know for
/// OK: it must not be used on an answer, nor the one of any other enum whose first variant grants something.
fn code_of(number: i32) -> Result<Code, Error> {
    Code::try_from(number).map_err(|_| Error::Unknown { what: "code", number })
}

/// An answer that lacks what its request is for: a table of another version, or a bug.
pub(crate) fn missing() -> Error {
    Error::Refused { code: Code::Unavailable, detail: "incomplete response".to_owned() }
}

#[cfg(test)]
mod tests;
