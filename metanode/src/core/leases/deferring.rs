//! The right DEFER: a session changes inodes in its memory, and sends the changes later (R21, decision 23).

use super::Lessor;
use crate::sabotage::Sabotage;
use holdfast_common::limits::ACQUIRED_MAX;
use holdfast_common::{InodeId, Rights, SessionId};
use holdfast_proto::lease::{Acquire, Place, RecallKind};
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{Batch, DirectoryEntry, Grant, Grants, Kind, Prefetch};

/// Places with a name. A rename has two.
const NAMED_MAX: usize = 2;
/// Entries that are acquired along with a name. A program that removes one often goes on with the next.
const FOLLOWING_MAX: usize = 128;

impl Lessor<'_> {
    /// Gives the right DEFER wherever no other session has a lease. Waits for nothing (R18).
    pub(crate) fn acquire(&mut self, session: SessionId, op: &Acquire, prefetch: Option<&Prefetch>) -> Option<Grants> {
        let mut grants = self.begin_grants(session).filter(|_| self.defers(session))?;
        for (index, place) in op.places.iter().enumerate().take(ACQUIRED_MAX) {
            let mut grant = self.grant_deferring(session, InodeId(place.inode));
            if Rights::from_bits_truncate(grant.rights).contains(Rights::DEFER)
                && !place.name.is_empty()
                && index < NAMED_MAX
            {
                grant.names = self.entries_from(place);
            }
            grants.grants.extend(grant.names.iter().map(|entry| self.grant_deferring(session, InodeId(entry.inode))));
            grants.grants.push(grant);
        }
        let is_last_page = grants.grants.last().is_some_and(|grant| grant.names.len() <= FOLLOWING_MAX);
        if let Some(prefetch) = prefetch.filter(|_| is_last_page) {
            self.prefetch(session, prefetch, &mut grants.grants, Rights::DEFER, Self::grant_deferring);
        }
        grants.grants.retain(|grant| grant.rights != 0);
        Some(grants)
    }

    /// Adds the right to the grant of a file that a session has opened for writing, and may be about to truncate.
    pub(crate) fn offer_to_writer(&mut self, session: SessionId, grant: &mut Grant) {
        if Rights::from_bits_truncate(grant.rights).contains(Rights::HOLD_BACK) && self.defers(session) {
            self.add_deferring(session, grant);
        }
    }

    fn defers(&self, session: SessionId) -> bool {
        self.table.may_defer(session) && !self.table.volume().is_replica_for(session)
    }

    fn entries_from(&self, place: &Place) -> Vec<DirectoryEntry> {
        let directory = InodeId(place.inode);
        let first = self.table.entry(directory, &place.name);
        let page =
            (first.inode != 0).then(|| self.table.read_directory(directory, first.cookie, FOLLOWING_MAX, false).ok());
        std::iter::once(first).chain(page.flatten().into_iter().flat_map(|page| page.entries)).collect()
    }

    fn grant_deferring(&mut self, session: SessionId, inode: InodeId) -> Grant {
        let mut grant = self.grant(session, inode, Rights::empty());
        self.add_deferring(session, &mut grant);
        grant
    }

    fn add_deferring(&mut self, session: SessionId, grant: &mut Grant) {
        let inode = InodeId(grant.inode);
        // A mount cannot predict the refusals of Object Lock.
        if Rights::from_bits_truncate(grant.rights).contains(Rights::CACHE)
            && !self.table.is_retained(inode)
            && self.table.is_predictable(session, inode)
            && self.table.access_of(session).may_defer(inode)
            && self.is_alone(session, inode)
        {
            self.add_rights(session, inode, Rights::DEFER);
            grant.rights |= Rights::DEFER.bits();
        }
    }

    /// Whether no other mount or kernel can show anything of the inode, or is about to.
    fn is_alone(&self, session: SessionId, inode: InodeId) -> bool {
        let all = &*self.all;
        all.others(session, inode, Rights::all()).next().is_none()
            && all.leases.showing_names(inode, inode, self.now_ms).all(|holder| holder == session)
            && all.claims.claimants(inode).all(|by| by == session)
            && !all.recalls.contains(session, inode, RecallKind::Deferred)
            && !all.contests.is_wanted_by_other(session, inode, self.now_ms)
            && !self.is_in_doubt(session, inode)
            && !self.is_former_believed(session)
    }

    /// Records the leases that a session has assumed on the inodes of a batch, before anybody else can find them.
    /// A late copy of the batch must not bring back what was recalled since.
    pub(super) fn lease_created(&mut self, session: SessionId, batch: &Batch) {
        for change in &batch.changes {
            let inode = InodeId(change.new_inode);
            if let Some(Op::Create(op)) = change.op()
                && self.table.is_reserved_for(session, inode)
            {
                self.add_rights(session, inode, Rights::of_deferred_create(op.kind() == Kind::File, op.open));
            }
        }
    }

    /// Recalls another session's right DEFER. False if none has it.
    pub(super) fn recall_deferred(&mut self, asker: SessionId, inode: InodeId) -> bool {
        let holder = self.all.others(asker, inode, Rights::DEFER).next();
        let holder = holder.filter(|_| !self.all.breaks(Sabotage::DeferredNotFetched));
        holder.inspect(|holder| self.send_once(*holder, inode, RecallKind::Deferred)).is_some()
    }
}
