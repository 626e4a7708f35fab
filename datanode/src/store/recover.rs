//! Opening a disk: checkpoint, then a scan of what it does not know, then the decision what a crash left torn.
//!
//! Every record carries the durable watermark: all appends up to it were synced when it was written. So an unreadable
//! place that a record at or below the highest watermark follows is damage; one that only later appends follow is what
//! a crash tore, was never acknowledged, and is covered (small) or punched (bulk), durably, before anything is appended:
//! otherwise the watermark of a later record would turn it into damage. Appends above the watermark are taken only if
//! their payload verifies, and are written again and synced before they are served, and so is the header of a segment in which
//! nothing is known to be durable: a process may have died between a sync that failed and the note of it, and after a failed
//! sync the next one says Ok without writing what the first did not.

use holdfast_common::DiskId;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};

use super::checkpoint::{self, CHECKPOINT_FILE, Checkpoint};
use super::checkpointing::Checkpoints;
use super::damage::Damage;
use super::headers::{self, Survey};
use super::index::{Index, Phase, SegmentState};
use super::record::{Body, RECORD_BYTES_MAX, encode};
use super::scan::{Found, Gap, ScanError, SegmentScan, read_header, scan};
use super::segment::{DATA_START, Segment, SegmentKind, is_unreadable, write_header};
use super::shared::Look;
use super::surroundings::Surroundings;
use super::units::to_usize;
use super::unread::Unread;
use super::volumes::{Volumes, VolumesError};
use super::{Cursor, DiskStatus, Sabotage, Shared, State, Store, StoreOptions, failure};
use holdfast_storage::{Directory, is_out_of_descriptors};

/// Reason why a disk cannot be opened.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the sentences name the fields")]
pub enum OpenError {
    /// The system says so.
    #[error("cannot read the disk: {0}")]
    Io(#[from] io::Error),
    /// A segment of a newer version.
    #[error("{file} was written by a newer version of Holdfast; upgrade holdfast on this host")]
    Unsupported { file: String },
    /// Floors and drops are lost, so that nothing protects deleted data from coming back.
    #[error("the disk's `volumes` file is unusable: {0}; remove the disk so that its data is rebuilt")]
    Volumes(VolumesError),
    /// It failed in an earlier life of its node, in a way that leaves open what is on it.
    #[error("the disk failed earlier ({0}), and stays out of service until it is recovered")]
    FailedBefore(String),
    /// A failed disk did not pass its check.
    #[error("the check failed: {0}")]
    Check(String),
}

/// Findings of an opening.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct OpenReport {
    /// Whether a checkpoint shortened the scan.
    pub(crate) checkpoint_used: bool,
    /// Records scanned.
    pub(crate) records_count: u64,
    /// Records and gaps that a crash had torn.
    pub(crate) torn_count: u64,
    /// Bytes that nothing explains (R6).
    pub(crate) damaged_bytes: u64,
    /// Files that are named like segments and are none.
    pub(crate) damaged_segments: u64,
}

/// Makes the files of an empty disk.
///
/// # Errors
/// Any I/O error.
pub(crate) fn create(directory: &dyn Directory) -> io::Result<()> {
    Volumes::default().store(directory)
}

impl OpenError {
    /// Status of the disk: away, if a later attempt may find it as it was.
    pub(crate) fn status(&self) -> DiskStatus {
        match self {
            Self::Volumes(VolumesError::Io(error)) if error.kind() == io::ErrorKind::NotFound => DiskStatus::lost(),
            Self::Volumes(VolumesError::Damaged | VolumesError::Unsupported)
            | Self::FailedBefore(_)
            | Self::Check(_) => DiskStatus::lost(),
            Self::Io(_) | Self::Unsupported { .. } | Self::Volumes(VolumesError::Io(_)) => DiskStatus::away(),
        }
    }
}

struct Recovery {
    index: Index,
    segments: BTreeMap<u32, Arc<Segment>>,
    scans: BTreeMap<u32, SegmentScan>,
    watermark: u64,
    next_sequence: u64,
    next_segment: u32,
    report: OpenReport,
    checkpoints: Checkpoints,
}

