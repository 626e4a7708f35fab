//! Reads: the leader only, behind a read barrier, from the state as it then is.

mod scans;
mod sessions;

pub(crate) use scans::{reads_all, scan};

use super::NotLed;
use super::attendance::OpenList;
use super::known::Known;
use super::leases::{BLOCKED_LANE, LeaseAccess, Lessor, Waited, lane_of, lane_of_inode, listed_max};
use super::view::View;
use super::{reclaiming, replica, uses};
use holdfast_common::{FileOffset, GroupId, Incarnation, InodeId, NodeId, SessionId, Term};
use holdfast_consensus::ReadError;
use holdfast_proto::Wire as _;
use holdfast_proto::meta::read_request::Op;
use holdfast_proto::meta::{Code, FsStat, KeepAlive, KeyPage, Kind, Open, ReadRequest, ReadResponse, StatFs};
use holdfast_proto::security::Limits;
use holdfast_table::{Denial, Table};

/// A file's whole map comes with its open if it has at most this many extents: small files need no further request.
const OPEN_MAP_EXTENTS_MAX: usize = 16;

const PAGE_EVENTS: usize = 256;
const PAGE_EVENTS_BYTES: usize = 512 << 10;

/// `Ok`: the answer was filled in. `Err`: a refusal takes its place.
type Outcome = Result<(), Denial>;
/// Outcome of a request that has to wait. No reader is told this code.
const NOT_YET: Denial = Denial::of(Code::Recalling);

pub(crate) fn refusal(code: Code) -> ReadResponse {
    ReadResponse { code: code.into(), ..ReadResponse::default() }
}

/// The answer of a replica that does not lead.
pub(crate) fn not_led(why: &NotLed, known: &Known) -> ReadResponse {
    match why {
        NotLed::By(leader) => ReadResponse { leader: known.leader_hint(*leader), ..refusal(Code::NotLeader) },
        NotLed::Stopped => refusal(Code::TableStopped),
    }
}

/// Tries a request once the barrier was passed or refused. Nothing if it is to be kept in its [`lane`], and tried again.
pub(crate) fn attempt(
    view: &mut impl View,
    request: &ReadRequest,
    limits: Limits,
    barrier: Result<(), ReadError>,
    waited: Waited,
) -> Option<ReadResponse> {
    match barrier {
        Ok(()) => {}
        Err(ReadError::NotLeader { leader }) => return Some(view.known(|known| not_led(&NotLed::By(leader), known))),
        Err(ReadError::Overloaded) => return Some(refusal(Code::Unavailable)),
        Err(ReadError::Stopped) => return Some(refusal(Code::TableStopped)),
    }
    let mut reader = Reader { view, asked: request, session: SessionId(request.session), limits, waited };
    let mut response = ReadResponse::default();
    match reader.answer(request, &mut response) {
        Ok(()) => Some(response),
        Err(NOT_YET) => waited.is_over().then(|| refusal(Code::Unavailable)),
        Err(denial) => Some(ReadResponse { grants: response.grants, ..denial.into() }),
    }
}

pub(crate) fn lane(request: &ReadRequest) -> usize {
    match &request.op {
        Some(Op::Watch(_)) => lane_of(SessionId(request.session)),
        Some(Op::Settle(op)) => lane_of_inode(InodeId(op.inode)),
        _ => BLOCKED_LANE,
    }
}

struct Reader<'a, V> {
    view: &'a mut V,
    /// The request before a replica has redirected it. Leases are on the inodes that it names.
    asked: &'a ReadRequest,
    session: SessionId,
    limits: Limits,
    waited: Waited,
}

