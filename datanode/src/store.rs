//! The shard store over one disk: segment files that describe themselves, and an index that is a cache of them (D8).
//!
//! One [`Store`] writes, on one thread; any number of [`Reader`]s read beside it. All file operations go through
//! [`Directory`], so that tests can crash the store at every one of them. The order that makes it safe:
//! 1. a batch of requests is appended, every touched segment synced, only then indexed and answered (D6);
//! 2. a delete is a tombstone first; space goes when it is durable and running readers have left (R5);
//! 3. a segment is recycled after its live records were copied, synced, and a checkpoint no longer needs it.
//!
//! A failed sync or write takes the disk out of service (D6), over restarts too, until it passes a [`check`]. Lack of space
//! never does ([`refused`]), nor does a missing descriptor. A place that cannot be read is the damage of what stands there.

mod batch;
pub(crate) mod check;
pub(crate) mod checkpoint;
mod checkpointing;
mod commit;
pub(crate) mod damage;
pub(crate) mod failure;
mod fields;
mod generate;
mod headers;
pub(crate) mod index;
mod lazy;
mod maintain;
mod nameless;
mod read;
mod recent;
mod record;
pub(crate) mod recover;
mod refused;
pub(crate) mod runs;
mod sabotage;
mod scan;
pub(crate) mod scrub;
pub(crate) mod segment;
mod shared;
pub(crate) mod short;
pub(crate) mod space;
mod status;
pub(crate) mod surroundings;
pub(crate) mod types;
pub(crate) mod units;
mod unread;
pub(crate) mod volumes;
mod whole;

#[cfg(test)]
mod checkpoint_tests;
#[cfg(test)]
mod crash_tests;
#[cfg(test)]
mod fault_tests;
#[cfg(test)]
mod forged_tests;
#[cfg(test)]
mod format_tests;
#[cfg(test)]
mod naming_tests;
#[cfg(test)]
mod sabotage_tests;
#[cfg(test)]
pub(crate) mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use self::index::{Index, Phase, SegmentState};
pub use self::sabotage::Sabotage;
use self::segment::{
    BULK_SEGMENT_BYTES_MAX, DATA_START, SMALL_SEGMENT_BYTES_MAX, Segment, SegmentHeader, SegmentKind, file_name,
    write_header,
};
pub(crate) use self::shared::{Outage, Shared};
pub(crate) use self::status::DiskStatus;
use self::types::{SessionKey, ShardError, VolumeKey};
use self::units::to_usize;
use self::volumes::Volumes;
use holdfast_proto::data::DiskGrant;
use holdfast_storage::{BLOCK_BYTES, Directory, is_no_space, is_out_of_descriptors};

/// Zeros are written ahead in pieces of this size.
const ZERO_PIECE_BYTES: u64 = 1 << 20;
/// Pause before a spare segment or a checkpoint is tried again that found no room.
const SHORTAGE_PAUSE: Duration = Duration::from_secs(1);

/// Sizes and habits of a store. Tests make them small.
#[derive(Clone, Debug)]
pub struct StoreOptions {
    /// Length of the first segment of small shards; each next one is twice as long.
    pub small_segment_bytes_min: u64,
    /// Greatest length of a segment of small shards.
    pub small_segment_bytes_max: u64,
    /// Length of a bulk segment; sparse.
    pub bulk_segment_bytes: u64,
    /// An artificial size of the disk, counted in bytes of shard records.
    pub limit_bytes: Option<u64>,
    /// A checkpoint is due after this many records, and a quarter of the shards on the disk, at the latest. From this many shards on,
    /// checkpoints are incremental.
    pub checkpoint_records: u64,
    /// A start opens all segments if there are at most this many, and otherwise leaves the sealed ones for their first use.
    pub eager_segments_max: usize,
    /// Seeks are slow, so a shard that is streamed is read whole.
    pub is_rotating: bool,
    /// A rule to break; none but in the simulation.
    pub sabotage: Sabotage,
}

impl Default for StoreOptions {
    fn default() -> Self {
        Self {
            small_segment_bytes_min: 4 << 20,
            small_segment_bytes_max: SMALL_SEGMENT_BYTES_MAX,
            bulk_segment_bytes: BULK_SEGMENT_BYTES_MAX,
            limit_bytes: None,
            checkpoint_records: 20_000,
            // A few seconds of a rotating disk.
            eager_segments_max: 256,
            is_rotating: false,
            sabotage: Sabotage::None,
        }
    }
}