impl Store {
    /// Opens the store of a disk.
    ///
    /// # Errors
    /// See [`OpenError`]. What a crash leaves behind is never one.
    pub(crate) fn open(
        directory: Arc<dyn Directory>,
        disk: DiskId,
        options: StoreOptions,
        surroundings: Surroundings,
    ) -> Result<(Self, OpenReport), OpenError> {
        match failure::find(&*directory, surroundings.witness.as_deref(), disk)? {
            Some(note) => Err(OpenError::FailedBefore(note)),
            None => Self::load(directory, disk, options, surroundings),
        }
    }

    /// Opens it whether or not it has failed before.
    pub(super) fn load(
        directory: Arc<dyn Directory>,
        disk: DiskId,
        options: StoreOptions,
        Surroundings { clock, shelves, witness }: Surroundings,
    ) -> Result<(Self, OpenReport), OpenError> {
        assert!(
            options.bulk_segment_bytes >= DATA_START + RECORD_BYTES_MAX
                && options.small_segment_bytes_min >= DATA_START + (128 << 10),
            "a segment holds the longest record"
        );
        let mut volumes = Volumes::load(&*directory).map_err(|error| match error {
            VolumesError::Unsupported => OpenError::Unsupported { file: "volumes".to_owned() },
            other => OpenError::Volumes(other),
        })?;
        if options.sabotage == Sabotage::AssignedForgotten {
            volumes.0.values_mut().for_each(|state| state.assigned = 0);
        }
        // A process may have died between a file's new name and its sync: what is answered from it from now on must be durable.
        directory.sync_names()?;
        let checkpoint = checkpoint::load(&*directory, disk);
        let known = checkpoint.as_ref().ok().and_then(Option::as_ref);
        let Survey { segments, kept_files, last_number } =
            headers::survey(&directory, disk, known, options.eager_segments_max)?
                .map_err(|file| OpenError::Unsupported { file })?;
        let mut recovery = Recovery::new(segments, last_number + 1);
        recovery.use_checkpoint(&*directory, disk, checkpoint)?;
        checkpoint::remove_leftovers(&*directory, &recovery.checkpoints.stored);
        recovery.scan_segments()?;
        recovery.settle_torn(options.sabotage)?;
        recovery.fill_index();
        let space = directory.space()?;
        let mut report = recovery.report;
        report.damaged_segments = kept_files.len() as u64;
        report.damaged_bytes = recovery.index.damaged_bytes();
        let (small, bulk, spares) = recovery.cursors();
        let dropped = volumes.0.iter().filter(|(_, state)| state.dropped).map(|(key, _)| *key);
        let dropping: VecDeque<_> = dropped.filter(|key| recovery.index.volumes.contains_key(key)).collect();
        let shared = Shared {
            identity: directory.identity()?,
            damage: Damage::of(&*directory, disk, &recovery.index),
            book: shelves.join(space.file_system),
            space: Mutex::new(Look::new(clock(), space)),
            clock,
            directory,
            witness,
            disk,
            state: RwLock::new(State { index: recovery.index, segments: recovery.segments, volumes }),
            limit_bytes: options.limit_bytes,
            sabotage: options.sabotage,
            failed: AtomicBool::new(false),
            unapplied_bytes: AtomicU64::new(0),
            corrupt_reads: AtomicU64::new(0),
            unread_places: Unread::default(),
            recent_reads: Default::default(),
            recent_short_reads: Default::default(),
            whole_shards: options.is_rotating.then(Default::default),
            scrubbed: Mutex::default(),
            files_damaged: AtomicBool::new(false),
            failure: Mutex::default(),
            outage: OnceLock::new(),
            kept_files,
            short_of_descriptors: AtomicBool::new(false),
        };
        let store = Self {
            shared: Arc::new(shared),
            options,
            next_sequence: recovery.next_sequence,
            durable_sequence: recovery.next_sequence - 1,
            next_segment: recovery.next_segment,
            small,
            bulk,
            spares,
            spare_planned: false,
            upkeep_waits: false,
            pauses_until: Duration::ZERO,
            removal_unsynced: false,
            refused: Vec::new(),
            dropping,
            records_since_checkpoint: report.records_count,
            checkpoints: recovery.checkpoints,
            checkpoints_here: true,
            checkpoint_wanted: false,
            checkpoint_runs: false,
            compaction: None,
            unemptied: BTreeSet::new(),
        };
        Ok((store, report))
    }
}

