//! When a store writes a checkpoint, and of which kind. Checkpoints bound the time that a start after a crash takes.

use std::sync::atomic::Ordering;

use super::Store;
use super::checkpoint::{Frozen, Head, Stored};
use super::index::CHANGES_MAX;
use super::segment::SegmentKind;
use super::types::ShardError;

/// An idle disk writes a checkpoint after this part of the appends that make a busy one do so.
const IDLE_CHECKPOINT_PART: u64 = 20;
/// The work of a start is counted in the bytes that a rotating disk reads in the same time. This much takes about ten seconds.
const SCAN_BYTES_MAX: u64 = 2 << 30;
const SEEK_BYTES: u64 = 1 << 20;
/// Repeating a change of the index. One short tombstone may cause thousands.
const CHANGE_BYTES: u64 = 8 << 10;
/// A checkpoint saves a start at least this many times the bytes that it writes in any case.
const SAVING_FACTOR_MIN: u64 = 8;

/// The last checkpoint, and the work since.
#[derive(Default)]
pub(crate) struct Checkpoints {
    /// Has no log while the next checkpoint is being written, or after it has failed.
    pub(super) stored: Stored,
    /// A scrub has found damage, so the next checkpoint writes all shards.
    pub(super) is_log_doubted: bool,
    scan_bytes: u64,
}

impl Checkpoints {
    /// Counts a record that a start would scan. It seeks to each bulk record, and reads through small ones.
    pub(super) fn count(&mut self, kind: SegmentKind, record_bytes: u64) {
        self.scan_bytes += if kind == SegmentKind::Bulk { SEEK_BYTES } else { record_bytes };
    }
}

impl Store {
    /// The batches that were appended to the shard log, and the segments whose headers are known only from the checkpoint.
    pub(crate) fn shortcuts(&self) -> (u64, u64) {
        let state = self.shared.state.read();
        let unread = state.segments.values().filter(|it| it.is_header_unread.load(Ordering::Relaxed)).count();
        (self.checkpoints.stored.log.map_or(0, |log| log.batches_count.saturating_sub(1)), unread as u64)
    }

    /// The larger the index, the more a checkpoint costs, and the more appends it has to spare a start.
    pub(super) fn checkpoint_due(&self, idle: bool) -> bool {
        let shards_count = self.shared.state.read().index.shards_count();
        let busy_limit = self.options.checkpoint_records + shards_count / 4;
        let limit = if idle { busy_limit / IDLE_CHECKPOINT_PART } else { busy_limit };
        self.records_since_checkpoint >= limit.max(1)
    }

    /// Comes before all other upkeep, which has no end while deletes keep arriving. Returns whether it wrote one.
    pub(super) fn checkpoint_if_overdue(&mut self) -> Result<bool, ShardError> {
        let changes_count = self.shared.state.read().index.changed.len() as u64;
        let limit_bytes = SCAN_BYTES_MAX.max(self.checkpoints.stored.fixed_bytes * SAVING_FACTOR_MIN);
        if self.checkpoints.scan_bytes + changes_count * CHANGE_BYTES < limit_bytes
            || self.checkpoint_runs
            || self.pauses()
        {
            return Ok(false);
        }
        if self.checkpoints_here {
            return self.checkpoint().map(|()| true);
        }
        self.checkpoint_wanted = true;
        Ok(false)
    }

    /// Has checkpoints written by another thread from now on: [`Store::plan_checkpoint`] says when.
    pub(crate) fn write_checkpoints_elsewhere(&mut self) {
        self.checkpoints_here = false;
    }

    /// A checkpoint that is due, to be written by [`Frozen::write`] on any thread, and then handed to
    /// [`Store::end_checkpoint`]. `None` while there is none to write or one is being written.
    pub(crate) fn plan_checkpoint(&mut self) -> Option<Frozen> {
        let must_wait = self.checkpoint_runs || self.pauses() || !self.refused.is_empty();
        if !self.checkpoint_wanted || self.is_failed() || must_wait {
            return None;
        }
        (self.checkpoint_wanted, self.checkpoint_runs) = (false, true);
        Some(self.freeze())
    }

