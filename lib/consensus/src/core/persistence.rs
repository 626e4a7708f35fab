//! Turns Raft's output into log records, and withholds what depends on them until they are durable (D6). Pure.
//!
//! A replica goes on while its entries are written: a leader sends appends and counts acknowledgments, a follower takes more entries and
//! answers heartbeats, and both apply what is committed and durable here. Four rare changes *block* a replica instead: its creation, a new
//! term or vote, a leader's snapshot, and a change of members. It then gets no input and has no output until the change is durable.

use std::sync::Arc;

use holdfast_common::{LogIndex, Term};
use raft::Ready;
use raft::eraftpb::{Message, MessageType};

use super::effects::{Effects, Install};
use super::{GroupCore, store, wire};
use crate::log::record::{Record, SnapshotMark};
use crate::sabotage::Sabotage;

/// Output that is withheld until one write of the log is durable.
#[derive(Default)]
struct Awaiting {
    /// Number of the last ready that the write covers.
    ready: u64,
    messages: Vec<Message>,
    install: Option<Installing>,
    /// The write has the record of a local snapshot.
    has_snapshot: bool,
    blocks: bool,
}

/// A delivered snapshot whose record is on its way to the disk.
struct Installing {
    new: SnapshotMark,
    /// Its file goes only when the record is durable (R25).
    old: SnapshotMark,
}

/// The writes that have records of a replica.
#[derive(Default)]
pub(super) struct Unsynced {
    running: Option<Awaiting>,
    next: Option<Awaiting>,
}

impl Unsynced {
    pub(super) fn is_empty(&self) -> bool {
        self.last().is_none()
    }

    pub(super) fn has_install(&self) -> bool {
        self.last().is_some_and(|awaiting| awaiting.install.is_some())
    }

    /// The next write has the record of a local snapshot.
    pub(super) fn add_snapshot(&mut self) {
        self.next.get_or_insert_default().has_snapshot = true;
    }

    fn last(&self) -> Option<&Awaiting> {
        self.next.as_ref().or(self.running.as_ref())
    }
}

impl<P, R> GroupCore<P, R> {
    /// The record that creates this group. Nothing leaves before it is durable: not even a heartbeat may be answered by a
    /// replica that could forget its leader's lease together with its own existence.
    pub(crate) fn creation(&mut self) -> Record {
        self.unsynced.next = Some(Awaiting { blocks: true, ..Awaiting::default() });
        self.is_new = true;
        Record::Group(self.group, self.raw.store().current_state())
    }

    /// Whether it must get no input, not even a tick, until [`Self::persisted`] ends that.
    pub(crate) fn is_blocked(&self) -> bool {
        self.unsynced.last().is_some_and(|awaiting| awaiting.blocks)
    }

    /// Whether something waits for a write that has not begun.
    pub(crate) fn awaits_next_write(&self) -> bool {
        self.unsynced.next.is_some()
    }

    /// A write of all records so far begins. The previous one has ended.
    pub(crate) fn write_begun(&mut self) {
        assert!(self.unsynced.running.is_none(), "the log has one write at a time");
        self.unsynced.running = self.unsynced.next.take();
    }

    /// The write that began last is durable.
    pub(crate) fn persisted(&mut self, next_file: &mut u64, out: &mut Effects<P, R>) {
        let Some(awaiting) = self.unsynced.running.take() else { return };
        if awaiting.blocks {
            self.durable_members = Arc::clone(&self.members);
        }
        if let Some((mark, members)) = self.written.take_if(|_| awaiting.has_snapshot) {
            let old = self.raw.store().mark();
            if mark.replaces(&old) {
                self.compact(mark, members, next_file);
                self.freeze_at_bytes = 0;
                out.remove(self.group, Some(old));
            } else {
                // A leader's snapshot has overtaken it. Until that record is durable, a restart needs this file.
                match self.unsynced.next.as_mut().and_then(|next| next.install.as_mut()) {
                    Some(install) => out.remove(self.group, Some(std::mem::replace(&mut install.old, mark))),
                    None => out.remove(self.group, Some(mark)),
                }
            }
        }
        self.raw.on_persist_ready(awaiting.ready);
        if let Some(Installing { new: mark, old }) = awaiting.install {
            self.applied = mark.index;
            self.footprint.installed();
            self.raw.advance_apply_to(mark.index.0);
            out.remove(self.group, Some(old));
            out.installs.push(Install { group: self.group, mark });
        }
        self.send(awaiting.messages, out);
        if std::mem::take(&mut self.is_new) {
            self.greet(out);
        }
    }

