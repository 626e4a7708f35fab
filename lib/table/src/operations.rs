//! The changes that an entry can make. Each checks its preconditions, and then changes the [owners](crate::state) that it spans.

pub(crate) mod acl;
pub(crate) mod actors;
pub(crate) mod allocate;
pub(crate) mod attributes;
pub(crate) mod batch;
pub(crate) mod cloning;
pub(crate) mod commit;
pub(crate) mod copy;
pub(crate) mod extents;
pub(crate) mod feed;
pub(crate) mod file_events;
pub(crate) mod holds;
mod interference;
pub(crate) mod journal;
pub(crate) mod manage;
pub(crate) mod moves;
pub(crate) mod namespace;
pub(crate) mod object_lock;
mod purge_rules;
pub(crate) mod quota;
pub(crate) mod remap;
pub(crate) mod removal;
pub(crate) mod rename;
pub(crate) mod repack;
pub(crate) mod replica;
pub(crate) mod sessions;
pub(crate) mod snapshots;
pub(crate) mod storage;
pub(crate) mod transact;
pub(crate) mod trash;
pub(crate) mod uses;
pub(crate) mod versions;
pub(crate) mod write_off;
mod xattr;

use crate::queries::bucket::Store;
use crate::state::ages::Stamper;
use crate::state::{Footprint, is_tenure_refusal};
use crate::{Broken, Fault, Outcome, Table, broken, refusal};
use holdfast_common::{InodeId, SessionId};
use holdfast_proto::effects::Effect;
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{Code, Locking, MutateResponse};
use holdfast_proto::volume::manage::Change;
use holdfast_proto::volume::{Actor, Manage};
use std::collections::{BTreeMap, BTreeSet};

impl Table {
    /// Runs the operation; a refusal becomes its response.
    pub(crate) fn execute(&mut self, op: &Op, session: SessionId, now_ns: i64) -> Result<MutateResponse, Broken> {
        let (ignores_quotas, effects) = (self.volume.is_rolling_back(session), op.effects());
        let before = (self.is_limited(&effects) && !ignores_quotas).then(|| self.clone());
        self.scratch.ignores_quotas = ignores_quotas;
        self.scratch.stamper = self.stamper_for(session, now_ns);
        (self.scratch.store, self.scratch.any_store) = self.stores_for(session);
        self.scratch.is_mirroring =
            self.scratch.any_store.is_some() && (self.volume.is_receiver(session) || self.volume.is_rewriting(session));
        let outcome = self.dispatch(op, &effects, session, now_ns);
        let Scratch { footprints, trashed, actor, .. } = std::mem::take(&mut self.scratch);
        self.scratch.actor = actor;
        trashed.into_iter().for_each(|inode| self.recount_trashed(inode));
        if !self.book(footprints)?
            && outcome.is_ok()
            && let Some(before) = before
        {
            *self = before;
            return Ok(refusal(Code::Quota));
        }
        match outcome {
            // Background work takes a new time for a change, and would survey the table again.
            Ok(response) if matches!(op, Op::Maintain(Manage { change: Some(Change::Tick(_)) })) => Ok(response),
            Ok(response) if is_tenure_refusal(op, &response) => Ok(response),
            Ok(response) => {
                // A batch may have brought later times.
                let brought_ns = if matches!(op, Op::Batch(_)) { self.last_time_ns() } else { now_ns };
                self.volume.set_last_time(brought_ns.max(now_ns));
                Ok(response)
            }
            Err(Fault::Refused(code)) => Ok(refusal(code)),
            Err(Fault::Denied(denial)) if self.stores_kinds() => Ok(denial.into()),
            Err(Fault::Denied(denial)) => Ok(MutateResponse { reason: 0, ..denial.into() }),
            Err(Fault::Broken(broken)) => Err(broken),
        }
    }

