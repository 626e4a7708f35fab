//! The client's state and all its decisions, as a value that is stepped: an input and a time go in, and effects come out.
//!
//! | Module | Owner | State |
//! |---|---|---|
//! | [`operations`] | [`Operations`] | calls in progress, and their deadlines |
//! | [`requests`] | [`Requests`] | requests to the table: sequence numbers, retries and the leader's address |
//! | [`session`] | [`Session`] | its lease, its keep-alives, and the inodes that it has open |
//! | [`cluster`] | [`Cluster`] | block groups, addresses and storage classes |
//! | [`namespace`] | [`Cache`] | leases, with the names and attributes that they cover |
//! | [`recalls`] | [`Recalls`] | the watch at the leader, and recalls in progress |
//! | [`asyncdirs`] | [`AsyncDirs`] | deferred changes of names and attributes |
//! | [`files`] | [`Files`] | handles and open inodes, with their unflushed data and lost writes |
//! | [`reading`] | [`Readers`] | readahead |
//! | [`writing`] | [`Admission`], [`WriteBack`] | memory, space and quota for writes; flush jobs, chunks and commits |
//! | [`locks`] | [`Locks`] | advisory locks |
//! | [`rules`] | [`VolumeRules`] | the volume's mode, and flushes that the leader orders |
//! | [`handover`] | [`Handover`] | upgrades and crash recovery |
//!
//! An owner's fields are private to its module. A step that involves several owners is a method of [`Core`], in the module that it
//! belongs to. Nothing here uses a runtime, a file, a clock or a `HashMap`, and data is opaque.
//!
//! [`Core::step`] runs under one short lock, and its caller performs the [`effects`] after releasing that.

mod asyncdirs;
pub(crate) mod budget;
pub(crate) mod cluster;
pub(crate) mod effects;
mod files;
pub(crate) mod formats;
mod handover;
mod locks;
pub(crate) mod meter;
pub(crate) mod namespace;
mod operations;
mod ranges;
pub(crate) mod rate_limits;
pub(crate) mod reading;
mod recalls;
mod replies;
mod requests;
mod rules;
pub(crate) mod sabotage;
pub(crate) mod session;
pub(crate) mod time;
pub(crate) mod writing;

use crate::{Error, FileHandle, OpenMode, Whence};
use asyncdirs::AsyncDirs;
use bytes::Bytes;
use cluster::Cluster;
use cluster::depth::DepthSettings;
use cluster::members::Members;
use effects::{Advice, Answer, Call, Effects, Input, JobId, Note, OpId, RequestId, Response};
use files::Files;
use files::changes::Change;
use files::names::Name;
use formats::records::Key;
use handover::Handover;
use holdfast_common::{FileOffset, Incarnation, InodeId, NodeId, Random, SessionId, VolumeId};
use holdfast_erasure::CodeMode;
use holdfast_proto::meta::{Code, MutateResponse, ReadMap, ReadResponse, Rename, mutation};
use locks::Locks;
use meter::Meter;
use namespace::Cache;
use operations::Operations;
use rate_limits::RateLimiter;
use reading::readahead::Readers;
use recalls::Recalls;
use replies::Asked;
use requests::Requests;
use rules::VolumeRules;
use sabotage::Sabotage;
use session::Session;
use session::open_inodes::OpeningId;
use std::time::Duration;
use time::{Moment, WallClock};
use writing::admission::Admission;
use writing::admission::pending::PendingWrite;
use writing::writeback::WriteBack;

/// Settings of a mount. Only the budgets change.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) volume: VolumeId,
    pub(crate) incarnation: Incarnation,
    pub(crate) replicas: Vec<NodeId>,
    /// The erasure code of the volume's first layout.
    pub(crate) code: CodeMode,
    /// The shell has the volume's key. All data is then encrypted, whatever the table says.
    pub(crate) encrypts: bool,
    /// The volume has a quota.
    pub(crate) limited: bool,
    pub(crate) client_key: Vec<u8>,
    pub(crate) description: String,
    pub(crate) kind: holdfast_proto::meta::SessionKind,
    pub(crate) tenure: Option<holdfast_proto::meta::Tenure>,
    /// After the loss of a lock, all changes are refused.
    pub(crate) has_strict_locks: bool,
    /// Longest wait of a call for the cluster.
    pub(crate) timeout: Duration,
    /// Budget of dirty data in bytes.
    pub(crate) dirty_bytes: usize,
    /// Bound on dirty data until the throughput is known, in bytes.
    pub(crate) dirty_first_bytes: usize,
    /// Bytes that may be read ahead for all readers together.
    pub(crate) readahead_bytes: u64,
    pub(crate) depth: DepthSettings,
    /// Budget of cached extent maps in bytes.
    pub(crate) map_bytes: usize,
    /// Budget of cached names and attributes in bytes.
    pub(crate) lease_bytes: usize,
    /// Most bytes of a commit that are sent inline.
    pub(crate) inline_bytes_max: usize,
    /// Inline writes were asked for, so they are used on encrypted volumes and with one metadata replica too.
    pub(crate) wants_inline: bool,
    /// Changes of names and attributes may be deferred.
    pub(crate) async_directories: bool,
    /// The table refuses changes that only root could make.
    pub(crate) squashes_root: bool,
    /// It opens no session, and only learns the groups until it takes over from another process.
    pub(crate) is_standby: bool,
    /// Seeds the keys of replacement sessions, and the nonces of chunks.
    pub(crate) seed: u64,
    pub(crate) nonce_key: holdfast_common::proof::NonceKey,
    /// The injected bug. Real mounts have none.
    pub(crate) sabotage: Sabotage,
}