/// A checkpoint that one start does not use is used by none. Without it the end of a segment is where its last record ends, which may be
/// a hole that the checkpoint stands behind: what is appended there would be missed by a start that reads it after all.
fn remove_checkpoint(directory: &dyn Directory) -> Result<(), OpenError> {
    directory.remove(CHECKPOINT_FILE)?;
    Ok(directory.sync_names()?)
}

impl Recovery {
    fn new(segments: BTreeMap<u32, Arc<Segment>>, next_segment: u32) -> Self {
        let next_sequence = segments.values().map(|segment| segment.header.generation + 1).max().unwrap_or(1);
        let (index, scans, report, checkpoints) = Default::default();
        Self { index, segments, scans, watermark: 0, next_sequence, next_segment, report, checkpoints }
    }

    fn use_checkpoint(
        &mut self,
        directory: &dyn Directory,
        disk: DiskId,
        read: io::Result<Option<Checkpoint>>,
    ) -> Result<(), OpenError> {
        let decoded = match read {
            Ok(decoded) => decoded,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            // Neither is damage, and the scan of a full disk takes many hours.
            Err(error) if is_out_of_descriptors(&error) || error.kind() == io::ErrorKind::PermissionDenied => {
                return Err(error.into());
            }
            Err(error) => {
                tracing::warn!(disk = disk.0, %error, "checkpoint cannot be read; scanning everything");
                return remove_checkpoint(directory);
            }
        };
        let fitting = decoded.and_then(|checkpoint| self.fit(checkpoint));
        let Some(checkpoint) = fitting else {
            tracing::warn!(disk = disk.0, "checkpoint does not match the disk; scanning everything");
            return remove_checkpoint(directory);
        };
        self.report.checkpoint_used = true;
        self.watermark = checkpoint.head.durable_sequence;
        self.next_sequence = self.next_sequence.max(checkpoint.head.next_sequence);
        self.next_segment = self.next_segment.max(checkpoint.head.next_segment);
        self.checkpoints.stored = checkpoint.stored;
        self.index = checkpoint.index;
        Ok(())
    }

    /// Brings a checkpoint up to what became of its segments since. `None` if that cannot have happened.
    fn fit(&self, mut checkpoint: Checkpoint) -> Option<Checkpoint> {
        if !headers::fits(&checkpoint, &self.segments) {
            return None;
        }
        let gone: BTreeSet<u32> = checkpoint
            .index
            .segments
            .iter()
            .filter(|(number, known)| self.segments.get(number).is_none_or(|s| s.header.generation != known.generation))
            .map(|(number, _)| *number)
            .collect();
        checkpoint.index.purge_segments(&gone);
        Some(checkpoint)
    }

    fn scan_segments(&mut self) -> Result<(), OpenError> {
        for (number, segment) in &self.segments {
            let known = self.index.segments.entry(*number).or_insert_with(|| SegmentState::empty(&segment.header));
            if matches!(known.phase, Phase::Sealed | Phase::Drained) {
                continue;
            }
            let found = scan(segment, known.append).map_err(|error| match error {
                ScanError::Io(error) => OpenError::Io(error),
                ScanError::Unsupported => {
                    OpenError::Unsupported { file: super::segment::file_name(segment.header.kind, *number) }
                }
            })?;
            for record in &found.records {
                self.checkpoints.count(segment.header.kind, record.at.bytes);
                self.watermark = self.watermark.max(record.header.durable_sequence);
                self.next_sequence = self.next_sequence.max(record.header.sequence + 1);
            }
            self.report.records_count += found.records.len() as u64;
            self.scans.insert(*number, found);
        }
        Ok(())
    }

