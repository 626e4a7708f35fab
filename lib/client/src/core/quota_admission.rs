//! Reserves quota before a write is accepted, and returns what is unused (R29). A *payer* stands for the quotas of a file (decision 26).

use super::effects::OpId;
use super::inode::Freeze;
use super::operations::State;
use super::pending::{PendingWrite, Share};
use super::writing::Step;
use super::{Asker, Core};
use crate::Error;
use bytes::Bytes;
use holdfast_common::limits::PAGE_BYTES;
use holdfast_common::{FileOffset, InodeId};
use holdfast_proto::meta::{Code, MutateResponse, ReadResponse, ReserveQuota, StatFs, mutation, read_request};
use std::time::Duration;

/// A file may have been moved, or have a new owner.
const PAYER_VALIDITY: Duration = Duration::from_secs(1);

impl Core {
    /// `None` while the leader is asked, or data that was charged to another payer is flushed.
    fn find_payer(&mut self, op: OpId, write: &PendingWrite) -> Result<Option<Bytes>, Error> {
        let (rules, (_, file)) = (self.heeding.rules, self.files.opened(write.handle)?);
        let (id, told) = (
            file.id,
            file.payer.told.clone().filter(|(_, barrier, until)| *barrier == rules.barrier && self.now < *until),
        );
        match if rules.has_quotas { told.map(|(payer, ..)| payer) } else { Some(Bytes::new()) } {
            Some(payer) if payer == file.payer.charged || file.is_clean() => {
                file.payer.charged.clone_from(&payer);
                return Ok(Some(payer));
            }
            Some(_) => self.freeze(id, Freeze::All),
            None if !self.quotas.begin_finding_payer() => {}
            None => {
                _ = self.ask(
                    read_request::Op::StatFs(StatFs { inode: id.0, with_freeing: false }),
                    Asker::Payer(op, id, rules.barrier),
                )
            }
        }
        Ok(None)
    }

    pub(super) fn payer_answered(
        &mut self,
        op: OpId,
        inode: InodeId,
        barrier: u64,
        answer: Result<ReadResponse, Error>,
    ) {
        self.quotas.end_finding_payer();
        match (answer, self.files.inode(inode)) {
            // A copy, so that it does not keep the whole response in memory.
            (Ok(it), Some(file)) => {
                file.payer.told = Some((Bytes::copy_from_slice(&it.payer), barrier, self.now + PAYER_VALIDITY))
            }
            (Err(error), _) if self.writers.contains(&op) => self.fail(op, error),
            _ => {}
        }
    }

    pub(super) fn find_quota(&mut self, op: OpId, write: &mut PendingWrite) -> Step {
        match self.find_payer(op, write) {
            Ok(Some(payer)) if payer == write.payer => {}
            Ok(Some(payer)) => (write.payer, write.share) = (payer, Share::Fresh),
            Ok(None) => return Step::Waits,
            Err(error) => return Step::Fails(error),
        }
        if self.quotas.of(&write.payer).fits(write.charge_bytes) {
            return Step::Admitted;
        }
        match write.share {
            // Another change of the reservation is under way: this one follows its answer.
            Share::Fresh if self.quotas.is_changing() || self.quotas.of(&write.payer).is_recalled() => {}
            Share::Fresh => {
                let slack_bytes = self.quotas.of(&write.payer).slack_bytes(write.charge_bytes, self.now);
                write.share = if slack_bytes > 0 { Share::AskedMore } else { Share::Asked };
                self.ask_quota(op, &write.payer, write.charge_bytes, slack_bytes, None);
            }
            Share::Flushing if self.quotas.of(&write.payer).charged_bytes() == 0 => {
                let inode = match self.files.opened(write.handle) {
                    Ok((_, inode)) => inode,
                    Err(error) => return Step::Fails(error),
                };
                let (id, from) = (inode.id, inode.offset_of(write.at).0);
                let at = FileOffset(from - from % u64::from(PAGE_BYTES));
                write.share = Share::Counting { at, unmapped: 0 };
                let length = write.data.len() as u64 + u64::from(PAGE_BYTES) * 2;
                self.ask_map_for(op, id, at, length);
            }
            Share::AskedMore | Share::Asked | Share::Flushing | Share::Counting { .. } | Share::AskedExactly => {}
        }
        Step::Waits
    }

    /// With `needed_for`, the need is exact, and the leader reclaims quota for it.
    fn ask_quota(&mut self, op: OpId, payer: &Bytes, more_bytes: u64, slack_bytes: u64, needed_for: Option<InodeId>) {
        let (request, flushed_before) = self.quotas.begin_raise(payer, more_bytes, slack_bytes);
        let request = ReserveQuota { needed_for: needed_for.map_or(0, |it| it.0), ..request };
        self.mutate(mutation::Op::ReserveQuota(request), Asker::Quota { op, payer: payer.clone(), flushed_before });
    }

