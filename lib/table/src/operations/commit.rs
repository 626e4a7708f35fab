//! Commits: ranges of many files are mapped to chunks whose shards are durable (D1, R2). Atomic per file.
//!
//! First every chunk record is judged; then each file, against the state the files before it left; last, chunks of the
//! request that no file took go to the freed list, so that their shards are deleted.

use crate::guards::modes::check_commit;
use crate::level::{CONTENTION_LEVEL, STRICT_LEVEL};
use crate::records::{Inode, Run};
use crate::sabotage::Sabotage;
use crate::state::{PAGE, detached};
use crate::{Fault, Outcome, Table};
use holdfast_common::limits::{COMMIT_EXTENTS_MAX, FILE_BYTES_MAX};
use holdfast_common::{ChunkId, InodeId, SessionId};
use holdfast_proto::meta::{Code, Commit, CommitResult, Extent, FileCommit, Kind, MutateResponse};
use std::collections::BTreeMap;

/// Verdict on a chunk of a commit: its length if files may use it, or the refusal.
type Verdicts = BTreeMap<u64, Result<u32, Code>>;

impl Table {
    pub(crate) fn commit(&mut self, op: &Commit, session: SessionId, now_ns: i64) -> Outcome<MutateResponse> {
        let extents_count: usize = op.files.iter().map(|file| file.extents.len()).sum();
        if op.files.len().max(op.chunks.len()).max(extents_count) > COMMIT_EXTENTS_MAX {
            return Err(Code::Invalid.into());
        }
        for file in &op.files {
            self.extents.may_cut(InodeId(file.inode), self.pieces_max.0)?;
            if self.scratch.store.is_some() && self.access_of(session).check_write(file.inode).is_ok() {
                self.prepare_content(InodeId(file.inode), self.harm_of_commit(file), now_ns)?;
            }
        }
        let mut budget = self.pieces_budget();
        let mut verdicts = Verdicts::new();
        let mut touched: Vec<ChunkId> = Vec::with_capacity(op.chunks.len());
        for record in &op.chunks {
            let mut verdict = self.chunks.accept_chunk(
                record,
                Some((&mut self.sessions, session)),
                &mut touched,
                self.volume.feature_level(),
            )?;
            if verdicts.contains_key(&record.chunk) {
                verdict = Err(Code::Invalid);
            }
            verdicts.insert(record.chunk, verdict);
        }
        let mut commits = Vec::with_capacity(op.files.len());
        for file in &op.files {
            commits.push(match self.commit_file(file, session, &verdicts, (&mut budget, &mut touched), now_ns) {
                Ok(attr) => attr,
                Err(Fault::Refused(code)) => self.refused_file(InodeId(file.inode), code),
                Err(Fault::Denied(denial)) => CommitResult { code: denial.commit_code().into(), attr: None },
                Err(Fault::Broken(broken)) => return Err(broken.into()),
            });
        }
        self.chunks.free_emptied(&touched, now_ns)?;
        Ok(MutateResponse { commits, ..MutateResponse::default() })
    }

    /// Carries the attributes that the file has now: the client goes on under the present truncate generation (R9).
    fn refused_file(&self, id: InodeId, code: Code) -> CommitResult {
        let attr = self
            .namespace
            .inodes()
            .get(&id)
            .filter(|_| self.feature_level() >= STRICT_LEVEL)
            .map(|inode| inode.attr(id));
        CommitResult { code: code.into(), attr }
    }