impl<V: View> Reader<'_, V> {
    fn answer(&mut self, request: &ReadRequest, response: &mut ReadResponse) -> Outcome {
        let redirected = self.view.table(|table| match table.configuration() {
            None => Err(Code::Unavailable),
            Some(configuration) if configuration.incarnation != Incarnation(request.incarnation) => {
                Err(Code::NoSuchVolume)
            }
            Some(_) => replica::redirect(table, request, self.limits),
        })?;
        let Some((redirected, shown)) = redirected else { return self.dispatch(request, response) };
        self.dispatch(&redirected, response)?;
        replica::renumber(response, shown);
        Ok(())
    }

    fn dispatch(&mut self, request: &ReadRequest, response: &mut ReadResponse) -> Outcome {
        match request.op.as_ref().ok_or(Code::Invalid)? {
            Op::Open(op) => self.open(InodeId(op.inode), request, response),
            Op::KeepAlive(op) => self.keep_alive(op, request.caches, response),
            Op::Lookup(_) | Op::GetAttr(_) | Op::ReadDirectory(_) | Op::ReadMap(_) => self.leased(request, response),
            Op::Watch(_) | Op::Settle(_) | Op::Lock(_) | Op::ListLocks(_) | Op::Acquire(_) => {
                self.leased(request, response)
            }
            Op::Resolve(_) | Op::ListKeys(_) => self.leased(request, response),
            Op::Query(op) if op.subject.is_some_and(|it| it.is_tree()) => self.leased(request, response),
            op @ Op::StatFs(StatFs { with_freeing: true, .. }) => {
                self.view.table(|table| self.answer_from(table, op, response))?;
                response.stat.get_or_insert_default().freeing_bytes = reclaiming::freeing_bytes(self.view);
                Ok(())
            }
            Op::ListSessions(op) if !op.client_key.is_empty() => {
                response.sessions = self.find_sessions(&op.client_key);
                Ok(())
            }
            op @ Op::ListSessions(_) => self.list_sessions(op, response),
            op @ Op::ListLoads(_) => self.list_loads(op, response),
            op if reads_all(request) => {
                // A frozen copy: nobody waits while it is read.
                scan(&self.view.table(Table::clone), op, &holdfast_table::CheckProgress::default(), response);
                Ok(())
            }
            op => {
                self.view.table(|table| self.answer_from(table, op, response))?;
                if let Some(summary) = response.report.as_mut().and_then(|it| it.summary.as_mut())
                    && matches!(op, Op::Query(query) if query.requester.is_none())
                {
                    summary.memory_room_bytes = self.view.memory_room_bytes();
                }
                Ok(())
            }
        }
    }

    fn answer_from(&self, table: &Table, op: &Op, response: &mut ReadResponse) -> Outcome {
        table.access(self.limits).check_read(op)?;
        match op {
            Op::ReadLink(op) => response.value = table.read_link(InodeId(op.inode))?,
            Op::GetXattr(op) => response.value = table.get_xattr(InodeId(op.inode), &op.name)?,
            Op::ListXattr(op) => response.names = table.list_xattr(InodeId(op.inode))?,
            Op::ReadEvents(op) => {
                let page = table.events_after(op.after).take(PAGE_EVENTS).scan(0, |bytes, event| {
                    *bytes += event.encoded_len();
                    (*bytes <= PAGE_EVENTS_BYTES).then_some(event)
                });
                response.events = page.collect();
            }
            Op::Query(op) => response.report = Some(Box::new(table.query_for(self.session, op)?)),
            Op::StatFs(op) => {
                let inode =
                    Some(InodeId(op.inode)).filter(|it| table.access(self.limits).reaches(*it)).unwrap_or_default();
                (response.stat, response.payer) =
                    (Some(table.narrow_stat(inode, self.stat_fs(table, inode))), table.payer_of(inode));
            }
            Op::GetGroups(op) => {
                response.storage = table.own_storage().cloned().map(Box::new);
                let page = table.groups_since((op.since.unwrap_or(0), GroupId(op.after_group)));
                (response.next_since, response.next_after_group) = (page.cursor.0, page.cursor.1.0);
                (response.groups, response.more_groups) = (page.groups, page.more);
                self.say_versions(table, response);
            }
            Op::GetNodes(op) => {
                (response.nodes, response.more_nodes) =
                    self.view.known(|known| known.addresses_after(NodeId(op.after_node)));
                self.say_versions(table, response);
            }
            _ => return Err(Code::Invalid.into()),
        }
        Ok(())
    }

    /// Registers first and looks then: an inode that is found after it was registered cannot be reaped any more.
    fn open(&mut self, inode: InodeId, request: &ReadRequest, response: &mut ReadResponse) -> Outcome {
        let session = self.session;
        // An open that `executes` is only a question, and precedes the real one.
        let registered = session != SessionId(0) && !matches!(request.op, Some(Op::Open(op)) if op.executes);
        if matches!(request.op, Some(Op::Open(op)) if op.writes) {
            self.view.table(|table| table.check_open_for_writing(session, inode.0))?;
        }
        if registered {
            self.check_session()?;
            self.view.table(|table| request.op.iter().try_for_each(|op| table.access(self.limits).check_read(op)))?;
            let now_ms = self.view.now_ms();
            if !self.view.attendance(|attendance| attendance.open(session, inode, now_ms)) {
                return Err(Code::Stale.into());
            }
        }
        let opened = self.leased(request, response);
        if opened.is_err_and(|denial| denial.code == Code::Stale || denial == Denial::TEXT_BUSY) && registered {
            self.view.attendance(|attendance| attendance.close(session, inode));
        }
        opened
    }

    /// Answers beside other lookups, unless the request has to change more than its session's rights to read.
    fn try_shared(&self, request: &ReadRequest, response: &mut ReadResponse) -> Option<Outcome> {
        match request.op.as_ref()? {
            Op::Lookup(_) | Op::GetAttr(_) | Op::ReadDirectory(_) | Op::ReadMap(_) => {}
            Op::Resolve(_) | Op::ListKeys(_) | Op::Query(_) => {}
            Op::Open(op) if !op.writes && !op.executes => {}
            _ => return None,
        }
        self.view.shared_leases(|leases| {
            let outcome = admit(leases, request, self.view.term(), self.limits)
                .and_then(|op| look(leases, self.asked, (op, self.limits), response));
            if leases.needs_exclusive {
                *response = ReadResponse::default();
                return None;
            }
            Some(outcome)
        })
    }

    fn answer_exclusively(&mut self, request: &ReadRequest, response: &mut ReadResponse) -> Outcome {
        let (session, term, limits, waited) = (self.session, self.view.term(), self.limits, self.waited);
        self.view.leases(|leases| -> Outcome {
            let op = admit(leases, request, term, limits)?;
            if let Op::Open(open @ (Open { writes: true, .. } | Open { executes: true, .. })) = op
                && leases.is_text_busy(session, open, waited).ok_or(NOT_YET)?
            {
                return Err(Denial::TEXT_BUSY);
            }
            match op {
                Op::Watch(_) if !leases.table.gives_leases() => return Err(Code::NotSupported.into()),
                Op::Watch(op) => response.watched = Some(leases.watch(session, op, waited).ok_or(NOT_YET)?),
                Op::Settle(op) => wait_for(leases.is_settled(session, InodeId(op.inode), waited.came_ms))?,
                Op::Lock(op) => response.lock = Some(leases.lock(session, op).ok_or(NOT_YET)?),
                Op::ListLocks(op) => response.locks = leases.list_locks(op.after_inode).ok_or(NOT_YET)?,
                Op::Acquire(op) => response.grants = leases.acquire(session, op, request.prefetch.as_deref()),
                op => look(leases, self.asked, (op, limits), response)?,
            }
            Ok(())
        })
    }

    /// A request that leases bear on.
    fn leased(&mut self, request: &ReadRequest, response: &mut ReadResponse) -> Outcome {
        self.try_shared(request, response).unwrap_or_else(|| self.answer_exclusively(request, response))?;
        if response.watched.is_some() {
            response.time_ns = super::clock::time_for_mounts(self.view);
        }
        // Read after the barrier number, so that no client hears the barrier of a notice without the notice.
        if let Some(rules) = response.watched.as_mut().and_then(|watched| watched.rules.as_mut()) {
            rules.expects_outage = self.view.known(|known| known.outage_of(self.view.volume())).is_some();
        }
        if response.map.is_some() {
            self.view.table(|table| self.say_versions(table, response));
        }
        Ok(())
    }

    fn keep_alive(&mut self, op: &KeepAlive, caches: bool, response: &mut ReadResponse) -> Outcome {
        self.check_session()?;
        let (session, now_ms) = (self.session, self.view.now_ms());
        let term = self.view.term().0;
        let list = op.attach.then_some(OpenList { of_term: op.attach_term.map(Term), open: &op.open });
        self.view.leases(|leases| leases.lead(Term(term)).then(|| leases.follow_record(session)));
        let (has_resumed, attach_needed) = self.view.attendance(|attendance| {
            attendance.note_unreached(session, &op.unreached_disks, &op.broken_paths);
            let has_resumed = attendance.resume(session, now_ms);
            (has_resumed, attendance.keep_alive(session, &op.released, list, now_ms))
        });
        if has_resumed {
            tracing::info!(volume = %self.view.volume(), %session, "a suspended session has resumed");
        }
        response.attach_needed = attach_needed.ok_or(Code::Unavailable)?;
        // Its attach is not enough: a later leader that still saw the mark would end the session within the renewed lease (R20).
        if caches && self.view.table(|table| table.marked_term(session)) != 0 {
            return Err(Code::Unavailable.into());
        }
        response.term = term;
        uses::report(self.view, session, &op.used);
        if !caches && op.attach && op.attach_term.is_none_or(|asked| asked == term) {
            self.view.leases(|leases| leases.lead(Term(term)).then(|| leases.excuse(session)));
        }
        self.view.table(|table| {
            (response.floor, response.use_period_s) = (table.floor().0, table.ages().period_s());
            self.say_versions(table, response);
        });
        Ok(())
    }

    fn check_session(&self) -> Result<(), Code> {
        let is_there = self.view.table(|table| table.has_session(self.session));
        if is_there { Ok(()) } else { Err(Code::SessionExpired) }
    }

    fn say_versions(&self, table: &Table, response: &mut ReadResponse) {
        response.groups_changes = table.groups_version();
        response.nodes_version = self.view.known(Known::fingerprint);
        response.gives_leases = table.gives_leases();
        response.takes_inline = table.takes_inline() && !table.storage().is_encrypted;
        response.takes_batches = table.takes_batches();
        response.takes_first_syncs = table.takes_first_syncs();
        response.takes_ordered_batches = table.takes_ordered_batches();
        response.feature_level = table.feature_level();
        let volume = self.view.volume();
        response.is_replicated =
            self.view.known(|known| known.assignment(volume).is_some_and(|it| it.replicas.len() > 1));
    }

    /// Available is the less of what the quota and what the disks leave, without what is allocated and not yet written.
    fn stat_fs(&self, table: &Table, inode: InodeId) -> FsStat {
        let mut stat = table.stat_fs();
        if stat.quota_bytes > 0 {
            stat.yielding_bytes = table.trash().size_bytes().min(stat.used_bytes);
            stat.available_bytes = stat.quota_bytes.saturating_sub(stat.used_bytes - stat.yielding_bytes);
        }
        let on_disks_bytes = self.view.available_for(table, inode).saturating_sub(table.extents().allocated_bytes());
        FsStat { available_bytes: stat.available_bytes.min(on_disks_bytes), ..stat }
    }
}