/// The client of one mount.
#[derive(Debug)]
pub(crate) struct Core {
    now: Moment,
    /// No timer expires before this.
    due: Option<Moment>,
    /// The effects of the current step.
    out: Effects,
    settings: Settings,
    /// The table's feature level; 0 while the leader is below protocol level 8.
    feature_level: u32,
    /// Its numbers differ from those of other mounts. They are not secret.
    random: Random,
    /// The peak of [`Self::held_bytes`] at the end of a step.
    pub(crate) most_held_bytes: u64,
    operations: Operations,
    requests: Requests<Asked>,
    recalls: Recalls,
    readers: Readers,
    admission: Admission,
    writeback: WriteBack,
    pub(crate) session: Session,
    pub(crate) cluster: Cluster,
    pub(crate) cache: Cache,
    pub(crate) asyncdirs: AsyncDirs,
    pub(crate) files: Files,
    pub(crate) locks: Locks,
    pub(crate) rules: VolumeRules,
    pub(crate) handover: Handover,
    pub(crate) rate_limiter: RateLimiter,
    pub(crate) meter: Meter,
    pub(crate) clock: WallClock,
}

pub(crate) type ReadResult = Result<ReadResponse, Error>;
pub(crate) type MutateResult = Result<MutateResponse, Error>;

/// The purpose of a request, which decides where its reply goes.
#[derive(Debug)]
pub(crate) enum Asker {
    /// The reply is an operation's outcome.
    Op(OpId),
    /// The same for a change of an inode, for which others may be waiting.
    Barrier(Change),
    Create(OpId, OpeningId),
    Open(OpId, OpeningId),
    /// A part of an inode's map for all its readers, with the count of lost sessions at the request.
    Map(InodeId, FileOffset, u64),
    /// A part of an inode's map, for one operation.
    MapFor(OpId),
    Quota {
        op: OpId,
        payer: Bytes,
        flushed_before: u64,
    },
    /// The quota account of a file, under the rules of this barrier.
    Payer(OpId, InodeId, u64),
    QuotaReturn,
    /// The bytes that are being freed, for a write that finds the disks full.
    Freeing(OpId),
    OpenSession {
        sent: Moment,
    },
    KeepAlive {
        sent: Moment,
        attach: bool,
    },
    Chunks {
        asked: Moment,
    },
    /// A page of groups.
    Groups,
    /// A page of addresses, with the version of the first page.
    Nodes(Option<u64>),
    Commit(JobId),
    /// The attributes of an inode whose commit was refused.
    Refused(JobId),
    Watch {
        sent: Moment,
    },
    Settle(InodeId, u64),
    Lock,
    /// Leases for deferring an operation's change, with the change and its own purpose.
    Acquire(OpId, Box<(mutation::Op, Asker)>),
    Inodes,
    /// With the job whose commit it carries.
    Batch(Option<JobId>),
    Probe(OpId),
    Fence(OpId, SessionId),
    /// With the count of lost sessions, as for a map.
    Refresh(OpId, InodeId, u64),
}

/// Event that an operation waits for.
#[derive(Debug)]
pub(crate) enum State {
    /// The first session and the first groups.
    Starting,
    /// The reply to a request. A lookup keeps its name.
    Asked(Option<RequestId>, Option<Name>),
    /// The reply to an open or a create.
    Opening(OpenMode, Option<Name>),
    /// Admission.
    Writing(Box<PendingWrite>),
    /// The flushes of `left` files.
    Flushing {
        left: usize,
        then: Then,
    },
    /// Other mounts' invalidation of their pages.
    Settling(InodeId, Then),
    /// The table's confirmation of deferred changes.
    Draining(Then),
    /// Its turn among the lock requests, and the reply.
    Locking,
    /// Its turn to change an inode, or the answer.
    Changing(InodeId, Option<Box<mutation::Op>>),
    /// A part of a map.
    Planning {
        handle: FileHandle,
        offset: FileOffset,
        length_bytes: u64,
        advice: Advice,
        /// The size of its next request for the map.
        extents_count: u32,
    },
    Seeking(Seek),
}