    fn commit_file(
        &mut self,
        file: &FileCommit,
        session: SessionId,
        verdicts: &Verdicts,
        (budget, touched): (&mut usize, &mut Vec<ChunkId>),
        now_ns: i64,
    ) -> Outcome<CommitResult> {
        let id = InodeId(file.inode);
        self.access_of(session).check_write(id.0)?;
        self.lock_guard().check_unlocked(id.0, session)?;
        let inode = self.view().inode(id)?;
        if inode.kind != Kind::File {
            return Err(Code::Invalid.into());
        }
        let appended = (file.appends && self.gives_leases()).then(|| at_end(file, &inode));
        let file = appended.as_ref().unwrap_or(file);
        let was_held_back = file.was_held_back && self.gives_leases();
        // Else a mount that truncates again and again would starve the writers of all others.
        let follows_any = file.is_written_through && self.feature_level() >= CONTENTION_LEVEL;
        let is_former = inode.truncate_generation != file.truncate_generation && !follows_any;
        if is_former && !self.breaks(Sabotage::TruncatedCommitsTaken) {
            return Err(Code::Truncated.into());
        }
        let size_bytes = inode.size_bytes.max(file.size_at_least);
        if file.inline.is_some() {
            self.chunks.judge_inline(file, self.feature_level())?;
            check_extents(&file.extents, size_bytes, |it| {
                (it.chunk == 0).then_some(it.length_bytes).ok_or(Code::Invalid)
            })?;
        } else {
            let length_of = |it: &Extent| (*verdicts.get(&it.chunk).ok_or(Code::Invalid)?).map(u64::from);
            check_extents(&file.extents, size_bytes, length_of)?;
        }
        let ranges = file.extents.iter().map(|extent| (extent.file_offset, extent.file_offset + extent.length_bytes));
        check_commit(self.view(), &self.extents, session, file)?;
        let harm = self.harm_of_commit(file);
        self.may_keep_content(id, harm)?;
        self.consume_quota(session, file)?;
        self.keep_content(id, harm, now_ns)?;
        let mut inlines = file.inlines().filter(|_| file.inline.is_some());
        for extent in &file.extents {
            let length_bytes = u32::try_from(extent.length_bytes).map_err(|_| Code::Invalid)?;
            let span = extent.file_offset..extent.file_offset + extent.length_bytes;
            if self.charge_saved(id, |_| span.clone()).is_some() {
                self.edit_map(id, touched, |map| map.defer(span.clone()))?;
            }
            let chunk = match inlines.next() {
                Some(inline) => self.chunks.add_inline(id, span, detached(inline)),
                None => ChunkId(extent.chunk),
            };
            let run = Run { length_bytes, chunk_offset: extent.chunk_offset, chunk };
            self.edit_map(id, touched, |map| map.map(extent.file_offset, run, budget))?;
        }
        for (from, to) in ranges {
            self.edit_map(id, &mut Vec::new(), |map| map.deallocate(from / PAGE..to.div_ceil(PAGE)))?;
        }
        self.kill_capability(id);
        let is_misdated = self.view().change_time(id, now_ns) > now_ns;
        let stamper = self.scratch.stamper;
        let mut inode = self.known_mut(id)?;
        stamper.written(&mut inode);
        // The lowest time marks writes that preceded a utimes(2).
        if is_misdated && file.mtime_ns != i64::MIN {
            (inode.mtime_ns, inode.ctime_ns) = (inode.mtime_ns.min(now_ns), now_ns);
        }
        inode.size_bytes = size_bytes;
        inode.mtime_ns = inode.mtime_ns.max(file.mtime_ns.min(now_ns));
        inode.ctime_ns = if was_held_back { inode.ctime_ns.max(file.mtime_ns.min(now_ns)) } else { now_ns };
        inode.data_version += 1;
        if file.kill_suid_sgid {
            inode.kill_suid_sgid();
        }
        Ok(CommitResult { code: Code::Ok.into(), attr: Some(inode.attr(id)) })
    }
}

/// The commit, shifted so that it begins where the file ends.
fn at_end(file: &FileCommit, inode: &Inode) -> FileCommit {
    let start = file.extents.first().map_or(0, |extent| extent.file_offset);
    let shift = |offset: u64| inode.size_bytes.saturating_add(offset.saturating_sub(start));
    FileCommit {
        truncate_generation: inode.truncate_generation,
        extents: file
            .extents
            .iter()
            .map(|extent| Extent { file_offset: shift(extent.file_offset), ..*extent })
            .collect(),
        size_at_least: shift(file.size_at_least),
        inline: file.inline.clone(),
        more_inline: file.more_inline.clone(),
        payer: file.payer.clone(),
        ..*file
    }
}

/// Ascending, apart, inside the file and inside chunks that may be used. `length_of` gives the length of an extent's chunk.
fn check_extents(
    extents: &[Extent],
    size_bytes: u64,
    length_of: impl Fn(&Extent) -> Result<u64, Code>,
) -> Result<(), Code> {
    if size_bytes > FILE_BYTES_MAX {
        return Err(Code::FileTooLarge);
    }
    let mut next = 0;
    for extent in extents {
        let chunk_bytes = length_of(extent)?;
        let end = extent.file_offset.checked_add(extent.length_bytes).ok_or(Code::FileTooLarge)?;
        let chunk_end = u64::from(extent.chunk_offset).checked_add(extent.length_bytes).ok_or(Code::Invalid)?;
        if extent.length_bytes == 0 || extent.file_offset < next || chunk_end > chunk_bytes {
            return Err(Code::Invalid);
        }
        if end > FILE_BYTES_MAX {
            return Err(Code::FileTooLarge);
        }
        // Bytes behind the end would appear when the file grows.
        if end > size_bytes {
            return Err(Code::Invalid);
        }
        next = end;
    }
    Ok(())
}