fn wait_for(is_ready: bool) -> Outcome {
    if is_ready { Ok(()) } else { Err(NOT_YET) }
}

/// The operation of a request, once its session is served in this term and may read it.
fn admit<'r>(
    leases: &mut Lessor<'_, impl LeaseAccess>,
    request: &'r ReadRequest,
    term: Term,
    limits: Limits,
) -> Result<&'r Op, Denial> {
    let (session, watches) = (SessionId(request.session), matches!(request.op, Some(Op::Watch(_))));
    if (request.caches || watches) && !leases.table.has_session(session) {
        return Err(Code::SessionExpired.into());
    }
    wait_for(leases.serves(term) && !leases.must_resume(session, watches))?;
    wait_for(watches || !request.caches || leases.is_attached(session))?;
    let op = request.op.as_ref().ok_or(Code::Invalid)?;
    leases.table.access(limits).check_read(op)?;
    Ok(op)
}

/// The page, once no running session holds back changes of its entries or of the directories that were read. It grants no lease.
fn settled(
    leases: &mut Lessor<'_, impl LeaseAccess>,
    session: SessionId,
    (mut page, read): (KeyPage, Vec<InodeId>),
) -> Result<KeyPage, Denial> {
    let inodes = page.entries.iter().filter_map(|entry| Some(InodeId(entry.attr?.inode))).chain(read);
    wait_for(inodes.filter(|inode| !leases.may_list(session, *inode)).count() == 0)?;
    for entry in &mut page.entries {
        entry.may_be_outdated = entry.attr.is_some_and(|attr| leases.may_be_outdated(session, InodeId(attr.inode)));
    }
    Ok(page)
}

