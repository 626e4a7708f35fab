//! Scrub: every shard of a disk is read and verified once in a period, so that damage is found while the other shards of its chunk are
//! whole (D10, R15). What is found is noted by the read itself ([`super::damage`]).
//!
//! A pass covers the shards that the disk had at its beginning, in the [`order`] of the segments, so fast that they take the period. Its
//! place is written down now and then: a start goes on there.

mod note;
mod order;
mod timing;

use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use self::note::SCRUB_FILE;
use self::order::Window;
pub(crate) use self::timing::Timing;
use super::checkpoint::{self, CHECKPOINT_FILE};
use super::damage::DAMAGE_FILE;
use super::segment::{SegmentKind, is_unreadable};
use super::types::{ReadRange, ShardKey};
use super::volumes::{VOLUMES_COPY, VOLUMES_FILE, Volumes};
use super::{Reader, Sabotage};

/// Bytes that are read in one step: what another reader may wait for.
const STEP_BYTES: u64 = 4 << 20;
/// Reading a segment's header counts as this many of them.
const HEADER_COST_BYTES: u64 = STEP_BYTES / 16;
/// It makes up for a disk that was busy, or for a process that stood still, by this much at most.
const LAG_MAX: Duration = Duration::from_secs(60);

/// Place of a scrub.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Place {
    /// The turn of the shard that was verified last in this pass, or 0.
    after: u64,
    /// The version of the newest shard of this pass, or 0 before it has begun. Steady writes would keep a pass without an end going.
    last_version: u64,
    /// Bytes that were verified in this pass.
    pub(super) bytes: u64,
    /// The most that the disk held during this pass. Deletions must not slow it down.
    total_bytes: u64,
    /// The round that people asked for, if this pass is one. It goes as fast as the disk does.
    hurries: Option<u64>,
    /// Passes that have ended since the disk was formatted.
    pub(super) passes: u64,
    /// The last round that people asked for and of which everything was verified.
    pub(super) round: u64,
}

/// Progress of a disk's scrub. Its place is the disk's, so that others can tell of it.
#[derive(Default)]
pub(crate) struct Scrub {
    place: Place,
    timing: Timing,
    window: Window,
    /// Segments whose headers were checked in this pass, since the start.
    checked: BTreeSet<u32>,
    /// The segment from which the end of this pass looks for unchecked headers.
    next_header: u32,
    /// Since this time of the node's clock the next shard waits for its turn: as long as the last one's part of the period, which may be set
    /// anew meanwhile.
    since: Duration,
    shard_bytes: u64,
    /// Times of the start, of the last step, and of the last note.
    started: Duration,
    stepped: Duration,
    noted: Duration,
}

impl Scrub {
    /// Goes on where a former life was, if its note can be read.
    pub(crate) fn of(reader: &Reader) -> Self {
        let noted = reader.shared.directory.read(SCRUB_FILE).ok().and_then(|bytes| note::decode(&bytes));
        let ((place, timing), now) = (noted.unwrap_or_default(), reader.shared.now());
        *reader.shared.scrubbed.lock() = place;
        Self { place, timing, since: now, started: now, stepped: now, noted: now, ..Self::default() }
    }

    /// Whether a round is under way that people asked for.
    pub(crate) fn hurries(&self) -> bool {
        self.place.hurries.is_some()
    }

    /// As of the last step.
    pub(crate) fn timing(&self) -> Timing {
        self.timing
    }

    /// Begins anew if people have asked for another round than the last one. One that is under way ends first, or frequent requests
    /// would keep the end of a large disk from being read.
    pub(crate) fn ask(&mut self, round: u64) {
        if round > self.place.round && !self.hurries() {
            self.begin_pass(Place { hurries: Some(round), ..self.place });
        }
    }

    /// Verifies the shards that are due, up to a number of bytes. Whether more are. A period of zero: none ever is, but in a round that people
    /// asked for.
    pub(crate) fn step(&mut self, reader: &Reader, period: Duration) -> bool {
        let now = reader.shared.now();
        reader.note_damage();
        self.timing.advance(now.saturating_sub(std::mem::replace(&mut self.stepped, now)), period);
        if (period.is_zero() && !self.hurries()) || reader.is_failed() {
            return false;
        }
        let pace = if self.hurries() { Duration::ZERO } else { period };
        let more = reader.shared.sabotage != Sabotage::NothingScrubbed && self.verify_due(reader, now, pace);
        *reader.shared.scrubbed.lock() = self.place;
        let interval = self.timing.note_interval(self.noted.saturating_sub(self.started));
        if self.place.after > 0 && now.saturating_sub(self.noted) >= interval {
            self.note(reader, now);
        }
        more
    }

    fn verify_due(&mut self, reader: &Reader, now: Duration, period: Duration) -> bool {
        let (earliest, hurries) = (now.saturating_sub(LAG_MAX.min(period)), self.hurries());
        let due = |it: &Self| (it.since + share(period, it.shard_bytes, it.place.total_bytes)).max(earliest);
        let mut bytes = 0;
        loop {
            self.place.total_bytes = self.place.total_bytes.max(reader.shared.state.read().index.used_bytes());
            if due(self) > now || bytes >= STEP_BYTES {
                return due(self) <= now;
            }
            let volumes = || reader.shared.state.read().index.volumes.clone();
            if let Some((turn, key)) = self.window.advance(self.place.after, &mut self.place.last_version, volumes) {
                self.place.after = turn;
                let Some(shard_bytes) = reader.verify_shard(key, &mut self.checked) else { continue };
                (self.since, self.shard_bytes) = (due(self), shard_bytes);
                self.place.bytes += shard_bytes;
                bytes += shard_bytes;
            } else if self.place.after == 0 && !hurries {
                // The disk is empty.
                self.begin_pass(self.place);
                self.timing.excuse();
                self.since = now;
                return false;
            } else if let Some(number) = reader.check_other_header(&self.checked, self.next_header) {
                self.next_header = number.saturating_add(1);
                self.checked.insert(number);
                bytes += HEADER_COST_BYTES;
            } else {
                self.end_pass(reader, now);
                if hurries {
                    return false;
                }
            }
        }
    }

