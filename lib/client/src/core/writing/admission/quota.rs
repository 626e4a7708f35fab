//! Reserves quota before a write is accepted, and returns what is unused (R29). A *payer* stands for the quotas of a file (decision 26).

use super::Admission;
use super::pending::Share;
use crate::Error;
use crate::core::files::inode::Freeze;
use crate::core::{Asker, Core, MutateResult, OpId, PendingWrite, ReadResult, missing};
use bytes::Bytes;
use holdfast_common::limits::PAGE_BYTES;
use holdfast_common::{FileOffset, InodeId};
use holdfast_proto::meta::{Attr, Code, ReadResponse, ReserveQuota, SetAttr, StatFs, mutation, read_request};
use std::time::Duration;

/// A file may have been moved, or have a new owner.
const PAYER_VALIDITY: Duration = Duration::from_secs(1);

impl Core {
    /// `None` while the leader is asked, or data that was charged to another payer is flushed.
    fn find_payer(&mut self, op: OpId, write: &PendingWrite) -> Result<Option<Bytes>, Error> {
        let (rules, (_, file)) = (self.rules.current(), self.files.opened(write.handle)?);
        let told = file.payer.told.clone().filter(|(_, barrier, until)| *barrier == rules.barrier && self.now < *until);
        let id = file.id;
        match if rules.has_quotas { told.map(|(payer, ..)| payer) } else { Some(Bytes::new()) } {
            Some(payer) if payer == file.payer.charged || file.is_clean() => {
                file.payer.charged.clone_from(&payer);
                return Ok(Some(payer));
            }
            Some(_) => self.writeback.freeze(id, Freeze::All, &mut self.files),
            None if !std::mem::replace(&mut self.admission.is_finding_payer, true) => {
                let question = read_request::Op::StatFs(StatFs { inode: id.0, with_freeing: false });
                self.ask(question, Asker::Payer(op, id, rules.barrier));
            }
            None => {}
        }
        Ok(None)
    }

    /// Gives a new file the payer of its directory, so that its first write asks nothing.
    pub(in crate::core) fn inherit_payer(&mut self, id: InodeId) {
        let rules = self.rules.current();
        if let Some(file) = self.files.inode(id).filter(|it| rules.has_only_directory_quotas && it.is_new())
            && let Some(payer) = file.name.as_ref().and_then(|name| self.cache.payer_below(name.parent, rules.barrier))
        {
            file.payer.told = Some((payer.clone(), rules.barrier, self.now + PAYER_VALIDITY));
        }
    }

    /// Whether a file that moves between two directories may come under other quotas. The table must then see its data, or
    /// repeated moves would exceed a limit without bound.
    pub(crate) fn may_cross_quotas(&self, from: InodeId, to: InodeId) -> bool {
        let rules = self.rules.current();
        let payer = |directory| self.cache.payer_below(directory, rules.barrier);
        rules.has_quotas && from != to && (payer(from).is_none() || payer(from) != payer(to))
    }

    /// The same for a change of the owner or the group.
    pub(in crate::core) fn may_change_quotas(&self, set: &SetAttr) -> bool {
        let rules = self.rules.current();
        let keeps = |attr: Attr| set.uid.is_none_or(|it| it == attr.uid) && set.gid.is_none_or(|it| it == attr.gid);
        rules.has_quotas
            && !rules.has_only_directory_quotas
            && !self.cache.last_attributes(InodeId(set.inode)).is_some_and(keeps)
    }

    /// Writes after a change that moves a file to other quotas ask for its payer again.
    pub(in crate::core) fn forget_payers(&mut self, change: &mutation::Op) {
        let is_moved = match change {
            mutation::Op::Rename(op) => self.may_cross_quotas(InodeId(op.parent), InodeId(op.new_parent)),
            mutation::Op::SetAttr(op) => op.uid.or(op.gid).is_some() && self.may_change_quotas(op),
            _ => false,
        };
        if is_moved {
            self.files.inodes().for_each(|file| file.payer.told = None);
        }
    }

    pub(in crate::core) fn payer_answered(&mut self, op: OpId, inode: InodeId, barrier: u64, answer: ReadResult) {
        self.admission.is_finding_payer = false;
        match (answer, self.files.inode(inode)) {
            // A copy, so that it does not keep the whole response in memory.
            (Ok(it), Some(file)) => {
                file.payer.told = Some((Bytes::copy_from_slice(&it.payer), barrier, self.now + PAYER_VALIDITY))
            }
            (Err(error), _) if self.admission.writers.contains(&op) => self.fail(op, error),
            _ => {}
        }
    }

    pub(super) fn find_quota(&mut self, op: OpId, write: &mut PendingWrite) -> Result<bool, Error> {
        let Some(payer) = self.find_payer(op, write)? else { return Ok(false) };
        if payer != write.payer {
            (write.payer, write.share) = (payer, Share::Fresh);
        }
        let (is_changing, quota) = (self.admission.quotas.is_changing(), self.admission.quotas.of(&write.payer));
        if quota.fits(write.charge_bytes) {
            return Ok(true);
        }
        match write.share {
            // Another change of the reservation is under way: this one follows its answer.
            Share::Fresh if is_changing || quota.is_recalled() => {}
            Share::Fresh => {
                let slack_bytes = quota.slack_bytes(write.charge_bytes, self.now);
                write.share = if slack_bytes > 0 { Share::AskedMore } else { Share::Asked };
                self.ask_quota(op, &write.payer, write.charge_bytes, slack_bytes, None);
            }
            Share::Flushing if quota.charged_bytes() == 0 => {
                let (_, inode) = self.files.opened(write.handle)?;
                let (id, from) = (inode.id, inode.offset_of(write.at).0);
                let at = FileOffset(from - from % u64::from(PAGE_BYTES));
                write.share = Share::Counting { at, unmapped: 0 };
                let length = write.data.len() as u64 + u64::from(PAGE_BYTES) * 2;
                self.ask_map_for(op, id, at, length);
            }
            Share::AskedMore | Share::Asked | Share::Flushing | Share::Counting { .. } | Share::AskedExactly => {}
        }
        Ok(false)
    }

