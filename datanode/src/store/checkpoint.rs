//! The checkpoint: the index as a file, so that a start scans only what was appended since. It is never trusted beyond
//! its checksum and its fit with the segments; a wrong one is dropped and everything scanned.
//!
//! A large index keeps its shards in a *shard log*, to which each checkpoint appends the changes (decision 13). The file `checkpoint`
//! names the log's valid prefix, so its rename is the only commit point.

mod codec;
#[cfg(test)]
mod golden_tests;
mod stream;

use std::io;
use std::sync::Arc;

use holdfast_common::DiskId;
use holdfast_storage::{Directory, DiskFile};

use self::stream::{Prefix, Sink, Source};
use super::index::{Index, ShardsByVolume};
use super::types::ShardKey;

pub(crate) const CHECKPOINT_FILE: &str = "checkpoint";
const TEMPORARY_FILE: &str = "checkpoint.tmp";
/// Followed by the log's number.
const LOG_FILE_PREFIX: &str = "checkpoint-";
/// Each batch of a log may cost a start one seek.
const LOG_BATCHES_MAX: u64 = 512;
/// A log may have one obsolete entry for this many shards.
const LOG_OBSOLETE_PART: u64 = 4;

/// The counters of a store.
#[derive(Clone, Copy, Debug)]
pub(super) struct Head {
    pub(super) disk: DiskId,
    pub(super) durable_sequence: u64,
    pub(super) next_sequence: u64,
    pub(super) next_segment: u32,
}

/// The committed part of a shard log.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ShardLog {
    number: u64,
    prefix: Prefix,
    pub(super) batches_count: u64,
    entries_count: u64,
}

impl ShardLog {
    fn file_name(&self) -> String {
        format!("{LOG_FILE_PREFIX}{}", self.number)
    }

    /// Whether it stays quick to load with these changes.
    pub(super) fn has_room(&self, changes_count: u64, shards_count: u64) -> bool {
        self.batches_count < LOG_BATCHES_MAX
            && self.entries_count + changes_count <= shards_count + shards_count / LOG_OBSOLETE_PART
    }

    /// Appends a batch durably, over whatever an interrupted checkpoint has left there.
    fn append(mut self, file: &dyn DiskFile, removed: &[ShardKey], present: &ShardsByVolume) -> io::Result<Self> {
        let mut out = Sink::new(file, self.prefix);
        self.entries_count += codec::encode_batch(&mut out, removed, present);
        self.batches_count += 1;
        self.prefix = out.finish()?;
        Ok(self)
    }
}

/// The files of a durable checkpoint.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Stored {
    pub(super) log: Option<ShardLog>,
    /// Bytes that a checkpoint with a log writes however little has changed.
    pub(super) fixed_bytes: u64,
}

impl Stored {
    fn new(log: Option<ShardLog>, main: Prefix) -> Self {
        Self { log, fixed_bytes: if log.is_some() { main.length_bytes } else { 0 } }
    }
}

/// Contents of a checkpoint.
#[derive(Debug)]
pub(super) struct Checkpoint {
    pub(super) index: Index,
    pub(super) head: Head,
    pub(super) stored: Stored,
}

/// A copy of the index as it was at a moment between two batches, to be written by any thread.
pub(crate) struct Frozen {
    pub(super) index: Index,
    pub(super) directory: Arc<dyn Directory>,
    pub(super) head: Head,
    /// An unused number, in case a new log is needed. Without one the checkpoint is a single file.
    pub(super) log_number: Option<u64>,
    /// The log to continue, and the shards that have changed since its last batch.
    pub(super) continued: Option<(ShardLog, Vec<ShardKey>)>,
    /// Segments that this checkpoint knows to be drained: they may be used again when it is durable.
    pub(super) drained: Vec<u32>,
    /// Records since the checkpoint before, which this one covers, and the cost of scanning them.
    pub(super) records_count: u64,
    pub(super) scan_bytes: u64,
    /// A segment that this one does not know any more may be back after a loss of power.
    pub(super) syncs_names_first: bool,
}

impl Frozen {
    /// Writes it in the place of the checkpoint before; durable when it returns.
    ///
    /// # Errors
    /// Any I/O error. Either checkpoint may stand then, so the next one must not continue a log.
    pub(crate) fn write(&self) -> io::Result<Stored> {
        let directory = &*self.directory;
        let continued = self.continue_log()?;
        let new =
            self.log_number.filter(|_| continued.is_none()).map(|number| ShardLog { number, ..ShardLog::default() });
        let stored = self.prepare(continued, new).inspect_err(|_| {
            // Nothing refers to them, and the disk may be full.
            for name in new.iter().map(ShardLog::file_name).chain([TEMPORARY_FILE.to_owned()]) {
                let _ = directory.discard(&name);
            }
        })?;
        directory.rename(TEMPORARY_FILE, CHECKPOINT_FILE)?;
        directory.sync_names()?;
        if continued.is_none() {
            remove_leftovers(directory, &stored);
        }
        Ok(stored)
    }