    pub(super) fn pending(&mut self, op: OpId) -> Option<&mut PendingWrite> {
        match self.operations.get_mut(&op).map(|operation| &mut operation.state) {
            Some(State::Writing(write)) => Some(write),
            _ => None,
        }
    }

    pub(super) fn quota_answered(
        &mut self,
        op: OpId,
        payer: &Bytes,
        flushed_before: u64,
        answer: Result<MutateResponse, Error>,
    ) {
        let (is_reclaiming, now) = (answer.as_ref().is_ok_and(|it| it.is_reclaiming), self.now);
        let reserved_bytes = answer.as_ref().ok().filter(|_| !is_reclaiming).map(|it| it.reserved_bytes);
        self.quotas.end_raise(payer, reserved_bytes, flushed_before);
        let refused = match answer {
            Ok(_) => is_reclaiming,
            Err(Error::Refused { code: Code::Quota, .. }) => true,
            Err(error) => return self.fail(op, error),
        };
        let Some(write) = self.pending(op) else { return };
        let (share, charge_bytes) = (write.share, write.charge_bytes);
        match share {
            // Raised, and yet too little: commits crossed it.
            Share::AskedMore | Share::Asked | Share::AskedExactly if !refused => write.share = Share::Fresh,
            Share::AskedMore => {
                write.share = Share::Asked;
                self.quotas.of(payer).reduce_slack();
                self.ask_quota(op, payer, charge_bytes, 0, None);
            }
            Share::Asked => {
                write.share = Share::Flushing;
                self.freeze_everything();
            }
            Share::AskedExactly if is_reclaiming && write.pause(now) => write.share = Share::Flushing,
            Share::AskedExactly => self.fail(op, Error::Quota),
            Share::Fresh | Share::Flushing | Share::Counting { .. } => {}
        }
    }

    /// A part of the map tells how much of the write is mapped already.
    pub(super) fn exact_charge(&mut self, op: OpId, response: &ReadResponse) {
        let page = u64::from(PAGE_BYTES);
        let Some(write) = self.pending(op) else { return };
        let (payer, handle, write_at, length) = (write.payer.clone(), write.handle, write.at, write.data.len() as u64);
        let Share::Counting { at: FileOffset(mut at), mut unmapped } = write.share else { return };
        let inode = match self.files.opened(handle) {
            Ok((_, inode)) => inode,
            Err(error) => return self.fail(op, error),
        };
        let (id, from) = (inode.id, inode.offset_of(write_at).0);
        let end = (from + length).next_multiple_of(page);
        let Some(map) = &response.map else { return self.fail(op, super::missing()) };
        if end < at {
            // The file was cut meanwhile, and an append goes elsewhere: it is counted anew.
            if let Some(write) = self.pending(op) {
                write.share = Share::Fresh;
            }
            return;
        }
        let covered_to = map.offset.saturating_add(map.covered_bytes).max(at + page);
        for extent in &map.extents {
            let first = (extent.file_offset / page * page).clamp(at, end);
            unmapped += first - at;
            at = (extent.file_offset + extent.length_bytes).next_multiple_of(page).clamp(first, end);
        }
        let stop = (covered_to / page * page).clamp(at, end);
        unmapped += stop - at;
        if stop < end {
            if let Some(write) = self.pending(op) {
                write.share = Share::Counting { at: FileOffset(stop), unmapped };
            }
            return self.ask_map_for(op, id, FileOffset(stop), end - stop);
        }
        if let Some(write) = self.pending(op) {
            (write.share, write.charge_bytes) = (Share::AskedExactly, unmapped);
        }
        if unmapped > 0 && !self.quotas.is_changing() {
            self.ask_quota(op, &payer, unmapped, 0, Some(id));
        } else if unmapped > 0
            && let Some(write) = self.pending(op)
        {
            // Counted again behind the change that is under way.
            write.share = Share::Flushing;
        }
    }

    /// Starts flushing the data that keeps a recalled reservation from being returned.
    pub(super) fn flush_recalled(&mut self) {
        if !self.quotas.has_recalls() {
            return;
        }
        for id in self.dirty.iter().map(|(_, id)| *id).collect::<Vec<_>>() {
            if self.files.get(id).is_some_and(|file| self.quotas.of(&file.payer.charged).is_recalled()) {
                self.freeze(id, Freeze::All);
            }
        }
    }

    pub(super) fn return_recalled(&mut self) {
        if let Some(request) = self.requests.session().and_then(|_| self.quotas.begin_recalled_return(self.now)) {
            self.mutate(mutation::Op::ReserveQuota(request), Asker::QuotaReturn);
        }
    }

    /// An idle mount keeps no quota from others.
    pub(super) fn return_quota(&mut self) {
        let waiting =
            self.writers.front().copied().map(|op| self.pending(op).map(|it| it.payer.clone()).unwrap_or_default());
        if let Some(request) = self.quotas.begin_return(self.now, self.requests.session().is_some(), waiting.as_ref()) {
            self.mutate(mutation::Op::ReserveQuota(request), Asker::QuotaReturn);
        }
    }
}
