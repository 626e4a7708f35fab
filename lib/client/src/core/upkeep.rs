//! Work that a mount does by itself: the session, keep-alives, groups and addresses.

use super::effects::Note;
use super::inode::Inode;
use super::operations::State;
use super::records::Key;
use super::sabotage::Sabotage;
use super::session::Phase;
use super::session_keys::replacement_key;
use super::{Answer, Asker, Core};
use crate::Error;
use crate::core::time::Moment;
use holdfast_common::limits::SESSION_KEEPALIVE_MS;
use holdfast_common::{SessionId, Term};
use holdfast_proto::meta::{
    Code, GetGroups, GetNodes, KeepAlive, MutateResponse, OpenSession, ReadResponse, ReserveChunks, Tenure, mutation,
    read_request,
};
use std::time::Duration;

const KEEP_ALIVE_INTERVAL: Duration = Duration::from_millis(SESSION_KEEPALIVE_MS as u64);
/// The volume manager is asked at most this often.
pub(super) const VOLMGR_INTERVAL: Duration = Duration::from_secs(1);
/// It is asked at least this often, because its answer names the current volume managers. Those that the mount knows may all be replaced.
const VOLMGR_REFRESH: Duration = Duration::from_secs(10);
/// Pause before another session is asked for, after one was refused.
const REOPEN_PAUSE: Duration = Duration::from_secs(1);
/// Chunk ids reserved at once. A range costs one Raft entry; unused ids cost nothing.
const CHUNK_RANGE_COUNT: u32 = 4096;

impl Core {
    pub(super) fn start(&mut self) {
        if self.settings.is_standby { self.ask_groups() } else { self.open_session(self.settings.client_key.clone()) }
    }

    fn open_session(&mut self, client_key: Vec<u8>) {
        let (description, kind) = (self.settings.description.clone(), self.settings.kind.into());
        let tenure = self.settings.tenure.map(|it| Tenure { begins: it.begins && !self.mounted, ..it });
        // It fences nobody at first: it may arrive when the next mount of this key runs.
        let op = OpenSession {
            client_key: client_key.into(),
            description,
            kind,
            fences_below: Some(0),
            owner: None,
            tenure,
        };
        let sent = self.now;
        self.mutate(mutation::Op::OpenSession(op), Asker::OpenSession { sent });
    }

    pub(super) fn session_opened(&mut self, sent: Moment, answer: Result<MutateResponse, Error>) {
        match answer.and_then(|response| self.check_tenure(response)) {
            Ok(response) => {
                self.renewed(sent);
                self.denied = None;
                self.mounted = true;
                let session = SessionId(response.session);
                self.files.touched.push(Key::Session(session));
                self.requests.set_session(session, self.now, &self.members, &mut self.out);
                // To who opened the session, whatever its term: it knows of nothing open.
                self.send_keep_alive(Some(Term::ZERO));
                self.ask_groups();
                if !self.writes.without_id.is_empty() {
                    self.reserve_chunks();
                }
            }
            // A tenure that has ended never continues, so no other session is asked for.
            Err(error @ Error::Refused { code: Code::Stale, .. }) if self.mounted && self.settings.tenure.is_some() => {
                self.note(Note::Fenced);
                self.fail_all(&error);
                self.denied = Some(error);
            }
            // Refused, as when there are too many sessions. Whoever mounts is told, and nothing is tried for them any more; a
            // mount that stood tries again.
            Err(error) if self.mounted => {
                self.note(Note::Again(error.to_string()));
                self.reopen_at = Some(self.now + REOPEN_PAUSE);
            }
            Err(error) => self.end_starting(&Err(error)),
        }
    }

    /// An older metanode ignores the tenure, and opens an ordinary session.
    fn check_tenure(&self, response: MutateResponse) -> Result<MutateResponse, Error> {
        if self.settings.tenure.is_some_and(|it| it.token != response.number) {
            return Err(Error::Refused { code: Code::NotSupported, detail: "upgrade the metanodes".to_owned() });
        }
        Ok(response)
    }