    pub(super) fn take_readies(&mut self, out: &mut Effects<P, R>) {
        while !self.is_blocked() && self.raw.has_ready() {
            self.take_ready(out);
        }
    }

    fn take_ready(&mut self, out: &mut Effects<P, R>) {
        let mut ready = self.raw.ready();
        let mut own = ready.take_messages();
        // Followers may commit an entry that this leader's disk lacks. They must not apply it before its readers can see it.
        own.iter_mut().for_each(|message| message.commit = message.commit.min(self.raw.raft.raft_log.persisted));
        self.send(own, out);
        self.reads.confirm(ready.take_read_states());
        let (records_count, logged) = (out.records.len(), self.logged);
        let install = self.record(&ready, out);
        let mut messages = ready.take_persisted_messages();
        // Deferred commands precede a snapshot, and those of a deposed leader have callers.
        let may_wait = !self.leads() && !ready.entries().is_empty() && install.is_none() && self.proposals.is_empty();
        self.deferred.add(ready.take_committed_entries(), may_wait);
        let number = ready.number();
        self.raw.advance_append_async(ready);
        self.apply_due(out);
        let changes_replica = install.is_some() || self.members != self.durable_members;
        let blocks = changes_replica || (logged.term, logged.vote) != (self.logged.term, self.logged.vote);
        let is_early = self.options.sabotage == Sabotage::AnswersBeforeSync && !changes_replica;
        if out.records.len() > records_count && !is_early {
            self.unsynced.next.get_or_insert_default();
        }
        // Without records of its own, a ready still depends on earlier ones: it may acknowledge their entries again.
        let Some(awaiting) = self.unsynced.next.as_mut().or(self.unsynced.running.as_mut()).filter(|_| !is_early)
        else {
            self.raw.on_persist_ready(number);
            return self.send(messages, out);
        };
        // The answer to a heartbeat promises nothing about entries.
        let is_free = |message: &mut Message| !blocks && message.get_msg_type() == MessageType::MsgHeartbeatResponse;
        let free = messages.extract_if(.., is_free).collect();
        awaiting.messages.append(&mut messages);
        (awaiting.ready, awaiting.install, awaiting.blocks) = (number, install, blocks);
        self.send(free, out);
    }

    /// Writes down what a ready wants durable, and lets raft read it back from the store.
    fn record(&mut self, ready: &Ready, out: &mut Effects<P, R>) -> Option<Installing> {
        if let Some(hard) = ready.hs() {
            self.raw.mut_store().set_hard(hard.clone());
        }
        let mut install = None;
        if !ready.snapshot().is_empty() {
            let metadata = ready.snapshot().get_metadata();
            let mark = self.delivered.take().expect("raft only restores what was delivered");
            let announced = (LogIndex(metadata.index), Term(metadata.term));
            assert_eq!((mark.index, mark.term), announced, "another snapshot was delivered");
            let old = self.raw.store().mark();
            let members = wire::members(metadata.get_conf_state(), store::snapshot_plan(&ready.snapshot().data));
            self.members = Arc::new(members.clone());
            self.raw.mut_store().install(mark, members);
            let mut state = self.raw.store().current_state();
            state.installed = self.options.sabotage != Sabotage::InstalledEntriesKept;
            // A later commit index may speak of entries that follow in this batch: it goes behind them.
            state.hard.commit = mark.index;
            self.logged = state.hard;
            out.records.push(Record::Group(self.group, state));
            install = Some(Installing { new: mark, old });
        }
        if !ready.entries().is_empty() {
            self.raw.mut_store().append(ready.entries());
            self.record_entries(ready.entries(), out);
        }
        // A commit index alone is not worth a sync; it goes along with the next batch.
        if ready.must_sync() && self.options.sabotage != Sabotage::VotesUnwritten {
            let hard = self.hard();
            if hard != self.logged {
                self.logged = hard;
                out.records.push(Record::Hard(self.group, hard));
            }
        }
        install
    }
}
