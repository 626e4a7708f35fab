//! Scrub: every shard of a disk is read and verified once in a period, so that damage is found while the other shards of its chunk are
//! whole (D10, R15). What is found is noted by the read itself ([`super::damage`]).
//!
//! It goes in the [`order`] of the segments, so fast that the disk's bytes take the period. Its place is written down
//! now and then: a start goes on there.

mod order;

use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::BufMut as _;
use holdfast_common::checksum::{append_crc32c, strip_crc32c};

use self::order::Window;
use super::checkpoint::{self, CHECKPOINT_FILE};
use super::damage::DAMAGE_FILE;
use super::fields::FieldReader;
use super::segment::is_unreadable;
use super::types::{ReadRange, ShardKey};
use super::volumes::{VOLUMES_COPY, VOLUMES_FILE, Volumes};
use super::{Reader, Sabotage};

/// Bytes that are read in one step: what another reader may wait for.
const STEP_BYTES: u64 = 4 << 20;
/// It makes up for a disk that was busy, or for a process that stood still, by this much at most.
const LAG_MAX: Duration = Duration::from_secs(60);
/// Time between two notes of its place.
const NOTE_INTERVAL: Duration = Duration::from_secs(600);

/// Name of the file with its place.
const SCRUB_FILE: &str = "scrub";
const SCRUB_MAGIC: [u8; 4] = *b"HFsc";
/// Version 1 had no round.
const SCRUB_VERSION: u16 = 2;

/// Place of a scrub.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Place {
    /// The turn of the shard that was verified last in this pass, or 0.
    after: u64,
    /// Bytes that were verified in this pass.
    pub(super) bytes: u64,
    /// Passes that have ended since the disk was formatted.
    pub(super) passes: u64,
    /// The last round that people asked for and of which everything was verified.
    pub(super) round: u64,
}

/// Progress of a disk's scrub. Its place is the disk's, so that others can tell of it.
pub(crate) struct Scrub {
    place: Place,
    window: Window,
    /// Since this time of the node's clock the next shard waits for its turn: as long as the last one's part of the period, which may be set
    /// anew meanwhile.
    since: Duration,
    part: Part,
    noted: Duration,
    /// A round that people asked for is under way, as fast as the disk goes.
    hurries: Option<u64>,
}

/// Bytes of a shard, and of its disk.
type Part = (u64, u64);

impl Scrub {
    /// Goes on where a former life was, if its note can be read.
    pub(crate) fn of(reader: &Reader) -> Self {
        let place = reader.shared.directory.read(SCRUB_FILE).ok().and_then(|bytes| decode(&bytes)).unwrap_or_default();
        let now = reader.shared.now();
        *reader.shared.scrubbed.lock() = place;
        Self { place, window: Window::default(), since: now, part: (0, 0), noted: now, hurries: None }
    }

    /// Whether a round is under way that people asked for.
    pub(crate) fn hurries(&self) -> bool {
        self.hurries.is_some()
    }

    /// Completed passes.
    pub(crate) fn passes(&self) -> u64 {
        self.place.passes
    }

    /// Begins anew if people have asked for another round than the last one.
    pub(crate) fn ask(&mut self, round: u64) {
        if round > self.hurries.unwrap_or(self.place.round) {
            self.window = Window::default();
            (self.hurries, self.place) =
                (Some(round), Place { passes: self.place.passes, round: self.place.round, ..Place::default() });
        }
    }

    /// Verifies the shards that are due, up to a number of bytes. Whether more are. A period of zero: none ever is, but in a round that people
    /// asked for.
    pub(crate) fn step(&mut self, reader: &Reader, period: Duration) -> bool {
        let now = reader.shared.now();
        reader.note_damage();
        let hurries = self.hurries();
        // The shortest one: all shards are due.
        let period = if hurries { Duration::from_nanos(1) } else { period };
        if period.is_zero() || reader.is_failed() || reader.shared.sabotage == Sabotage::NothingScrubbed {
            return false;
        }
        let earliest = now.saturating_sub(LAG_MAX.min(period));
        let due = |scrub: &Self| (scrub.since + share(period, scrub.part)).max(earliest);
        let mut bytes = 0;
        while due(self) <= now && bytes < STEP_BYTES {
            let volumes = || reader.shared.state.read().index.volumes.clone();
            if let Some((turn, key)) = self.window.advance(self.place.after, volumes) {
                self.place.after = turn;
                let Some(shard_bytes) = reader.verify_shard(key) else { continue };
                self.place.bytes += shard_bytes;
                self.since = due(self);
                self.part = (shard_bytes, reader.shared.state.read().index.used_bytes());
                bytes += shard_bytes;
            } else if self.place.after > 0 {
                self.end_pass(reader, now);
                if hurries {
                    break;
                }
            } else {
                // The disk is empty.
                self.since = now;
                if hurries {
                    self.end_pass(reader, now);
                    *reader.shared.scrubbed.lock() = self.place;
                }
                return false;
            }
        }
        *reader.shared.scrubbed.lock() = self.place;
        if now.saturating_sub(self.noted) >= NOTE_INTERVAL {
            self.note(reader, now);
        }
        due(self) <= now
    }