    /// The table has ended the session: everything unflushed is lost and told, and another session is opened. It goes by a
    /// key of its own: were it the old key, two mounts of one key would fence each other for ever.
    pub(super) fn session_lost(&mut self, session: SessionId) {
        if self.requests.session() != Some(session) {
            return;
        }
        if self.session.phase == Phase::Closed {
            return self.end_closed();
        }
        if !self.stops_on_loss {
            self.note(Note::SessionLost(session));
        } else if self.denied.is_none() {
            let has_expired = self.session.lease_left(self.now).is_none();
            self.has_expired_cleanly = has_expired && self.unflushed().is_empty() && self.unshipped().is_empty();
        }
        self.stop_for_loss(&Error::SessionLost);
        self.forget_keep_alive();
        self.losses += 1;
        self.files.touched.push(Key::Session(session));
        self.drop_journal();
        self.drop_unflushed();
        self.drop_all_pages();
        self.lose_locks();
        self.enter_term(0);
        // Whether the mutations under way happened will never be known, and others may have written since.
        self.files.inodes().for_each(Inode::doubt);
        let askers = self.requests.end_session();
        self.session.lost();
        self.cover.forget();
        self.quotas.forget();
        self.heeding.forget_barriers();
        for asked in askers {
            self.answered(asked, Err(Error::SessionLost));
        }
        self.release_followers();
        self.reopen_at = (!self.stops_on_loss).then_some(self.now);
    }

    /// The credential is revoked or has expired: everything that waits fails, and the caches are dropped with the session.
    pub(super) fn access_denied(&mut self, error: &Error) {
        if self.denied.replace(error.clone()).is_none() && self.mounted {
            self.note(Note::Denied(error.clone()));
        }
        self.fail_all(error);
        self.session_lost(self.session_id());
    }

    /// Must precede the release of the operations that wait for the lost data, which would otherwise continue.
    pub(super) fn stop_for_loss(&mut self, error: &Error) {
        if self.stops_on_loss && self.denied.is_none() {
            self.denied = Some(error.clone());
            self.fail_all(error);
        }
    }

    fn fail_all(&mut self, error: &Error) {
        for op in self.operations.iter().map(|(op, _)| *op).collect::<Vec<_>>() {
            self.abandon(op);
            self.out.outcomes.push((op, Err(error.clone())));
        }
    }

    /// Opens the session that takes the place of a lost one, when it is time.
    pub(super) fn reopen(&mut self) {
        if self.reopen_at.is_none_or(|at| at > self.now) {
            return;
        }
        self.reopen_at = None;
        let key = replacement_key(&self.settings.client_key, self.random.bits());
        self.open_session(key);
    }

    fn forget_keep_alive(&mut self) {
        let request = self.keep_alive.take();
        self.forget_request(request);
    }

    /// A sign of life that was sent at that time was answered.
    fn renewed(&mut self, sent: Moment) {
        let counts_from = if self.settings.sabotage == Sabotage::LeaseFromAnswer { self.now } else { sent };
        self.session.renewed(counts_from, self.now);
    }

    /// Sends a keep-alive when it is time, and notices when the lease has run out.
    pub(super) fn renew(&mut self) {
        if self.session.look(self.now) {
            self.note(Note::SessionUnsure(self.session_id()));
            self.drop_all_pages();
        }
        if self.keeps_alive() && self.now >= self.keep_alive_at {
            self.send_keep_alive(None);
        }
    }

    /// Whether the next keep-alive is only a matter of time.
    pub(super) fn keeps_alive(&self) -> bool {
        self.keep_alive.is_none() && self.requests.session().is_some() && self.session.phase != Phase::Closed
    }

    /// The mount has ended, and so has everything that waits.
    fn end_closed(&mut self) {
        for asked in self.requests.end_session() {
            self.answered(asked, Err(Error::SessionLost));
        }
    }

    /// With the list of what is open if the leader of a term is to have it.
    fn send_keep_alive(&mut self, attach: Option<Term>) {
        self.forget_keep_alive();
        self.session.told(false);
        let open = if attach.is_some() { self.session.list_open() } else { Vec::new() };
        let released = self.session.tell_released();
        let attach_term = attach.map(|term| term.0);
        let unreached_disks = self.members.unreached(self.now);
        let op = KeepAlive { released, attach: attach.is_some(), open, attach_term, unreached_disks };
        let asker = Asker::KeepAlive { sent: self.now, attach: attach.is_some() };
        self.keep_alive_at = self.now + KEEP_ALIVE_INTERVAL;
        // The table may get more. Once the only known one has failed, the volume manager may be gone with it.
        self.out.ask_volmgr |= self.requests.replicas_count() == 1;
        self.out.ask_volmgr |= self.now >= self.volmgr_after + VOLMGR_REFRESH;
        self.keep_alive = Some(self.ask(read_request::Op::KeepAlive(op), asker));
    }