    /// With `needed_for`, the need is exact, and the leader reclaims quota for it.
    fn ask_quota(&mut self, op: OpId, payer: &Bytes, more_bytes: u64, slack_bytes: u64, needed_for: Option<InodeId>) {
        let (request, flushed_before) = self.admission.quotas.begin_raise(payer, more_bytes, slack_bytes);
        let request = ReserveQuota { needed_for: needed_for.map_or(0, |it| it.0), ..request };
        self.mutate(mutation::Op::ReserveQuota(request), Asker::Quota { op, payer: payer.clone(), flushed_before });
    }

    pub(in crate::core) fn quota_answered(
        &mut self,
        op: OpId,
        payer: &Bytes,
        flushed_before: u64,
        answer: MutateResult,
    ) {
        let (is_reclaiming, now) = (answer.as_ref().is_ok_and(|it| it.is_reclaiming), self.now);
        let reserved_bytes = answer.as_ref().ok().filter(|_| !is_reclaiming).map(|it| it.reserved_bytes);
        self.admission.quotas.end_raise(payer, reserved_bytes, flushed_before);
        let refused = match answer {
            Ok(_) => is_reclaiming,
            Err(Error::Refused { code: Code::Quota, .. }) => true,
            Err(error) => return self.fail(op, error),
        };
        let Some(write) = self.operations.write_mut(op) else { return };
        let (share, charge_bytes) = (write.share, write.charge_bytes);
        match share {
            // Raised, and yet too little: commits crossed it.
            Share::AskedMore | Share::Asked | Share::AskedExactly if !refused => write.share = Share::Fresh,
            Share::AskedMore => {
                write.share = Share::Asked;
                self.admission.quotas.of(payer).reduce_slack();
                self.ask_quota(op, payer, charge_bytes, 0, None);
            }
            Share::Asked => {
                write.share = Share::Flushing;
                self.writeback.freeze_everything(&mut self.files);
            }
            Share::AskedExactly if is_reclaiming && write.pause(now) => write.share = Share::Flushing,
            Share::AskedExactly => self.fail(op, Error::Quota),
            Share::Fresh | Share::Flushing | Share::Counting { .. } => {}
        }
    }

    /// Counts the unmapped pages under a write in the next part of the file's map, and reserves exactly those.
    pub(in crate::core) fn exact_charge(&mut self, op: OpId, response: &ReadResponse) {
        let page = u64::from(PAGE_BYTES);
        let Some(write) = self.operations.write_mut(op) else { return };
        let Share::Counting { at: FileOffset(mut at), mut unmapped } = write.share else { return };
        let (id, from) = match self.files.opened(write.handle) {
            Ok((_, inode)) => (inode.id, inode.offset_of(write.at).0),
            Err(error) => return self.fail(op, error),
        };
        let end = (from + write.data.len() as u64).next_multiple_of(page);
        let Some(map) = &response.map else { return self.fail(op, missing()) };
        if end < at {
            // The file was truncated meanwhile, so an append goes elsewhere.
            return write.share = Share::Fresh;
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
            write.share = Share::Counting { at: FileOffset(stop), unmapped };
            return self.ask_map_for(op, id, FileOffset(stop), end - stop);
        }
        (write.share, write.charge_bytes) = (Share::AskedExactly, unmapped);
        if unmapped > 0 && self.admission.quotas.is_changing() {
            // It is counted again after the change in flight.
            write.share = Share::Flushing;
        } else if unmapped > 0 {
            let payer = write.payer.clone();
            self.ask_quota(op, &payer, unmapped, 0, Some(id));
        }
    }

    pub(in crate::core) fn return_recalled(&mut self) {
        if let Some(request) =
            self.requests.session().and_then(|_| self.admission.quotas.begin_recalled_return(self.now))
        {
            self.mutate(mutation::Op::ReserveQuota(request), Asker::QuotaReturn);
        }
    }

    /// Returns unused quota, so that an idle mount keeps none from others.
    pub(in crate::core) fn return_quota(&mut self) {
        let Admission { writers, quotas, .. } = &mut self.admission;
        let waiting = writers.front().map(|op| self.operations.write(*op).map_or(Bytes::new(), |it| it.payer.clone()));
        if let Some(request) = quotas.begin_return(self.now, self.requests.session().is_some(), waiting.as_ref()) {
            self.mutate(mutation::Op::ReserveQuota(request), Asker::QuotaReturn);
        }
    }

    /// Flushes the data that keeps a recalled reservation from being returned.
    pub(in crate::core) fn flush_recalled(&mut self) {
        let quotas = &mut self.admission.quotas;
        if quotas.has_recalls() {
            self.writeback.freeze_where(&mut self.files, &mut |file| quotas.of(&file.payer.charged).is_recalled());
        }
    }
}