/// An lseek(2) from `offset` that has searched up to `at`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Seek {
    handle: FileHandle,
    offset: FileOffset,
    whence: Whence,
    at: FileOffset,
}

/// The continuation of an operation that is waiting.
#[derive(Debug)]
pub(crate) enum Then {
    Nothing,
    /// Reports a lost write. A close leaves it to be reported again.
    Report {
        handle: FileHandle,
        closing: bool,
    },
    /// Reports a lost write, or else makes the rename.
    Secured(InodeId, Option<Box<Rename>>),
    /// Makes deferred changes durable too.
    Drain,
    /// Reports lost changes, in particular those of this inode, or else gives this answer.
    Drained(Option<InodeId>, Answer),
    /// Reports both lost writes and lost changes.
    Synced(FileHandle),
    /// Ends the close of a file whose truncation was deferred.
    Closed(FileHandle),
    Change(InodeId, Box<mutation::Op>),
    /// Ends a write-through. It fails if the inode's count of losses has risen.
    Written {
        inode: InodeId,
        losses_count: u64,
        sync: bool,
        /// Empty if the table chooses the offset.
        bytes: std::ops::Range<u64>,
    },
    /// Fetches the map of this range, and continues in this state. Without a lease, only a map counts that is newer than the read.
    Plan(ReadMap, Box<State>),
    Answer(Result<Answer, Error>),
    Seek(Seek),
}

impl Core {
    /// Nothing is sent before [`Call::Start`], so that no answer can precede the caller that waits for it.
    pub(crate) fn new(settings: Settings, members: Members, now: Moment) -> Self {
        let sabotage = settings.sabotage;
        Self {
            now,
            due: None,
            out: Effects::default(),
            feature_level: 0,
            random: Random::new(settings.seed),
            most_held_bytes: 0,
            operations: Operations::default(),
            requests: Requests::new(settings.volume, settings.incarnation, settings.replicas.clone(), sabotage),
            recalls: Recalls::default(),
            readers: Readers::default(),
            admission: Admission::new(&settings, now),
            writeback: WriteBack::new(),
            session: Session::default(),
            cluster: Cluster::new(&settings, members, now),
            cache: Cache::new(sabotage),
            asyncdirs: AsyncDirs::default(),
            files: Files::new(sabotage),
            locks: Locks::default(),
            rules: VolumeRules::default(),
            handover: Handover::default(),
            rate_limiter: RateLimiter::default(),
            meter: Meter::default(),
            clock: WallClock::default(),
            settings,
        }
    }

    /// Applies one input. Time never goes back.
    pub(crate) fn step(&mut self, now: Moment, input: Input) -> Effects {
        self.now = self.now.max(now);
        let Some(input) = self.handover.admit(input) else { return Effects::default() };
        let needs_tick = self.handle(input);
        if self.handover.is_suspending() {
            self.locks.give_up_rights();
        }
        self.watch();
        self.send_lock_request();
        if needs_tick || self.is_stranded() || self.due.is_none_or(|due| due <= self.now) {
            self.tick();
            self.due = self.next_due();
        } else {
            self.send_batch();
            self.skip_tick();
        }
        self.advance_handover();
        self.out.ask_volmgr = self.out.ask_volmgr && self.cluster.begin_volmgr_request(self.now);
        self.out.wake = self.due;
        self.record_touched();
        self.handover.release(&mut self.out)
    }