    /// Decides torn or damaged, makes what is torn harmless, and everything that stays durable.
    fn settle_torn(&mut self, sabotage: Sabotage) -> Result<(), OpenError> {
        let watermark = self.watermark;
        // Bulk segments are filled in the order of their numbers, so a durable record vouches for all earlier ones.
        let is_bulk = |number: &u32| self.segments[number].header.kind == SegmentKind::Bulk;
        let has_durable = |found: &SegmentScan| found.records.iter().any(|record| record.header.sequence <= watermark);
        let last_durable = self.scans.iter().rfind(|(number, found)| is_bulk(number) && has_durable(found));
        let complete_below = last_durable.map_or(0, |(number, _)| *number);
        for (number, found) in &mut self.scans {
            let segment = &self.segments[number];
            let is_complete = is_bulk(number) && *number < complete_below;
            let mut torn: Vec<Gap> = Vec::new();
            for gap in std::mem::take(&mut found.gaps) {
                let durable_after = |r: &Found| r.at.offset >= gap.end() && r.header.sequence <= watermark;
                if gap.unreadable || is_complete || found.records.iter().any(durable_after) {
                    self.index.segment_mut(*number).damaged_bytes += gap.bytes;
                    tracing::error!(
                        segment = number,
                        offset = gap.offset,
                        bytes = gap.bytes,
                        "damage found by the scan"
                    );
                } else {
                    torn.push(gap);
                }
            }
            for record in &found.records {
                if record.header.sequence > watermark && !is_whole(segment, record)? && sabotage != Sabotage::AcceptTorn
                {
                    torn.push(Gap { offset: record.at.offset, bytes: record.at.bytes, unreadable: false });
                }
            }
            found.records.retain(|r| !torn.iter().any(|t| t.offset == r.at.offset));
            self.report.torn_count += torn.len() as u64;
            for gap in joined(torn) {
                cover(segment, gap, &mut self.next_sequence, watermark)?;
            }
            if !has_durable(found) {
                write_header(&*segment.file, &segment.header)?;
            }
            for record in found.records.iter().filter(|record| record.header.sequence > watermark) {
                write_again(segment, record)?;
            }
            segment.file.sync_data()?;
        }
        Ok(())
    }

    fn fill_index(&mut self) {
        let scans = std::mem::take(&mut self.scans);
        for (number, found) in &scans {
            let segment = self.index.segment_mut(*number);
            segment.append = segment.append.max(found.end);
            for Found { at, header } in &found.records {
                if let Body::Tombstone { volume, targets } = &header.body {
                    self.index.apply_tombstone(*volume, targets, header.version, *at);
                }
            }
        }
        let mut newest: BTreeMap<SegmentKind, (u64, u32)> = BTreeMap::new();
        for (number, found) in scans {
            let kind = self.segments[&number].header.kind;
            for Found { at, header } in found.records {
                let mark = newest.entry(kind).or_default();
                *mark = (*mark).max((header.sequence, number));
                if let Body::Shard(meta) = header.body {
                    let entry = self.index.entry_for(&meta, at, header.version);
                    self.index.restore_shard(meta.key, entry);
                }
            }
        }
        self.index.release_unpinned();
        self.set_phases(&newest);
        self.index.file_all();
    }

    /// The segment appended to last stays open; others that hold anything are sealed.
    fn set_phases(&mut self, newest: &BTreeMap<SegmentKind, (u64, u32)>) {
        for kind in [SegmentKind::Small, SegmentKind::Bulk] {
            let of_kind = self.index.segments.iter_mut().filter(|(_, s)| s.kind == kind);
            let mut open = newest.get(&kind).map(|(_, number)| *number);
            let mut unsettled: Vec<(u32, &mut SegmentState)> = of_kind
                .filter(|(_, s)| !matches!(s.phase, Phase::Sealed | Phase::Drained))
                .map(|(number, s)| (*number, s))
                .collect();
            if open.is_none() {
                let was_open = unsettled.iter().find(|(_, s)| s.phase == Phase::Open);
                let written = unsettled.iter().rev().find(|(_, s)| s.written_bytes() > 0);
                open = was_open.or(written).map(|(number, _)| *number);
            }
            for (number, segment) in &mut unsettled {
                segment.phase = if Some(*number) == open {
                    Phase::Open
                } else if segment.written_bytes() == 0 && kind == SegmentKind::Small {
                    Phase::Spare
                } else {
                    Phase::Sealed
                };
            }
        }
    }