    /// Appends the changes. `None` if there is no log, or somebody has removed or truncated it.
    fn continue_log(&self) -> io::Result<Option<ShardLog>> {
        let Some((log, changed)) = &self.continued else { return Ok(None) };
        let Ok(file) = self.directory.open(&log.file_name()) else { return Ok(None) };
        if file.length_bytes()? < log.prefix.length_bytes {
            return Ok(None);
        }
        if changed.is_empty() {
            return Ok(Some(*log));
        }
        let (mut removed, mut present) = (Vec::new(), ShardsByVolume::new());
        for key in changed {
            match self.index.get(key) {
                Some(entry) => drop(present.entry(key.chunk.volume).or_default().insert(key.in_volume(), entry)),
                None => removed.push(*key),
            }
        }
        log.append(&*file, &removed, &present).map(Some)
    }

    /// Does everything up to the rename.
    fn prepare(&self, mut log: Option<ShardLog>, new: Option<ShardLog>) -> io::Result<Stored> {
        if let Some(new) = new {
            log = Some(new.append(&*self.directory.create_empty(&new.file_name())?, &[], &self.index.volumes)?);
        }
        if self.syncs_names_first || new.is_some() {
            self.directory.sync_names()?;
        }
        let file = self.directory.create_empty(TEMPORARY_FILE)?;
        let mut out = Sink::new(&*file, Prefix::default());
        codec::encode(&mut out, &self.index, &self.head, log.as_ref());
        Ok(Stored::new(log, out.finish()?))
    }
}

/// Removes an unfinished checkpoint, and the logs that the durable one does not name. A failure costs only space, until the next call.
pub(super) fn remove_leftovers(directory: &dyn Directory, stored: &Stored) {
    let used = stored.log.as_ref().map(ShardLog::file_name);
    for name in directory.list().unwrap_or_default() {
        let is_log = name.strip_prefix(LOG_FILE_PREFIX).is_some_and(|number| number.parse::<u64>().is_ok());
        if name == TEMPORARY_FILE || (is_log && Some(&name) != used.as_ref()) {
            let _ = directory.discard(&name);
        }
    }
}

/// Reads the checkpoint of a disk. `None` if it is damaged or of another disk.
///
/// # Errors
/// Any I/O error; `NotFound` only if there is no checkpoint.
pub(super) fn load(directory: &dyn Directory, disk: DiskId) -> io::Result<Option<Checkpoint>> {
    let file = directory.open(CHECKPOINT_FILE)?;
    let Some(main) = Prefix::of_sealed(&*file)? else { return Ok(None) };
    let (mut fields, mut index) = (Source::new(&*file, main), Index::default());
    let Some((head, mut log)) = codec::decode_head(&mut fields, disk) else { return fields.finish().map(|_| None) };
    if let Some(log) = &mut log
        && !unless_missing(load_log(directory, log, &mut index))?
    {
        return Ok(None);
    }
    let is_valid = codec::decode_body(&mut fields, &mut index, log.is_some()).is_some();
    let checkpoint = Checkpoint { index, head, stored: Stored::new(log, main) };
    Ok((unless_missing(fields.finish())? && is_valid).then_some(checkpoint))
}

fn load_log(directory: &dyn Directory, log: &mut ShardLog, index: &mut Index) -> io::Result<bool> {
    let file = directory.open(&log.file_name())?;
    let mut fields = Source::new(&*file, log.prefix);
    while !fields.is_empty() {
        let Some(count) = codec::decode_batch(&mut fields, index) else { return fields.finish().map(|_| false) };
        log.entries_count += count;
        log.batches_count += 1;
    }
    fields.finish()
}

/// Counts a missing or truncated file as damaged.
fn unless_missing(is_whole: io::Result<bool>) -> io::Result<bool> {
    match is_whole {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof) => Ok(false),
        other => other,
    }
}

/// Whether the checkpoint and its log match their checksums on the disk.
///
/// # Errors
/// Any I/O error; `NotFound` if there is no checkpoint.
pub(super) fn verify(directory: &dyn Directory, disk: DiskId) -> io::Result<bool> {
    let uncached = |name: &str| -> io::Result<Arc<dyn DiskFile>> {
        let file = directory.open(name)?;
        file.forget_cached(0, file.length_bytes()?);
        Ok(file)
    };
    let file = uncached(CHECKPOINT_FILE)?;
    let Some(main) = Prefix::of_sealed(&*file)? else { return Ok(false) };
    let mut fields = Source::new(&*file, main);
    let log = codec::decode_head(&mut fields, disk).and_then(|(_, log)| log);
    let is_whole = fields.verify()?;
    let Some(log) = log.filter(|_| is_whole) else { return Ok(is_whole) };
    unless_missing(uncached(&log.file_name()).and_then(|file| Source::new(&*file, log.prefix).verify()))
}

/// A checkpoint as a single file.
#[cfg(test)]
pub(super) fn encode(
    index: &Index,
    disk: DiskId,
    durable_sequence: u64,
    next_sequence: u64,
    next_segment: u32,
) -> Vec<u8> {
    let memory = holdfast_storage::SimulatedDisk::default();
    let file = memory.root().create(CHECKPOINT_FILE).unwrap();
    let mut out = Sink::new(&*file, Prefix::default());
    codec::encode(&mut out, index, &Head { disk, durable_sequence, next_sequence, next_segment }, None);
    out.finish().unwrap();
    memory.bytes(CHECKPOINT_FILE)
}

#[cfg(test)]
pub(super) fn decode(bytes: &[u8], disk: DiskId) -> Option<Checkpoint> {
    let memory = holdfast_storage::SimulatedDisk::default();
    memory.root().replace(CHECKPOINT_FILE, bytes).unwrap();
    load(&*memory.root(), disk).unwrap()
}
