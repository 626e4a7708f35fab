//! Opening a log after whatever happened.
//!
//! Every first batch of a segment says where the log before it ends, and every batch what was durable when it was
//! written. So the newest segment with a batch is the head, and going back from it gives what counts. Damage before a
//! watermark is refused: something was acknowledged there. Behind the last watermark it is a torn tail, and ends the log.
//!
//! The part of the tail that no watermark covers may have been read from a page cache that never reaches the disk (R23):
//! it is written again into a fresh segment and synced before this returns.

use holdfast_common::RaftGroupId;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;

use bytes::Bytes;

use super::batch::{FIRST_BATCH, HeaderError, Position, Scan, SegmentHeader, is_cut_off, records, scan};
use super::head::Witness;
use super::pins::AllPins;
use super::record::{GroupState, Record};
use super::replay::{Contradiction, Replay, Replayed};
use super::segment::{Preparation, name, parse_name};
use super::spares::{self, Spares};
use super::{Current, Log, LogOptions};
use crate::config::ExpectedLog;
use crate::sabotage::Sabotage;
use holdfast_storage::{Directory, DiskFile, is_no_space};

/// Wrong bytes of a header that is still taken for one.
const DECAYED_BYTES_MAX: usize = 4;

/// Reason why a log could not be opened.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RecoveryError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("there is no log")]
    Missing,
    #[error("the log belongs to another node, or is not this node's current log")]
    Foreign,
    #[error("segment {segment:#x} of the log is damaged: {what}")]
    Damaged { segment: u64, what: &'static str },
    #[error("the log contradicts itself: {0}")]
    Contradiction(#[from] Contradiction),
    #[error("log version {0}")]
    NewerVersion(u32),
}

/// Segments that count, oldest first: (segment, end of its valid part).
struct Extent {
    parts: Vec<(u64, u32)>,
    /// Position at which the part begins that no watermark covers.
    covered: Position,
    start: u64,
}

impl Extent {
    /// Hands out the position and the records of each batch, in their order.
    fn visit(
        &self,
        disk: &dyn Directory,
        scans: &Scans,
        mut take: impl FnMut(Position, Vec<Record>),
    ) -> Result<(), RecoveryError> {
        for &(segment, end) in &self.parts {
            let bytes = read(disk, segment)?;
            for batch in scans[&segment].0.batches.iter().filter(|batch| batch.end <= end) {
                let found = records(&bytes, batch).ok().filter(|records| records.iter().all(Record::is_possible));
                let found = found.ok_or(RecoveryError::Damaged { segment, what: "a batch contains no records" })?;
                take(Position { segment, offset: batch.offset }, found);
            }
        }
        Ok(())
    }

    /// Ends of the segments of which something is needed once the rest was written again.
    fn durable_ends(&self) -> BTreeMap<u64, u32> {
        let Position { segment, offset } = self.covered;
        let covered = self.parts.iter().filter(|(part, _)| *part <= segment);
        covered.map(|(part, end)| (*part, if *part == segment { offset } else { *end })).collect()
    }
}

/// Segments with their sizes.
type Scans = BTreeMap<u64, (Scan, u32)>;

/// Contents of the segments of a disk.
struct Found {
    scans: Scans,
    extent: Extent,
    groups: BTreeMap<RaftGroupId, Replayed>,
    pins: AllPins,
    /// Batches that no watermark covers.
    tail: Vec<Vec<Record>>,
    witness: Option<Witness>,
}

impl Found {
    /// Changes nothing.
    fn read(disk: &dyn Directory, options: LogOptions) -> Result<Self, RecoveryError> {
        let (scans, lost) = scan_all(disk, options)?;
        let extent = extent(&scans)?;
        // The segments before the head say themselves which of them count.
        let head = extent.parts.last().map_or(0, |(segment, _)| *segment);
        if let Some(segment) = lost.into_iter().find(|segment| *segment > head) {
            return Err(RecoveryError::Damaged { segment, what: "invalid header" });
        }
        check_expected(&scans, options)?;
        let witness = Witness::among(&disk.list()?).filter(|_| !scans.is_empty());
        witness.map_or(Ok(()), |witness| check_head(disk, &scans, head, witness))?;
        let mut replay = Replay::new(options.tail_entries, options.sabotage);
        let mut pins = AllPins::default();
        let mut tail = Vec::new();
        extent.visit(disk, &scans, |position, records| {
            if position >= extent.covered {
                tail.push(records.clone());
            }
            for record in records {
                pins.note(&record, position.segment);
                replay.take(record);
            }
        })?;
        let groups = replay.finish()?;
        Ok(Self { scans, extent, groups, pins, tail, witness })
    }
}

impl Log {
    /// The Raft groups of a log that is whole, as [`Self::open`] would find them. Changes nothing.
    pub(crate) fn examine(
        disk: &dyn Directory,
        options: LogOptions,
    ) -> Result<BTreeMap<RaftGroupId, Replayed>, RecoveryError> {
        Found::read(disk, options).map(|found| found.groups)
    }

    /// Whether a log creates files of this name. It never touches others.
    pub(crate) fn is_own_file(file: &str) -> bool {
        parse_name(file).is_some() || Witness::parse(file).is_some() || spares::is_own(file)
    }

    /// Opens or makes the log of a disk. What it returns is durable.
    pub(crate) fn open(
        disk: Arc<dyn Directory>,
        options: LogOptions,
    ) -> Result<(Self, BTreeMap<RaftGroupId, Replayed>), RecoveryError> {
        let Found { scans, extent, groups, pins, tail, witness } = Found::read(&*disk, options)?;
        let identity = scans.values().next().map_or(options.identity, |(scan, _)| scan.header.log);

        // A number never used, because a batch of an earlier life that never became durable would pass in its own segment.
        let segment = scans.keys().next_back().map_or(1, |last| last + 1);
        let header = SegmentHeader { log: identity, segment };
        let mut segments: BTreeMap<u64, u32> = scans.iter().map(|(segment, (_, bytes))| (*segment, *bytes)).collect();
        let is_stray = |file: &String| {
            Self::is_own_file(file)
                && parse_name(file).is_none()
                && !witness.is_some_and(|witness| witness.is_file(file))
        };
        let strays: Vec<String> = disk.list()?.into_iter().filter(is_stray).collect();
        let mut spares = Spares::open(&*disk, &strays, options.segment_bytes)?;
        let durable_start = durable_start(&scans, extent.covered);
        let kept = || spares.take().or_else(|| obsolete(&mut segments, durable_start, options.segment_bytes));
        let file = first_segment(&*disk, header, options.segment_bytes, kept)?;
        let current = Current { header, file, bytes: options.segment_bytes, offset: FIRST_BATCH };
        let mut log = Self {
            disk,
            options,
            current,
            durable: extent.covered,
            pins,
            start: extent.start,
            durable_start,
            segments,
            ends: extent.durable_ends(),
            damaged: 0,
            extra_bytes: 0,
            shortening: super::Shortening::default(),
            witness,
            next: None,
            filler: None,
            spares,
            waiting: VecDeque::new(),
            unwritten: None,
            lack: None,
            unsynced: Vec::new(),
            must_rewrite: false,
            poisoned: false,
        };
        if options.sabotage != Sabotage::TailNotRewritten {
            tail.into_iter().try_for_each(|records| log.try_append(records))?;
            if let Some(lack) = log.lack.take() {
                return Err(RecoveryError::Io(lack));
            }
            log.try_sync()?;
        }
        log.remove_void(&extent, segment)?;
        while log.missing_spares() > 0 && log.spares.add(&*log.disk, log.options.segment_bytes)? {}
        Ok((log, groups))
    }

    /// One Raft group as the segments have it. Reads the whole log.
    pub(crate) fn stored(&self, group: RaftGroupId) -> Result<Option<Replayed>, RecoveryError> {
        let (scans, _) = scan_all(&*self.disk, self.options)?;
        let mut replay = Replay::new(0, self.options.sabotage);
        extent(&scans)?.visit(&*self.disk, &scans, |_, records| {
            records.into_iter().filter(|record| record.group() == group).for_each(|record| replay.take(record));
        })?;
        Ok(replay.finish()?.remove(&group))
    }

    /// State and entries of a Raft group as the segments have them, to be written again: for a Raft group whose memory
    /// cannot be trusted, so that it does not hold the log for ever. Reads the whole log.
    pub(crate) fn recall(&self, group: RaftGroupId) -> Result<Vec<Record>, RecoveryError> {
        let Some(Replayed { state, mut entries, .. }) = self.stored(group)? else { return Ok(Vec::new()) };
        entries.retain(|entry| entry.index > state.snapshot.index);
        // An installed snapshot voids what is before its record, which is not before this one.
        let mut records = vec![Record::Group(group, GroupState { installed: false, ..state })];
        records.extend((!entries.is_empty()).then(|| Record::Carry(group, entries, true)));
        Ok(records)
    }

    /// Removes segments in which nothing ever became durable, so that a machine that crashes again and again does not
    /// fill its disk with them. Those from `first_own` on hold the tail that was just written.
    fn remove_void(&mut self, extent: &Extent, first_own: u64) -> io::Result<()> {
        let counts = |segment: u64| segment < extent.start || extent.parts.iter().any(|(part, _)| *part == segment);
        let former = self.segments.range(..first_own).map(|(segment, _)| *segment);
        let void: Vec<u64> = former.filter(|segment| !counts(*segment)).collect();
        for segment in &void {
            self.disk.remove(&name(*segment))?;
            self.segments.remove(segment);
        }
        // Their space is free for spares from here on.
        if void.is_empty() { Ok(()) } else { self.disk.sync_names() }
    }
}

/// Before anything is changed.
fn check_expected(scans: &Scans, options: LogOptions) -> Result<(), RecoveryError> {
    match (scans.values().next(), options.expected) {
        (None, _) if options.sabotage == Sabotage::MissingLogMade => Ok(()),
        (None, ExpectedLog::Any | ExpectedLog::Identity(_)) => Err(RecoveryError::Missing),
        (Some((scan, _)), ExpectedLog::Identity(wanted)) if scan.header.log != wanted => Err(RecoveryError::Foreign),
        _ => Ok(()),
    }
}

/// Refuses a log whose end is gone, or may be, though what is left fits together. A crash takes no durable batch, and makes no segment shorter.
fn check_head(disk: &dyn Directory, scans: &Scans, head: u64, witness: Witness) -> Result<(), RecoveryError> {
    let damaged = |what| Err(RecoveryError::Damaged { segment: witness.segment, what });
    match scans.get(&witness.segment) {
        _ if witness.segment < head => Ok(()),
        None => damaged("it is missing"),
        Some(_) if witness.segment > head => damaged("acknowledged data is unreadable"),
        Some((scan, size)) if *size < witness.bytes && is_cut_off(&read(disk, head)?, scan.end()) => {
            damaged("it is truncated")
        }
        Some(_) => Ok(()),
    }
}

fn read(disk: &dyn Directory, segment: u64) -> io::Result<Bytes> {
    let file = disk.open(&name(segment))?;
    let length = usize::try_from(file.length_bytes()?).map_err(io::Error::other)?;
    let mut bytes = vec![0; length];
    let n = file.read_at(0, &mut bytes)?;
    bytes.truncate(n);
    Ok(bytes.into())
}

/// All segments with their sizes; and the numbers of those that nothing is left of, which may have held anything. A header says nothing that is
/// not known elsewhere, so a damaged one alone is no loss: bytes of another segment or log do not pass for batches of this one.
fn scan_all(disk: &dyn Directory, options: LogOptions) -> Result<(Scans, Vec<u64>), RecoveryError> {
    let (mut scans, mut headless) = (Scans::new(), Vec::new());
    let mut log = match options.expected {
        ExpectedLog::Identity(log) => Some(log),
        ExpectedLog::Any | ExpectedLog::AnyOrNone => None,
    };
    for file in disk.list()? {
        let Some(segment) = parse_name(&file) else { continue };
        let damaged = |what| RecoveryError::Damaged { segment, what };
        let bytes = read(disk, segment)?;
        let size = u32::try_from(bytes.len()).map_err(|_| damaged("invalid length"))?;
        match SegmentHeader::decode(&bytes) {
            Ok(header) if header.segment != segment => return Err(damaged("the file belongs to another segment")),
            Ok(header) if scans.values().next().is_some_and(|(other, _)| other.header.log != header.log) => {
                return Err(damaged("it belongs to another log"));
            }
            Ok(header) => {
                log = log.or(Some(header.log));
                scans.insert(segment, (scan(header, &bytes, options.sabotage), size));
            }
            Err(HeaderError::NewerVersion(version)) => return Err(RecoveryError::NewerVersion(version)),
            Err(HeaderError::Damaged) => headless.push((segment, bytes, size)),
        }
    }
    let mut lost = Vec::new();
    for (segment, bytes, size) in headless {
        let log = log.ok_or(RecoveryError::Damaged { segment, what: "invalid header" })?;
        let header = SegmentHeader { log, segment };
        let scan = scan(header, &bytes, options.sabotage);
        if scan.batches.is_empty() && !is_nearly(&header, &bytes) {
            lost.push(segment);
        }
        tracing::warn!(segment, "a log segment header is damaged; recovered it from the other segments");
        scans.insert(segment, (scan, size));
    }
    Ok((scans, lost))
}

/// Whether a segment begins with its header but for a few bytes that decayed: what follows is then as trustworthy as in any other.
fn is_nearly(header: &SegmentHeader, bytes: &[u8]) -> bool {
    let expected = header.encode();
    let wrong = expected.iter().zip(bytes).filter(|(expected, found)| expected != found).count();
    bytes.len() >= expected.len() && wrong <= DECAYED_BYTES_MAX
}

/// Oldest segment needed, by a batch that was durable for certain: older ones may be overwritten.
fn durable_start(scans: &Scans, covered: Position) -> u64 {
    let batches = scans.get(&covered.segment).map_or(&[][..], |(scan, _)| &scan.batches);
    batches.iter().rfind(|batch| batch.end <= covered.offset).map_or(0, |batch| batch.start)
}

/// Takes out an obsolete segment of the right size.
fn obsolete(segments: &mut BTreeMap<u64, u32>, durable_start: u64, segment_bytes: u32) -> Option<String> {
    let found =
        segments.range(..durable_start).find(|(_, bytes)| **bytes == segment_bytes).map(|(number, _)| *number)?;
    segments.remove(&found);
    Some(name(found))
}

/// The segment that this life begins with. A full disk has room for it in a spare or an obsolete one.
fn first_segment(
    disk: &dyn Directory,
    header: SegmentHeader,
    bytes: u32,
    kept: impl FnOnce() -> Option<String>,
) -> io::Result<Arc<dyn DiskFile>> {
    let prepare = |reused| Preparation { header, bytes, reused }.run(disk).map_err(|unprepared| unprepared.error);
    match prepare(None) {
        Err(error) if is_no_space(&error) => prepare(Some(kept().ok_or(error)?)),
        other => other,
    }
}

/// Goes back from the head.
fn extent(scans: &Scans) -> Result<Extent, RecoveryError> {
    let head = scans.iter().rev().find_map(|(segment, (scan, _))| Some((*segment, scan, scan.batches.last()?)));
    let Some((head, scan, last)) = head else {
        // Segments without any batch: nothing was ever acknowledged, unless a batch behind a gap says otherwise.
        refuse_later(scans, 0, Position { segment: 1, offset: FIRST_BATCH })?;
        return Ok(Extent { parts: Vec::new(), covered: Position::default(), start: 1 });
    };
    refuse_later(scans, head, Position { segment: head, offset: scan.end() })?;
    let start = last.start;
    let mut parts = vec![(head, scan.end())];
    let (mut segment, mut first) = (head, scan.batches[0]);
    while segment > start {
        let before = first.watermark;
        if before.segment < start {
            break;
        }
        let damaged = |what| RecoveryError::Damaged { segment: before.segment, what };
        if before.segment >= segment {
            return Err(damaged("a watermark points forward"));
        }
        let (scan, _) = scans.get(&before.segment).ok_or(damaged("it is missing"))?;
        let whole = scan.batches.iter().any(|batch| batch.end == before.offset);
        let Some(batch) = scan.batches.first().filter(|_| whole) else {
            return Err(damaged("it ends before the last acknowledged write"));
        };
        parts.push((before.segment, before.offset));
        (segment, first) = (before.segment, *batch);
    }
    // The next life goes on from these two. If they were wrong, what it acknowledges could not be read back.
    let covered = last.watermark;
    let ends_a_batch = |&(part, end): &(u64, u32)| {
        let is_before = covered.offset <= if part == head { last.offset } else { end };
        part == covered.segment && is_before && scans[&part].0.batches.iter().any(|batch| batch.end == covered.offset)
    };
    if start > head || (covered.segment >= start && !parts.iter().any(ends_a_batch)) {
        return Err(RecoveryError::Damaged {
            segment: head,
            what: "its last batch refers to a position outside the log",
        });
    }
    parts.reverse();
    Ok(Extent { parts, covered, start })
}

/// Refuses a log in which a batch behind a gap says that more was durable than can be read.
fn refuse_later(scans: &Scans, head: u64, end: Position) -> Result<(), RecoveryError> {
    match scans.range(head..).find(|(_, (scan, _))| scan.later_watermark > end) {
        Some((_, (scan, _))) => Err(RecoveryError::Damaged {
            segment: scan.later_watermark.segment,
            what: "acknowledged data is unreadable",
        }),
        None => Ok(()),
    }
}