/// Answers with attributes, once nobody else holds data of their inodes back.
fn look(
    leases: &mut Lessor<'_, impl LeaseAccess>,
    request: &ReadRequest,
    (op, limits): (&Op, Limits),
    response: &mut ReadResponse,
) -> Outcome {
    let session = SessionId(request.session);
    let keys = match op {
        Op::Resolve(op) => Some((leases.table.resolve(op)?, Vec::new())),
        Op::ListKeys(op) => Some(leases.table.list_keys(op)?),
        Op::Query(op) => {
            let (report, read) = leases.table.list_tree(session, op)?;
            response.report = Some(Box::new(report));
            return wait_for(read.into_iter().filter(|inode| !leases.may_list(session, *inode)).count() == 0);
        }
        _ => None,
    };
    if let Some(keys) = keys {
        response.keys = Some(settled(leases, session, keys)?);
        return Ok(());
    }
    // Each name beyond those that the grant lists would be looked up by itself.
    let listed_max = if request.list_after.is_some() { listed_max(request) } else { usize::MAX };
    let found = find(leases.table, session, op, listed_max, response);
    leases.table.access(limits).redact(op, response);
    if let Op::Lookup(op) = op {
        wait_for(leases.may_look(session, InodeId(op.parent)))?;
    }
    let shown = response.attr.iter().chain(response.entries.iter().filter_map(|entry| entry.attr.as_ref()));
    let mut may = |inode| match op {
        Op::Open(open) if open.writes => leases.exclusively(|it| it.may_change(session, inode)).unwrap_or(false),
        Op::GetAttr(op) if !op.is_stat && leases.may_have_open(session, inode) => leases.may_look(session, inode),
        Op::Lookup(_) | Op::GetAttr(_) => leases.may_stat(session, inode),
        Op::ReadDirectory(op) if op.inode != inode.0 => leases.may_stat(session, inode),
        _ => leases.may_look(session, inode),
    };
    wait_for(shown.filter(|attr| !may(InodeId(attr.inode))).count() == 0)?;
    if found.err().is_none_or(|denial| denial.code == Code::NotFound) {
        response.grants = leases.grants_for(request);
    }
    if let (Op::Open(holdfast_proto::meta::Open { writes: true, .. }), Some(grants)) = (op, &mut response.grants) {
        grants.grants.iter_mut().for_each(|grant| _ = leases.exclusively(|it| it.offer_to_writer(session, grant)));
    }
    found
}