/// State that readers share with the writer.
pub(crate) struct State {
    pub(crate) index: Index,
    pub(crate) segments: BTreeMap<u32, Arc<Segment>>,
    pub(crate) volumes: Volumes,
}

/// Append position of one kind of segment.
#[derive(Clone)]
pub(crate) struct Cursor {
    pub(crate) segment: Arc<Segment>,
    pub(crate) append: u64,
    /// Bytes of the page of `append` that stand before it; `None` until it was read or written.
    tail: Option<Vec<u8>>,
}

impl Cursor {
    pub(crate) fn new(segment: Arc<Segment>, append: u64) -> Self {
        Self { segment, append, tail: None }
    }

    /// Bytes of the page of `append` that stand before it.
    pub(crate) fn tail_bytes(&self) -> usize {
        to_usize(self.append % BLOCK_BYTES)
    }

    /// Makes sure that what the page of `append` holds before it is known.
    ///
    /// # Errors
    /// Any I/O error.
    pub(crate) fn read_tail(&mut self) -> std::io::Result<()> {
        if self.tail.is_none() {
            let mut tail = vec![0; self.tail_bytes()];
            self.segment.file.read_exact_at(self.append - tail.len() as u64, &mut tail)?;
            self.tail = Some(tail);
        }
        Ok(())
    }

    /// Writes records, which stand in `buffer` behind room for what their first page holds already, and advances.
    /// Whole pages are written, zeros behind the last record: of a page that is not in the page cache the kernel would
    /// have to read what is not overwritten. What was durable in the first page is written again as it was.
    ///
    /// # Errors
    /// Any I/O error; the cursor then stays where it was.
    pub(crate) fn write_pages(&mut self, buffer: &mut Vec<u8>) -> std::io::Result<()> {
        let (start, page) = (self.tail_bytes(), to_usize(BLOCK_BYTES));
        self.read_tail()?;
        buffer[..start].copy_from_slice(&self.tail.take().unwrap_or_default());
        let end = buffer.len();
        buffer.resize(end.next_multiple_of(page), 0);
        self.segment.file.write_at(self.append - start as u64, buffer)?;
        self.tail = Some(buffer[end / page * page..end].to_vec());
        self.append += (end - start) as u64;
        Ok(())
    }
}

/// The writing end of a disk's store. One thread owns it.
pub(crate) struct Store {
    pub(crate) shared: Arc<Shared>,
    pub(crate) options: StoreOptions,
    /// Number of the next append.
    pub(crate) next_sequence: u64,
    /// Number up to which every append is durable.
    pub(crate) durable_sequence: u64,
    pub(crate) next_segment: u32,
    pub(crate) small: Option<Cursor>,
    pub(crate) bulk: Option<Cursor>,
    pub(crate) spares: VecDeque<Arc<Segment>>,
    pub(crate) spare_planned: bool,
    /// Some upkeep waits for room, which is said once.
    pub(crate) upkeep_waits: bool,
    /// Neither a spare segment nor a checkpoint is planned before: the last one found no room or no descriptor.
    pub(crate) pauses_until: Duration,
    /// The removal of a segment may not be durable: no checkpoint may forget the segment before.
    pub(crate) removal_unsynced: bool,
    /// Records of a refused batch that may still be on the disk. Nothing is appended until they are erased.
    refused: Vec<batch::Written>,
    pub(crate) dropping: VecDeque<VolumeKey>,
    pub(crate) records_since_checkpoint: u64,
    checkpoints: checkpointing::Checkpoints,
    /// Whether upkeep writes checkpoints itself, rather than leave them to another thread.
    pub(crate) checkpoints_here: bool,
    pub(crate) checkpoint_wanted: bool,
    /// Another thread writes one.
    pub(crate) checkpoint_runs: bool,
    pub(crate) compaction: Option<maintain::Compaction>,
    /// Segments in which a compaction has left what it could not read, since the start.
    pub(crate) unemptied: BTreeSet<u32>,
}

/// The reading end; cheap to clone.
#[derive(Clone)]
pub(crate) struct Reader {
    pub(crate) shared: Arc<Shared>,
}

impl Store {
    #[must_use]
    pub(crate) fn reader(&self) -> Reader {
        Reader { shared: self.shared.clone() }
    }

    #[must_use]
    pub(crate) fn is_failed(&self) -> bool {
        self.shared.is_failed()
    }