    fn end_pass(&mut self, reader: &Reader, now: Duration) {
        let round = self.hurries.take().unwrap_or(self.place.round);
        self.place = Place { passes: self.place.passes + 1, round, ..Place::default() };
        reader.verify_files();
        self.note(reader, now);
    }

    /// Without a note the next start begins anew, or where an older one says.
    fn note(&mut self, reader: &Reader, now: Duration) {
        self.noted = now;
        if let Err(error) = reader.shared.directory.replace(SCRUB_FILE, &encode(&self.place)) {
            tracing::debug!(disk = reader.shared.disk.0, %error, "the place of the scrub is not written down");
        }
    }
}

/// The time that a part of the disk has of a period.
fn share(period: Duration, (shard_bytes, used_bytes): Part) -> Duration {
    let nanos = period.as_nanos() * u128::from(shard_bytes) / u128::from(used_bytes.max(shard_bytes).max(1));
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX)).min(period)
}

fn encode(place: &Place) -> Vec<u8> {
    let Place { after, bytes, passes, round } = *place;
    let mut out = Vec::with_capacity(64);
    out.extend_from_slice(&SCRUB_MAGIC);
    out.put_u16_le(SCRUB_VERSION);
    // Earlier releases keep a shard's key here, and begin a pass if its volume is 0.
    out.put_bytes(0, 2 + 8 + 8);
    out.put_u64_le(after);
    out.put_u64_le(bytes);
    out.put_u64_le(passes);
    out.put_u64_le(round);
    append_crc32c(&mut out);
    out
}