    fn cursors(&self) -> (Option<Cursor>, Option<Cursor>, VecDeque<Arc<Segment>>) {
        let (mut small, mut bulk, mut spares) = (None, None, VecDeque::new());
        for (number, state) in &self.index.segments {
            let segment = self.segments[number].clone();
            match (state.phase, state.kind) {
                (Phase::Open, SegmentKind::Small) => small = Some(Cursor::new(segment, state.append)),
                (Phase::Open, SegmentKind::Bulk) => bulk = Some(Cursor::new(segment, state.append)),
                (Phase::Spare, _) => spares.push_back(segment),
                (Phase::Sealed | Phase::Drained, _) => {}
            }
        }
        (small, bulk, spares)
    }
}

/// Whether a record's payload arrived too. Tombstones and fillers are their header.
fn is_whole(segment: &Segment, record: &Found) -> Result<bool, OpenError> {
    let Body::Shard(found) = &record.header.body else { return Ok(true) };
    let header = match read_header(segment, record.at.offset) {
        Ok(header) => header,
        // No crash makes a sector unreadable: it may have been answered, and its readers are told of the damage.
        Err(ScanError::Io(error)) if is_unreadable(&error) => return Ok(true),
        Err(ScanError::Io(error)) => return Err(error.into()),
        Err(ScanError::Unsupported) => None,
    };
    let Some(Body::Shard(meta)) = header.map(|header| header.body) else { return Ok(false) };
    let mut payload = vec![0; to_usize(found.shard_length_bytes.into())];
    match segment.file.read_exact_at(record.at.offset + record.header.header_area_bytes, &mut payload) {
        Err(error) if is_unreadable(&error) => return Ok(true),
        other => other?,
    }
    Ok(meta.key.place().verify(0, &payload, &meta.page_checksums).is_ok())
}

/// Writes a record to its place again, so that the next sync covers it. A place that cannot be read is left to its readers.
fn write_again(segment: &Segment, record: &Found) -> io::Result<()> {
    let alignment = segment.header.kind.alignment_bytes();
    let from = record.at.offset - record.at.offset % alignment;
    let length = to_usize((record.at.offset + record.at.bytes).next_multiple_of(alignment) - from);
    let mut buffer = vec![0; length];
    match segment.file.read_exact_at(from, &mut buffer) {
        Err(error) if is_unreadable(&error) => Ok(()),
        read => read.and_then(|()| segment.file.write_at(from, &buffer)),
    }
}

/// Merges ranges that touch.
fn joined(mut gaps: Vec<Gap>) -> Vec<Gap> {
    gaps.sort_by_key(|gap| gap.offset);
    let mut merged: Vec<Gap> = Vec::new();
    for gap in gaps {
        match merged.last_mut() {
            Some(last) if last.end() >= gap.offset => last.bytes = last.end().max(gap.end()) - last.offset,
            _ => merged.push(gap),
        }
    }
    merged
}

/// Explains a torn range to every later scan: a filler record in a log, a hole elsewhere.
fn cover(segment: &Segment, gap: Gap, next_sequence: &mut u64, watermark: u64) -> io::Result<()> {
    if segment.header.kind == SegmentKind::Bulk {
        return segment.file.punch(gap.offset, gap.bytes);
    }
    let mut sector = encode(&segment.place(gap.offset), *next_sequence, watermark, 0, gap.bytes, &Body::Filler);
    *next_sequence += 1;
    sector.resize(to_usize(holdfast_storage::SECTOR_BYTES), 0);
    segment.file.write_at(gap.offset, &sector)
}