    /// The checkpoint that was planned will not be written now.
    pub(crate) fn give_up_checkpoint(&mut self) {
        self.checkpoint_runs = false;
    }

    /// A copy of the index as it is now. Readers wait for it as long as for any look-up, the writer some milliseconds.
    pub(super) fn freeze(&mut self) -> Frozen {
        self.freeze_as(true)
    }

    fn freeze_as(&mut self, may_use_log: bool) -> Frozen {
        let changed = std::mem::take(&mut self.shared.state.write().index.changed);
        let index = self.shared.state.read().index.clone();
        let uses_log = may_use_log && index.shards_count() >= self.options.checkpoint_records;
        let is_doubted = std::mem::take(&mut self.checkpoints.is_log_doubted) || changed.len() >= CHANGES_MAX;
        let log = self.checkpoints.stored.log.take();
        let log = log.filter(|log| uses_log && !is_doubted && log.has_room(changed.len() as u64, index.shards_count()));
        let log_number = uses_log.then(|| self.take_sequence());
        Frozen {
            index,
            directory: self.shared.directory.clone(),
            head: Head {
                disk: self.shared.disk,
                durable_sequence: self.durable_sequence,
                next_sequence: self.next_sequence,
                next_segment: self.next_segment,
            },
            log_number,
            continued: log.map(|log| (log, changed)),
            scan_bytes: self.checkpoints.scan_bytes,
            drained: self.drained(),
            records_count: self.records_since_checkpoint,
            syncs_names_first: self.removal_unsynced,
        }
    }

    /// The checkpoint is written, or is not: the next start scans only from there on, and what it knows to be drained is used
    /// again.
    ///
    /// # Errors
    /// [`ShardError::NoSpace`] and [`ShardError::Busy`] leave the old one, or drained segments for the next one; anything else
    /// fails the disk.
    pub(crate) fn end_checkpoint(
        &mut self,
        frozen: &Frozen,
        written: std::io::Result<Stored>,
    ) -> Result<(), ShardError> {
        self.checkpoint_runs = false;
        let ended = self.adopt_checkpoint(frozen, written);
        if ended.is_err() {
            self.pause();
        }
        ended
    }

    fn adopt_checkpoint(&mut self, frozen: &Frozen, written: std::io::Result<Stored>) -> Result<(), ShardError> {
        self.checkpoints.stored = written.map_err(|error| self.shared.unchanged("writing the checkpoint", &error))?;
        self.checkpoints.scan_bytes -= frozen.scan_bytes;
        self.records_since_checkpoint -= frozen.records_count;
        self.shared.state.write().index.forget_unused_stripes();
        let mut ended = Ok(());
        for number in &frozen.drained {
            match self.recycle(*number) {
                Ok(()) => {}
                Err(error @ (ShardError::NoSpace | ShardError::Busy)) => ended = Err(error),
                Err(error) => return Err(error),
            }
        }
        ended
    }

    /// Writes the checkpoint here and now.
    ///
    /// # Errors
    /// See [`Store::end_checkpoint`].
    pub(crate) fn checkpoint(&mut self) -> Result<(), ShardError> {
        self.write_checkpoint(true)
    }

    /// The checkpoint before a stop. It is a single file, with which an earlier release starts without a scan.
    pub(crate) fn last_checkpoint(&mut self) -> Result<(), ShardError> {
        self.write_checkpoint(false)
    }

    fn write_checkpoint(&mut self, may_use_log: bool) -> Result<(), ShardError> {
        self.shared.check_in_service()?;
        self.erase_refused()?;
        let frozen = self.freeze_as(may_use_log);
        let written = frozen.write();
        self.end_checkpoint(&frozen, written)
    }
}