    fn begin_pass(&mut self, Place { hurries, passes, round, .. }: Place) {
        self.place = Place { hurries, passes, round, ..Place::default() };
        (self.window, self.checked, self.next_header) = Default::default();
    }

    fn end_pass(&mut self, reader: &Reader, now: Duration) {
        let round = self.place.hurries.unwrap_or(self.place.round);
        // The last shard has had its part of the period.
        (self.since, self.shard_bytes) = (now, 0);
        self.begin_pass(Place { passes: self.place.passes.saturating_add(1), round, ..Place::default() });
        self.timing.complete();
        reader.verify_files();
        self.note(reader, now);
    }

    /// Without a note the next start begins anew, or where an older one says.
    fn note(&mut self, reader: &Reader, now: Duration) {
        self.noted = now;
        if let Err(error) = reader.shared.directory.replace(SCRUB_FILE, &note::encode(&self.place, &self.timing)) {
            tracing::debug!(disk = reader.shared.disk.0, %error, "the place of the scrub is not written down");
        }
    }
}

/// The time that a shard has of a period.
fn share(period: Duration, shard_bytes: u64, total_bytes: u64) -> Duration {
    let nanos = period.as_nanos() * u128::from(shard_bytes) / u128::from(total_bytes.max(shard_bytes).max(1));
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX)).min(period)
}

impl Reader {
    /// Writes the damaged shards down if they have changed. What fails is tried again with the next change.
    fn note_damage(&self) {
        if let Some(bytes) = self.shared.damage.take_unwritten().filter(|_| !self.is_failed())
            && let Err(error) = self.shared.directory.replace(DAMAGE_FILE, &bytes)
        {
            tracing::debug!(disk = self.shared.disk.0, %error, "the damaged shards are not written down");
        }
    }

    /// Reads the files that only a start needs, and has upkeep replace them if one is damaged.
    fn verify_files(&self) {
        let directory = &*self.shared.directory;
        let has_bad_floors = |name: &str| {
            let found = directory.open(name).and_then(|file| {
                file.forget_cached(0, file.length_bytes()?);
                directory.read(name)
            });
            found.map_or_else(|error| error.kind() == io::ErrorKind::NotFound, |bytes| Volumes::decode(&bytes).is_err())
        };
        let has_bad_checkpoint =
            || !checkpoint::verify(directory, self.shared.disk).unwrap_or_else(|error| !is_unreadable(&error));
        let report = |name: &str, is_damaged: bool| {
            if is_damaged {
                tracing::error!(disk = self.shared.disk.0, file = name, "replacing a damaged file");
            }
            is_damaged
        };
        let damaged = [
            report(VOLUMES_FILE, has_bad_floors(VOLUMES_FILE)),
            report(VOLUMES_COPY, has_bad_floors(VOLUMES_COPY)),
            // Twice, because a new checkpoint may just have removed the log of the one that was read.
            report(CHECKPOINT_FILE, (0..2).all(|_| has_bad_checkpoint())),
            // Here and not in upkeep: the pass is about to be shown as finished, and a restart would lose all trace of a segment.
            self.shared.report_nameless_segments(),
        ];
        self.shared.files_damaged.fetch_or(damaged.contains(&true), Ordering::Relaxed);
    }

    /// Checks the header of a segment in which no shard was verified: its tombstones are needed too. Returns its number.
    fn check_other_header(&self, checked: &BTreeSet<u32>, from: u32) -> Option<u32> {
        let state = self.shared.state.read();
        let needed =
            state.index.segments.range(from..).filter(|(_, it)| it.kind == SegmentKind::Small && it.live_bytes > 0);
        let number = needed.map(|(number, _)| *number).find(|number| !checked.contains(number))?;
        drop(state);
        self.shared.check_header(number, false);
        Some(number)
    }

    /// Reads and verifies a shard as it is on the disk, and its segment's header unless that is `checked`. Returns its bytes there;
    /// `None` if it was deleted.
    fn verify_shard(&self, key: ShardKey, checked: &mut BTreeSet<u32>) -> Option<u64> {
        let entry = self.shared.state.read().index.get(&key)?;
        let range = ReadRange { key, nonce: entry.nonce, offset: 0, length_bytes: entry.shard_length_bytes };
        // The page cache would hide what the disk has lost.
        self.forget_cached(&range);
        // The read notes damage. Another error says that the shard was deleted meanwhile, or the disk failed.
        let is_kept = || {
            let segment = self.shared.state.read().segments.get(&entry.at.segment).cloned();
            segment.is_some_and(|segment| !self.shared.is_nameless(&segment))
        };
        if self.read_once(&range).is_ok() {
            let is_unmoved = || self.shared.state.read().index.get(&key).is_some_and(|now| now.at == entry.at);
            if is_unmoved() && checked.insert(entry.at.segment) {
                self.shared.check_header(entry.at.segment, true);
            }
            if self.shared.damage.has(&key, &entry) && is_kept() {
                self.shared.damage.clear(&key);
            }
        }
        Some(entry.at.bytes)
    }
}

#[cfg(test)]
mod tests;