    /// Returns whether the input needs a tick, because writes, jobs or commits may continue after it. A lookup or a change of names,
    /// and its reply, affect only their own operation and request.
    fn handle(&mut self, input: Input) -> bool {
        let mut needs_tick = true;
        match input {
            Input::Tick => {}
            Input::Resize(budget) => self.resize(budget),
            Input::Begin { op, call, uid } => {
                needs_tick = !matches!(call, Call::Ask(_) | Call::Mutate(_) | Call::Lock(_));
                self.begin(op, call, uid);
                self.out.own_sends = self.out.sends.len();
            }
            Input::Undelivered { outcome } => self.undelivered(outcome),
            Input::Abandon { op } => self.abandon(op),
            Input::Answered { attempt, answer } => {
                needs_tick = self.take_answer(attempt, answer);
                self.out.own_sends = self.out.sends.len();
            }
            Input::Invalidated(key) => self.invalidated(key),
            Input::Referenced(census) => self.recalls.answer_census(census),
            Input::Executes(handle) => self.begin_program(handle),
            Input::Packed { write, packed } => self.packed(write, packed),
            Input::Put { write, chunk, shard, elapsed, answer } => {
                needs_tick = self.put_answered(write, chunk, shard, elapsed, &answer);
            }
            Input::Endpoints(endpoints) => {
                self.cluster.end_volmgr_request(&endpoints);
                self.requests.learn_replicas(endpoints.iter().map(|endpoint| NodeId(endpoint.node)).collect());
            }
            Input::VolumeDeleted => {
                self.cluster.end_volmgr_request(&[]);
                self.requests.denials.note_deletion();
            }
            Input::VolmgrFailed(failed) => {
                self.cluster.end_volmgr_request(&[]);
                self.requests.denials.note_volmgr_failure(&failed);
            }
            Input::Granted(grants) => self.granted(&grants),
            Input::Unanswered { disk } => self.cluster.members.failed(disk, self.now),
            Input::Unreached(node) => self.cluster.members.suspect(node, self.now),
            Input::Probed { node, state } => {
                let changed = self.cluster.members.probed(node, state, self.now);
                self.out.notes.extend(changed.map(|address| Note::Path { address, state }));
            }
            Input::AnswersAgain { disk } => self.cluster.members.works(disk),
            Input::Outrun { disk } => self.cluster.members.outrun(disk, self.now),
            Input::DoubtGroups => self.ask_groups(),
            Input::Activate => self.activate(),
            Input::PagesLost(handle, error) => self.lose_pages(handle, error),
            Input::Label(handle, label) => {
                needs_tick = false;
                self.files.label(handle, label);
            }
        }
        needs_tick
    }

    /// Replaces a tick that is not needed. Only a new deadline or retry can make the timer earlier. Debug builds check that the tick
    /// would do nothing.
    fn skip_tick(&mut self) {
        let sooner = [self.due, self.requests.wake(), self.operations.next_deadline(), self.asyncdirs.journal.wake()];
        self.due = sooner.into_iter().flatten().min();
        if cfg!(any(test, debug_assertions)) {
            let counts = |it: &Effects| {
                ([it.sends.len(), it.packs.len(), it.puts.len(), it.outcomes.len()], it.reserve.is_some())
            };
            let before = counts(&self.out);
            self.tick();
            assert_eq!(before, counts(&self.out), "the step needed a tick");
            assert!(self.due <= self.next_due() || self.next_due().is_none(), "something is due sooner");
        }
    }

    /// Runs expired timers, and all work that the input may have made ready.
    fn tick(&mut self) {
        self.requests.tick(self.now, &self.cluster.members, &mut self.out);
        self.end_overdue();
        self.reopen();
        self.keep_alive();
        self.out.probes.extend(self.cluster.members.due_probes(self.now));
        self.return_quota();
        self.writeback.freeze_old(&mut self.files, self.now);
        self.resume_writes();
        self.rewrite_rested();
        self.admit_writers();
        self.flush_recalled();
        self.start_jobs();
        self.commit_ready();
        self.return_recalled();
        self.send_batch();
        self.files.bound_maps(self.settings.map_bytes);
        self.most_held_bytes = self.most_held_bytes.max(self.held_bytes());
    }

    fn next_due(&self) -> Option<Moment> {
        let moments = [
            self.requests.wake(),
            self.operations.next_deadline(),
            self.session.wake(),
            self.cluster.members.next_probe(),
            self.admission.wake(&self.operations, self.now),
            self.writeback.wake(),
            self.asyncdirs.journal.wake(),
        ];
        moments.into_iter().flatten().min()
    }

    /// The session, and the time for which the table is certain to keep it (R20).
    pub(crate) fn lease(&self, now: Moment) -> Option<(SessionId, Duration)> {
        self.requests.session().zip(self.session.lease_left(now))
    }

    /// Longest wait of a call for the cluster.
    pub(crate) fn timeout(&self) -> Duration {
        self.settings.timeout
    }

    /// The id of the session; 0 while there is none.
    pub(crate) fn session_id(&self) -> SessionId {
        self.requests.session().unwrap_or_default()
    }

    /// Bytes of unflushed data and cached maps. After a step they are within the two budgets, unless a single write is larger.
    /// A partly overwritten buffer counts with its remaining part, which is at least half. Writes that wait for admission do not count.
    pub(crate) fn held_bytes(&self) -> u64 {
        (self.admission.unflushed_bytes() + self.files.map_bytes()) as u64
    }
}

/// Decodes the code of a reply. Do not use the generated accessor of this enum, or of any whose first variant grants something: it
/// turns an unknown number into that variant.
fn code_of(number: i32) -> Result<Code, Error> {
    Code::try_from(number).map_err(|_| Error::Unknown { what: "code", number })
}

/// The error for a reply that lacks the requested field.
pub(crate) fn missing() -> Error {
    Error::Refused { code: Code::Unavailable, detail: "incomplete response".to_owned() }
}

#[cfg(test)]
mod tests;