    pub(crate) fn dispatch(
        &mut self,
        op: &Op,
        effects: &[Effect<'_>],
        session: SessionId,
        now_ns: i64,
    ) -> Outcome<MutateResponse> {
        self.check_guards(op, effects, session, false)?;
        let level = self.feature_level();
        let response = match op {
            Op::Manage(op) | Op::Maintain(op) => self.manage(op, session, now_ns),
            Op::OpenSession(op) => self.open_session(op, now_ns),
            Op::BindSession(op) => self.bind_session(op),
            Op::CloseSession(_) => Ok(self.end_session(session).map(|()| MutateResponse::default())?),
            Op::Create(op) => self.create(op, now_ns),
            Op::Link(op) => self.link(op, now_ns),
            Op::Unlink(op) => self.unlink(op, now_ns),
            Op::Rename(op) => self.rename(op, now_ns),
            Op::SetAttr(op) => self.set_attr(op, now_ns),
            Op::Commit(op) => self.commit(op, session, now_ns),
            Op::Fallocate(op) => self.fallocate(op, now_ns),
            Op::SetXattr(op) => self.set_xattr(op, now_ns),
            Op::RemoveXattr(op) => self.remove_xattr(op, now_ns),
            Op::SetAcl(op) => self.set_acl(op, now_ns),
            Op::Protect(op) => self.protect(op, now_ns),
            Op::SetStorage(op) => self.set_storage(op),
            Op::CopyRange(op) => self.copy_range(op, now_ns),
            Op::NoteAccesses(op) => self.note_accesses(op, now_ns),
            Op::ReserveChunks(op) => self.reserve_chunks(op, session),
            Op::ReserveInodes(op) => self.reserve_inodes(op, session),
            Op::Batch(op) => self.batch(op, session, now_ns),
            Op::Transact(op) => self.transact(op, session, now_ns),
            Op::ReserveQuota(op) => self.reserve_quota(op, session),
            Op::Refuse(op) if op.is_recalling && self.gives_leases() => Err(Code::Recalling.into()),
            Op::Refuse(_) => Err(Code::NoSpace.into()),
            Op::ExpireSessions(op) => self.expire_sessions(op),
            Op::MarkSessions(op) => self.mark_sessions(op),
            Op::ReapOrphans(op) => self.reap_orphans(op, now_ns),
            Op::AddGroups(op) => self.chunks.groups_mut().add_groups(op, level),
            Op::VacateSlot(op) => self.chunks.groups_mut().vacate_slot(op, level),
            Op::SetGroupState(op) => self.chunks.groups_mut().set_group_state(op, level),
            Op::ForgetChunks(op) => self.chunks.forget_chunks(op, level),
            Op::RaiseFloor(op) => self.chunks.raise_floor(op),
            Op::Configure(op) => self.configure(op, now_ns),
            Op::RaiseFeatureLevel(op) => self.raise_feature_level(op, now_ns),
            Op::FreeDead(op) => self.free_dead(op, now_ns),
            Op::Swept(op) => self.chunks.swept(op, level),
            Op::AssignSlot(op) => self.chunks.groups_mut().assign_slot(op, level),
            Op::FillSlot(op) => self.chunks.groups_mut().fill_slot(op, level),
            Op::TakeChunks(op) => self.chunks.take_chunks(&op.kept, level),
            Op::Repack(op) => self.repack(op, now_ns),
            Op::MoveDisk(op) => self.chunks.groups_mut().move_disk(op, level),
            Op::ChangeHold(op) => self.chunks.change_hold(op, now_ns, level),
            Op::ExpireHolds(op) => self.expire_holds(op, now_ns),
            Op::Import(_) => Ok(broken("an import has a session")?),
        }?;
        self.note_interference(effects, session);
        self.feed(op, effects, &response, session, now_ns);
        Ok(response)
    }
}

/// State of the entry that is being applied; empty between entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Scratch {
    /// Its author, if anything records that.
    pub(crate) actor: Option<Box<Actor>>,
    /// The time of a batch's entry. Data that its changes free is kept from then on, although they are dated earlier (R5).
    pub(crate) batch_ns: Option<i64>,
    /// It has the entry's time, also for the changes of a batch, which a mount has dated.
    pub(crate) stamper: Stamper,
    /// The entry moves data without changing any file.
    pub(crate) is_relocating: bool,
    /// Of a transaction whose sender knows Object Lock.
    pub(crate) locking: Option<Box<Locking>>,
    /// The bucket's `.s3`, if its author knows only files.
    pub(crate) store: Option<Store>,
    /// The same directory for any author. That of a copy may not have its settings yet.
    pub(crate) any_store: Option<InodeId>,
    /// Its author makes the bucket equal to a snapshot, and sets all permissions itself.
    pub(crate) is_mirroring: bool,
    /// The extents that it has copied into versions.
    pub(crate) copied_count: usize,
    /// The inodes in the trash that it has changed.
    pub(crate) trashed: BTreeSet<InodeId>,
    /// The entry belongs to a rollback, which has checked its final usage.
    pub(crate) ignores_quotas: bool,
    /// The entry runs on a copy to measure its demand, and the volume's quota does not refuse it.
    pub(crate) is_trial: bool,
    /// The last search for the snapshot that keeps a file's data, and its result.
    pub(crate) keeper: Option<((InodeId, u64), Option<u64>)>,
    /// The saved extents and holes in the ranges that it has changed.
    pub(crate) saved_count: usize,
    /// Of the inodes that it has changed, from before.
    pub(crate) footprints: BTreeMap<InodeId, Footprint>,
}