    /// Whether the disk failed for good, and a place has the note of it.
    pub(crate) fn is_failure_noted(&self) -> bool {
        self.shared.is_failure_noted()
    }

    pub(crate) fn take_sequence(&mut self) -> u64 {
        let sequence = self.next_sequence;
        self.next_sequence += 1;
        sequence
    }

    fn plan_segment(&mut self, kind: SegmentKind, size_bytes: u64) -> SegmentHeader {
        let number = self.next_segment;
        self.next_segment += 1;
        let generation = self.take_sequence();
        SegmentHeader { number, kind, generation, disk: self.shared.disk, size_bytes }
    }

    /// Segments double in length as they are needed. They stay short on a nearly full disk, and on a small one.
    fn next_small_bytes(&self) -> u64 {
        let StoreOptions { small_segment_bytes_min: min_bytes, small_segment_bytes_max: max_bytes, .. } = self.options;
        let budget = self.shared.budget(self.shared.now()).ok().filter(|budget| !budget.is_tight());
        let Some(budget) = budget else { return min_bytes };
        let longest = self.shared.state.read().index.longest_small_bytes().unwrap_or(min_bytes / 2);
        (longest * 2).min(budget.compactable_bytes()).clamp(min_bytes, max_bytes)
    }

    /// A segment to be made ahead of need by [`make_segment`], on any thread, and then handed to [`Store::add_spare`].
    /// `None` when there is a spare one, one is being made, or it would take space that is reserved or kept from clients.
    pub(crate) fn plan_spare(&mut self) -> Option<SegmentHeader> {
        if !self.spares.is_empty() || self.spare_planned || self.is_failed() || self.pauses() {
            return None;
        }
        let (size_bytes, now) = (self.next_small_bytes(), self.shared.now());
        let mut budget = self.shared.budget(now).ok()?;
        self.shared.book.fill(&mut budget, SessionKey::NOBODY, now);
        if budget.for_spare() < size_bytes {
            return None;
        }
        self.spare_planned = true;
        Some(self.plan_segment(SegmentKind::Small, size_bytes))
    }

    /// Work that found no room or no descriptor is not tried again at once, which would keep the disk and a core busy.
    pub(crate) fn pause(&mut self) {
        self.pauses_until = self.shared.now() + SHORTAGE_PAUSE;
    }

    /// Whether such a pause goes on.
    pub(crate) fn pauses(&self) -> bool {
        self.shared.now() < self.pauses_until
    }

    /// The segment asked for by [`Store::plan_spare`] will not be made now.
    pub(crate) fn give_up_spare(&mut self, why: &std::io::Error) {
        self.spare_planned = false;
        tracing::warn!(disk = self.shared.disk.0, error = %why, "cannot prepare a spare segment");
    }

    pub(crate) fn directory(&self) -> Arc<dyn Directory> {
        self.shared.directory.clone()
    }

    /// The segment asked for by [`Store::plan_spare`] is ready, or could not be made.
    pub(crate) fn add_spare(&mut self, made: std::io::Result<Arc<Segment>>) {
        self.spare_planned = false;
        match made {
            Ok(segment) => {
                self.adopt(&segment, Phase::Spare);
                self.spares.push_back(segment);
            }
            Err(error) if is_no_space(&error) || is_out_of_descriptors(&error) => {
                self.pause();
                tracing::warn!(disk = self.shared.disk.0, %error, "cannot prepare a spare segment");
            }
            Err(error) => {
                self.shared.trouble("preparing a segment", &error);
            }
        }
    }

    fn adopt(&self, segment: &Arc<Segment>, phase: Phase) {
        let mut state = self.shared.state.write();
        let number = segment.header.number;
        state.index.add_segment(number, SegmentState { phase, ..SegmentState::empty(&segment.header) });
        state.segments.insert(number, segment.clone());
    }

    /// Seals the open segment of a kind and opens the next.
    pub(crate) fn roll(&mut self, kind: SegmentKind) -> Result<(), ShardError> {
        let spare = if kind == SegmentKind::Small { self.take_spare()? } else { None };
        let segment = match spare {
            Some(spare) => spare,
            None => self.make_now(kind)?,
        };
        self.seal(kind);
        self.shared.state.write().index.segment_mut(segment.header.number).phase = Phase::Open;
        *self.cursor_mut(kind) = Some(Cursor::new(segment, DATA_START));
        Ok(())
    }