fn find(table: &Table, session: SessionId, op: &Op, listed_max: usize, response: &mut ReadResponse) -> Outcome {
    match op {
        Op::Lookup(op) => response.attr = Some(table.lookup_for(session, InodeId(op.parent), &op.name)?),
        Op::GetAttr(op) => {
            response.attr = Some(table.get_attr(InodeId(op.inode))?);
            let file = (session == SessionId(0)).then(|| table.ages().of(InodeId(op.inode))).flatten();
            response.used_ns = file.map(|(_, age)| age.used_ns);
        }
        Op::ReadDirectory(op) => {
            let max_entries = usize::try_from(op.max_entries).unwrap_or(usize::MAX).min(listed_max);
            let page = table.read_directory_for(
                session,
                InodeId(op.inode),
                op.after_cookie,
                max_entries,
                op.with_attributes,
            )?;
            response.entries = page.entries;
            response.end_of_directory = page.end;
            response.next_cookie = page.next_cookie;
            response.attr = Some(table.get_attr(InodeId(op.inode))?);
        }
        Op::ReadMap(op) => {
            let max_extents = usize::try_from(op.max_extents).unwrap_or(usize::MAX);
            let (attr, map) = table.read_map(InodeId(op.inode), FileOffset(op.offset), op.length_bytes, max_extents)?;
            response.attr = Some(attr);
            response.map = Some(map);
        }
        Op::Open(op) => {
            let attr = *response.attr.insert(table.get_attr(InodeId(op.inode))?);
            if attr.kind() == Kind::File {
                let (_, map) =
                    table.read_map(InodeId(op.inode), FileOffset(0), attr.size_bytes, OPEN_MAP_EXTENTS_MAX)?;
                response.map = Some(map).filter(|map| map.covered_bytes == attr.size_bytes);
            }
        }
        _ => return Err(Code::Invalid.into()),
    }
    Ok(())
}

#[cfg(test)]
mod tests;