fn decode(bytes: &[u8]) -> Option<Place> {
    let mut fields = FieldReader::new(strip_crc32c(bytes)?);
    let is_place = fields.take(4)? == SCRUB_MAGIC;
    let version = fields.u16()?;
    let (_shard, volume, _incarnation) = (fields.u16()?, fields.u64()?, fields.u64()?);
    let (after, bytes, passes) = (fields.u64()?, fields.u64()?, fields.u64()?);
    let (after, bytes) = if volume == 0 { (after, bytes) } else { (0, 0) };
    let round = if version > 1 { fields.u64()? } else { 0 };
    let is_known = is_place && (1..=SCRUB_VERSION).contains(&version) && fields.is_empty();
    is_known.then_some(Place { after, bytes, passes, round })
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

    /// Reads and verifies a shard as it is on the disk. Returns its bytes there; `None` if it was deleted.
    fn verify_shard(&self, key: ShardKey) -> Option<u64> {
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
            self.shared.check_header(&key);
            if self.shared.damage.has(&key, &entry) && is_kept() {
                self.shared.damage.clear(&key);
            }
        }
        Some(entry.at.bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::recover::create;
    use crate::store::tests::{BULK, DISK, SMALL, alone, fresh, key, options, put, put_one};
    use crate::store::types::Request;
    use crate::store::{Store, surroundings::Surroundings};
    use holdfast_storage::SimulatedDisk;
    use parking_lot::Mutex;
    use std::sync::Arc;

    const PERIOD: Duration = Duration::from_secs(1000);

    /// A disk of ten shards, and its clock.
    fn disk_of_ten() -> (SimulatedDisk, Arc<Mutex<Duration>>) {
        let (disk, time) = (SimulatedDisk::default(), Arc::new(Mutex::new(Duration::from_secs(5))));
        create(&*disk.root()).unwrap();
        let puts: Vec<Request> = (1..=10).map(|chunk| Request::Put(put(chunk, 1, SMALL))).collect();
        assert!(open(&disk, &time).commit(&puts).iter().all(Result::is_ok));
        (disk, time)
    }

    fn open(disk: &SimulatedDisk, time: &Arc<Mutex<Duration>>) -> Store {
        let time = time.clone();
        let around = Surroundings { clock: Arc::new(move || *time.lock()), ..alone() };
        Store::open(disk.root(), DISK, options(), around).unwrap().0
    }

    fn turn(store: &Store, chunk: u64) -> u64 {
        order::turn_of(&store.shared.state.read().index.get(&key(chunk)).unwrap())
    }

    #[test]
    fn a_pass_visits_every_shard_in_the_order_of_the_segments() {
        let (_disk, mut store) = fresh();
        (1..=60).for_each(|it| put_one(&mut store, it * 17 % 61, if it % 5 == 0 { BULK } else { SMALL }));
        let index = store.shared.state.read().index.clone();
        let (mut window, mut after, mut visited) = (Window::default(), 0, Vec::new());
        while let Some((turn, key)) = window.advance(after, || index.volumes.clone()) {
            let at = index.get(&key).unwrap().at;
            visited.push((index.segments[&at.segment].kind, at.segment, at.offset));
            after = turn;
        }
        assert!(visited.len() == 60 && visited.is_sorted_by(|a, b| a < b), "{visited:?}");
    }

    #[test]
    fn a_pass_takes_the_period_and_a_start_goes_on_where_it_was() {
        let (disk, time) = disk_of_ten();
        let store = open(&disk, &time);
        let mut scrub = Scrub::of(&store.reader());
        let mut at = Vec::new();
        for _ in 0..1000 {
            assert!(!scrub.step(&store.reader(), PERIOD), "one at a time is due");
            at.push((1..=10).find(|chunk| turn(&store, *chunk) == scrub.place.after).unwrap());
            *time.lock() += Duration::from_secs(1);
        }
        assert_eq!((at[0], at[99], at[501], at[999]), (1, 1, 6, 10));
        assert!(!scrub.step(&store.reader(), Duration::ZERO) && scrub.place.after == turn(&store, 10), "never");
        scrub.step(&store.reader(), PERIOD);
        assert_eq!(scrub.place, Place { after: turn(&store, 1), bytes: scrub.place.bytes, passes: 1, round: 0 });
        *time.lock() += Duration::from_secs(11);
        assert!(!scrub.step(&store.reader(), PERIOD) && scrub.place.after == turn(&store, 1));
        scrub.step(&store.reader(), PERIOD / 10);
        assert_eq!(scrub.place.after, turn(&store, 2), "a shorter period holds at once");
        scrub.place.after = turn(&store, 4);
        scrub.note(&store.reader(), *time.lock());
        drop(store);
        let store = open(&disk, &time);
        let mut scrub = Scrub::of(&store.reader());
        assert!(scrub.step(&store.reader(), PERIOD) || scrub.place.after == turn(&store, 5));
        assert_eq!(scrub.place.after, turn(&store, 5));
    }

    /// All shards are verified once, from the first one on, with any period.
    #[test]
    fn a_round_that_people_ask_for_is_over_at_once() {
        let (disk, time) = disk_of_ten();
        let store = open(&disk, &time);
        let mut scrub = Scrub::of(&store.reader());
        scrub.place.after = turn(&store, 8);
        for (round, passes) in [(1, 1), (1, 1), (4, 2), (3, 2)] {
            scrub.ask(round);
            while scrub.hurries() {
                scrub.step(&store.reader(), Duration::ZERO);
            }
            assert_eq!((scrub.place.passes, scrub.place.after), (passes, 0));
        }
        assert_eq!(scrub.place.round, 4);
    }

    /// A start would find the disk without its floors, and take it out of service.
    #[test]
    fn a_damaged_small_file_is_replaced_after_a_pass() {
        let (disk, time) = disk_of_ten();
        let mut store = open(&disk, &time);
        store.checkpoint().unwrap();
        for (round, name) in (1..).zip([VOLUMES_FILE, VOLUMES_COPY, CHECKPOINT_FILE]) {
            let whole = disk.bytes(name);
            disk.flip(name, 9);
            let mut scrub = Scrub::of(&store.reader());
            scrub.ask(round);
            while scrub.hurries() {
                scrub.step(&store.reader(), PERIOD);
            }
            while store.maintain(true) {}
            assert!(
                disk.bytes(name).len() == whole.len()
                    && disk.bytes(name) != [&whole[..9], &[whole[9] ^ 0x10], &whole[10..]].concat()
            );
        }
        drop(store);
        assert_eq!(open(&disk, &time).reader().shared.state.read().index.shards_count(), 10);
    }

    #[test]
    fn the_place_is_read_back_and_a_damaged_note_begins_anew() {
        let place = Place { after: 7, bytes: 3, passes: 4, round: 5 };
        let bytes = encode(&place);
        assert_eq!(decode(&bytes), Some(place));
        assert_eq!(decode(&encode(&Place::default())), Some(Place::default()));
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            assert_eq!(decode(&damaged), None);
            assert_eq!(decode(&bytes[..at]), None);
        }
    }
}