    /// Nothing more is written to the open segment of a kind.
    fn seal(&mut self, kind: SegmentKind) {
        if let Some(sealed) = self.cursor_mut(kind).take() {
            let mut state = self.shared.state.write();
            let old = state.index.segment_mut(sealed.segment.header.number);
            (old.phase, old.append) = (Phase::Sealed, sealed.append);
        }
    }

    fn cursor(&self, kind: SegmentKind) -> Option<&Cursor> {
        if kind == SegmentKind::Small { self.small.as_ref() } else { self.bulk.as_ref() }
    }

    fn cursor_mut(&mut self, kind: SegmentKind) -> &mut Option<Cursor> {
        if kind == SegmentKind::Small { &mut self.small } else { &mut self.bulk }
    }

    fn make_now(&mut self, kind: SegmentKind) -> Result<Arc<Segment>, ShardError> {
        let size_bytes = match kind {
            SegmentKind::Small => self.next_small_bytes(),
            SegmentKind::Bulk => self.options.bulk_segment_bytes,
        };
        let header = self.plan_segment(kind, size_bytes);
        match make_segment(&*self.shared.directory, header, false) {
            Ok(segment) => {
                self.adopt(&segment, Phase::Spare);
                Ok(segment)
            }
            Err(error) => Err(self.shared.unchanged("creating a segment", &error)),
        }
    }
}

/// Makes a segment file, durable with its name when this returns. With `zeroed`, its blocks are written, so that later
/// syncs of it touch no metadata (R31).
///
/// # Errors
/// Any I/O error; what was made of the file is then removed if it can be.
pub(crate) fn make_segment(
    directory: &dyn Directory,
    header: SegmentHeader,
    zeroed: bool,
) -> std::io::Result<Arc<Segment>> {
    let name = file_name(header.kind, header.number);
    let made = try_make_segment(directory, header, zeroed, &name);
    if made.is_err() {
        let _ = directory.remove(&name);
    }
    made
}

fn try_make_segment(
    directory: &dyn Directory,
    header: SegmentHeader,
    zeroed: bool,
    name: &str,
) -> std::io::Result<Arc<Segment>> {
    let file = directory.create(name)?;
    file.set_length(header.size_bytes)?;
    if zeroed {
        let zeros = batch::padded(&[], to_usize(ZERO_PIECE_BYTES));
        let mut offset = 0;
        while offset < header.size_bytes {
            let piece = ZERO_PIECE_BYTES.min(header.size_bytes - offset);
            file.write_direct(offset, &zeros[..to_usize(piece)])?;
            offset += piece;
        }
    }
    file.sync_data()?;
    write_header(&*file, &header)?;
    directory.sync_names()?;
    debug_assert!(header.size_bytes.is_multiple_of(BLOCK_BYTES));
    Ok(Segment::new(header, file))
}

impl Reader {
    /// Whether the disk is out of service.
    #[must_use]
    pub(crate) fn is_failed(&self) -> bool {
        self.shared.is_failed()
    }

    /// Why the disk is out of service.
    pub(crate) fn outage(&self) -> Option<&Outage> {
        self.shared.outage.get()
    }

    /// Takes the disk out of service until it is opened again.
    pub(crate) fn retire(&self, why: &str) {
        self.shared.retire(why);
    }

    /// Sets a session's reservation and says what was granted, and what is available to it beyond.
    ///
    /// # Errors
    /// [`ShardError::DiskFailed`].
    pub(crate) fn reserve(
        &self,
        session: SessionKey,
        wanted_bytes: u64,
        lease: Duration,
    ) -> Result<DiskGrant, ShardError> {
        self.shared.check_in_service()?;
        // Other processes write to the same file system, too: what is promised is looked at now.
        self.shared.doubt_space();
        let now = self.shared.now();
        let mut budget = self.shared.budget(now)?;
        let file_system_free_bytes = budget.unreserved();
        let granted_bytes = self.shared.book.reserve(budget, session, wanted_bytes, lease, now);
        let own = self.shared.book.fill(&mut budget, session, now);
        Ok(DiskGrant {
            granted_bytes,
            available_bytes: budget.for_session(own).saturating_sub(own),
            file_system: self.shared.shared_file_system(),
            file_system_free_bytes,
            is_recalling: self.shared.book.is_recalling(now),
            ..DiskGrant::default()
        })
    }
}