    pub(super) fn kept_alive(&mut self, sent: Moment, attach: bool, answer: Result<ReadResponse, Error>) {
        self.keep_alive = None;
        self.session.told(answer.is_ok());
        let Ok(response) = answer else { return };
        self.renewed(sent);
        self.heed_level(&response);
        self.session.heed_floor(response.floor);
        if self.members.is_behind(response.groups_changes, response.nodes_version) {
            self.ask_groups();
        }
        if response.attach_needed && !attach {
            self.send_keep_alive(Some(Term(response.term)));
        }
    }

    /// Asks the leader for the groups that changed and for all addresses, page by page, unless they are being asked for.
    pub(super) fn ask_groups(&mut self) {
        if !std::mem::replace(&mut self.groups_asked, true) {
            self.ask_groups_page();
        }
    }

    fn ask_groups_page(&mut self) {
        let (since, after_group) = self.members.cursor;
        let op = GetGroups { since: Some(since), after_group };
        self.ask(read_request::Op::GetGroups(op), Asker::Groups);
    }

    fn ask_nodes_page(&mut self, after_node: u64, version: Option<u64>) {
        self.ask(read_request::Op::GetNodes(GetNodes { after_node }), Asker::Nodes(version));
    }

    pub(super) fn groups_answered(&mut self, answer: Result<ReadResponse, Error>) {
        let response = match answer {
            Ok(response) => response,
            Err(error) => return self.groups_known(&Err(error)),
        };
        self.heed_level(&response);
        response.storage.into_iter().for_each(|storage| self.learn_storage(*storage));
        self.members.learn_groups(response.groups);
        self.members.cursor = (response.next_since, response.next_after_group);
        if response.more_groups {
            return self.ask_groups_page();
        }
        self.members.knows_groups(response.groups_changes);
        self.ask_nodes_page(0, None);
    }

    /// A page of addresses; `version` is what the first page was of.
    pub(super) fn nodes_answered(&mut self, version: Option<u64>, answer: Result<ReadResponse, Error>) {
        let response = match answer {
            Ok(response) => response,
            Err(error) => return self.groups_known(&Err(error)),
        };
        self.members.learn_nodes(&response.nodes);
        let version = version.unwrap_or(response.nodes_version);
        match response.nodes.last().filter(|_| response.more_nodes) {
            Some(last) => self.ask_nodes_page(last.node, Some(version)),
            // Had it changed between two pages, the next keep-alive tells another version than that of the first.
            None => {
                self.members.knows_nodes(version);
                self.groups_known(&Ok(()));
            }
        }
    }

    fn groups_known(&mut self, outcome: &Result<(), Error>) {
        self.groups_asked = false;
        self.end_starting(outcome);
        self.writeback.groups_learnt();
    }

    /// Ends the mount's wait for its first session.
    fn end_starting(&mut self, outcome: &Result<(), Error>) {
        let starting: Vec<_> = self
            .operations
            .iter()
            .filter(|(_, operation)| matches!(operation.state, State::Starting))
            .map(|(op, _)| *op)
            .collect();
        for op in starting {
            self.finish(op, outcome.clone().map(|()| Answer::Done));
        }
    }

    pub(super) fn reserve_chunks(&mut self) {
        if self.requests.session().is_some() && !std::mem::replace(&mut self.session.reserving_chunks, true) {
            let op = ReserveChunks { count: CHUNK_RANGE_COUNT };
            self.mutate(mutation::Op::ReserveChunks(op), Asker::Chunks { asked: self.now });
        }
    }

    pub(super) fn chunks_reserved(&mut self, asked: Moment, answer: Result<MutateResponse, Error>) {
        self.session.reserving_chunks = false;
        let is_full = matches!(answer, Err(Error::Refused { code: Code::NoSpace, .. }));
        self.session.full_until = if is_full { self.now + 2 * REOPEN_PAUSE } else { self.now };
        match answer {
            Ok(response) => self.session.add_chunks(response.first_chunk, CHUNK_RANGE_COUNT, asked),
            Err(Error::SessionLost) => return,
            // Not at once again: the refusal may stand.
            Err(error) => {
                self.note(Note::Again(error.to_string()));
                let at = self.now + REOPEN_PAUSE;
                let waiting = std::mem::take(&mut self.writes.without_id);
                return self.writes.paused.extend(waiting.into_iter().map(|write| (at, write)));
            }
        }
        for write in std::mem::take(&mut self.writes.without_id) {
            self.attempt(write);
        }
    }
}
