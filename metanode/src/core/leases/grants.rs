//! Leases that ride beside answers. No request waits for one (R18).

use super::{LeaseAccess, Lessor};
use crate::sabotage::Sabotage;
use holdfast_common::limits::{FIRST_COOKIE, LISTED_MAX};
use holdfast_common::{InodeId, Rights, SessionId};
use holdfast_proto::lease::RecallKind;
use holdfast_proto::meta::read_request::Op;
use holdfast_proto::meta::{Grant, Grants, Kind, ReadRequest};

/// Names of a listing's first page. A program waits for that one, and the mount fetches the next while it looks at these.
pub(super) const FIRST_LISTED_MAX: usize = LISTED_MAX / 4;

/// Names that the grant of a request lists at most.
pub(crate) fn listed_max(request: &ReadRequest) -> usize {
    let is_first = matches!(&request.op, Some(Op::ReadDirectory(op)) if op.after_cookie < FIRST_COOKIE);
    if is_first && request.prefetch.is_none() { FIRST_LISTED_MAX } else { LISTED_MAX }
}

impl<L: LeaseAccess> Lessor<'_, L> {
    /// Leases on all that a question was about.
    pub(crate) fn grants_for(&mut self, request: &ReadRequest) -> Option<Grants> {
        let (inode, needed, name) = match request.op.as_ref()? {
            Op::Lookup(op) => (op.parent, Rights::empty(), Some(&op.name).filter(|name| *name != "." && *name != "..")),
            Op::Open(op) => (op.inode, Rights::of_open(op.writes), None),
            Op::GetAttr(op) => (op.inode, Rights::empty(), None),
            Op::ReadMap(op) => (op.inode, Rights::empty(), None),
            Op::ReadDirectory(op) => (op.inode, Rights::empty(), None),
            _ => return None,
        };
        let (session, inode) = (SessionId(request.session), InodeId(inode));
        let mut grants = self.begin_grants(session)?;
        let (mut grant, shown) = (self.grant(session, inode, needed), self.table.shown(session, inode));
        if matches!(request.op, Some(Op::ReadMap(_))) && !self.all.breaks(Sabotage::CachedRangesLeased) {
            self.expose_all(session, inode);
        }
        if let Some(Op::ReadMap(read)) = &request.op {
            self.note_fill(session, read);
        }
        let lists = matches!(request.op, Some(Op::ReadDirectory(_)))
            || !self.all.directories.is_changing(session, inode, self.now_ms);
        let lists_only_names = request.lists_only_names && name.is_some();
        if let Some(after) = request.list_after.filter(|_| lists && grant.attr.is_some()) {
            self.add_page(session, &mut grant, after, if lists_only_names { usize::MAX } else { listed_max(request) });
        }
        let unleased_count = if lists_only_names { grant.names.len() } else { 0 };
        let prefetch = request.prefetch.as_deref().filter(|_| grant.listed_through == u64::MAX && !lists_only_names);
        grant.names.extend(name.map(|name| shown.entry(self.table.entry_for(session, shown.inode, name))));
        let named = grant.names[unleased_count..].iter().filter(|entry| entry.inode != 0);
        grants.grants.extend(named.map(|entry| self.grant(session, InodeId(entry.inode), Rights::empty())));
        grants.grants.push(grant);
        if let Some(prefetch) = prefetch {
            let lease = |it: &mut Self, session, inode| it.grant(session, inode, Rights::empty());
            self.prefetch(session, prefetch, &mut grants.grants, Rights::CACHE, lease);
        }
        grants.grants.retain(|grant| grant.rights != 0);
        Some(grants)
    }

    /// Lists the names behind a cookie in the grant of their directory.
    pub(super) fn add_page(&self, session: SessionId, grant: &mut Grant, after: u64, names_max: usize) {
        let shown = self.table.shown(session, InodeId(grant.inode));
        let Ok(page) = self.table.read_directory_for(session, shown.inode, after, names_max, false) else { return };
        let last = page.entries.last().filter(|_| !page.end);
        (grant.listed_after, grant.listed_through) = (after, last.map_or(u64::MAX, |entry| entry.cookie));
        grant.names = page.entries.into_iter().map(|entry| shown.entry(entry)).collect();
    }

    /// Draws the stamp of the grants that follow. Nothing for a session that takes no leases.
    pub(super) fn begin_grants(&mut self, session: SessionId) -> Option<Grants> {
        // The limits of a session end with it.
        if !self.is_attached(session) || !self.table.has_session(session) {
            return None;
        }
        self.stamp = self.all.leases.next_stamp();
        Some(Grants { session: session.0, term: self.all.term.0, stamp: self.stamp, grants: Vec::new() })
    }

    /// Gives the rights that an open file has `needed`, and as many more as are in nobody's way.
    pub(super) fn grant(&mut self, session: SessionId, inode: InodeId, needed: Rights) -> Grant {
        let held = self.all.leases.rights(session, inode);
        let mut rights = held | needed;
        let is_recalled = self.all.recalls.contains(session, inode, RecallKind::Cache);
        let rivals = if rights.contains(Rights::WRITE) { Rights::all() } else { Rights::WRITE };
        // An orphan that is being reaped gets no lease: its holder could open it without asking.
        let (access, shown) = (self.table.access_of(session), self.table.shown(session, inode));
        let kind =
            self.table.kind_of(shown.inode).filter(|_| !self.reaping.contains(&inode) && access.reaches(shown.inode));
        let is_shared = kind == Some(Kind::File) && self.all.others(session, inode, rivals).next().is_some();
        let is_only_writer = is_shared && self.all.others(session, inode, Rights::WRITE).next().is_none();
        match kind {
            None => rights = Rights::empty(),
            Some(_) if !access.may_cache(shown.inode) || !self.table.is_leasable(session, shown) => {
                rights &= Rights::of_open(true)
            }
            Some(kind) if !is_shared && !is_recalled => rights |= self.spare_rights(session, inode, kind, rights),
            Some(_) => {}
        }
        if kind == Some(Kind::File) {
            self.end_turn(session, inode);
        }
        if !needed.is_empty() || rights.intersects(Rights::RECALLABLE) {
            self.expose_all(session, inode);
        }
        // Last, so that nothing is recorded if one of those steps was left out.
        self.record(session, inode, held, rights);
        if is_recalled {
            rights -= Rights::RECALLABLE;
        }
        if self.all.recalls.contains(session, inode, RecallKind::Range) {
            rights -= Rights::HOLD_RANGE;
        }
        if self.all.recalls.contains(session, inode, RecallKind::Deferred) {
            rights -= Rights::DEFER;
        }
        Grant { is_shared, is_only_writer, ..self.describe(session, inode, rights) }
    }

    /// A grant of these rights, with the state that they cover.
    fn describe(&self, session: SessionId, inode: InodeId, rights: Rights) -> Grant {
        let shown = rights.contains(Rights::CACHE).then(|| self.table.shown(session, inode));
        let facts = shown.and_then(|it| Some(it.facts(self.table.facts(it.inode)?)));
        let mut grant = Grant { inode: inode.0, rights: rights.bits(), ..facts.unwrap_or_default() };
        if grant.parent != 0 && self.table.access_of(session).is_root(inode) {
            grant.parent = inode.0;
        }
        [grant.withholds_files, grant.withholds_directories] =
            self.all.directories.withheld(session, inode, self.now_ms);
        if rights.contains(Rights::HOLD_RANGE) {
            (grant.range, grant.attr) =
                (Some(self.all.leases.ranges(session, inode).held), self.table.get_attr(inode).ok());
        }
        grant
    }

    fn spare_rights(&self, session: SessionId, inode: InodeId, kind: Kind, held: Rights) -> Rights {
        let (all, now_ms) = (&*self.all, self.now_ms);
        let is_claimed = all.claims.claimants(inode).any(|by| by != session) && !all.breaks(Sabotage::ClaimedGranted);
        let is_wanted = all.contests.is_wanted_by_other(session, inode, now_ms);
        let is_buffered = all.others(session, inode, Rights::BUFFERING).next().is_some();
        // Its outdated pages must be written through, and must not be read back from its buffers.
        let is_unsure = all.recalls.outdated(session, inode).next().is_some() || self.is_in_doubt(session, inode);
        if is_claimed || is_buffered || is_unsure || (held.is_empty() && !all.leases.has_room(session)) {
            Rights::empty()
        } else if held.contains(Rights::WRITE) && !is_wanted && !self.is_former_believed(session) {
            Rights::EXCLUSIVE
        } else if !all.contests.may_cache(session, inode, now_ms) {
            Rights::empty()
        } else if kind == Kind::File {
            Rights::CACHE | Rights::READ
        } else if is_wanted || self.is_switching() || !all.directories.may_cache(session, inode, now_ms) {
            Rights::empty()
        } else {
            Rights::CACHE
        }
    }
}
