//! Tests of complete deduplication runs on an in-memory volume.

use bytes::Bytes;
use futures::FutureExt as _;
use holdfast_common::{ChunkId, Random};
use holdfast_proto::dedupe::{Phase, Progress, Redirect, StoredExtent};
use holdfast_proto::volume::Report;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::ops::Range;

use crate::matching::SHARERS_MAX;
use crate::{Error, Remapped, Settings, Volume, run};

const BLOCK: u32 = 2048;

type Answer<T> = Result<T, holdfast_client::Error>;

#[derive(Default)]
struct Model {
    /// An empty one is unreadable.
    chunks: BTreeMap<u64, Bytes>,
    extents: BTreeMap<(u64, u64), StoredExtent>,
    read_bytes: usize,
    /// Repacks a chunk, in effect, as soon as it loses a reference.
    frees_eagerly: bool,
}

impl Model {
    fn write(&mut self, inode: u64, data: &[u8], chunk_bytes: usize) {
        for (file_offset, part) in (0..).step_by(chunk_bytes).zip(data.chunks(chunk_bytes)) {
            let (chunk, length_bytes) = (self.chunks.len() as u64 + 1, part.len().try_into().unwrap());
            self.chunks.insert(chunk, Bytes::copy_from_slice(part));
            self.insert(StoredExtent { inode, file_offset, length_bytes, chunk, ..StoredExtent::default() });
        }
    }

    fn insert(&mut self, extent: StoredExtent) {
        self.extents.extend((extent.length_bytes > 0).then_some(((extent.inode, extent.file_offset), extent)));
    }

    fn content(&self) -> Vec<u8> {
        let data =
            |it: &StoredExtent| self.chunks[&it.chunk][it.chunk_offset as usize..][..it.length_bytes as usize].to_vec();
        self.extents.values().flat_map(data).collect()
    }

    fn stored_bytes(&self) -> u64 {
        let places =
            self.extents.values().flat_map(|it| (0..it.length_bytes).map(|at| (it.chunk, it.chunk_offset + at)));
        places.collect::<BTreeSet<_>>().len() as u64
    }

    fn apply(&mut self, it: &Redirect) -> u64 {
        let old = *self.extents.range(..=(it.inode, it.file_offset)).next_back().unwrap().1;
        let start = u32::try_from(it.file_offset - old.file_offset).unwrap();
        assert_eq!((old.inode, old.chunk, old.chunk_offset + start), (it.inode, it.from_chunk, it.from_offset));
        let part = |from: u32, to: u32| StoredExtent {
            file_offset: old.file_offset + u64::from(from),
            chunk_offset: old.chunk_offset + from,
            length_bytes: to - from,
            ..old
        };
        self.insert(part(0, start));
        self.insert(StoredExtent {
            chunk: it.to_chunk,
            chunk_offset: it.to_offset,
            ..part(start, start + it.length_bytes)
        });
        self.insert(part(start + it.length_bytes, old.length_bytes));
        self.chunks.retain(|chunk, _| !self.frees_eagerly || *chunk != it.from_chunk);
        it.length_bytes.into()
    }
}

impl Volume for RefCell<Model> {
    fn extents(&self, cursor: Bytes) -> impl Future<Output = Answer<Report>> {
        let extents: Vec<_> = self.borrow().extents.values().skip(cursor.len()).take(3).copied().collect();
        let next = (!extents.is_empty()).then(|| vec![0; cursor.len() + 3].into());
        ready(Ok(Report { extents, next, ..Report::default() }))
    }

    fn read(&self, chunk: ChunkId, ranges: &[Range<u32>]) -> impl Future<Output = Answer<Option<Vec<Vec<Bytes>>>>> {
        self.borrow_mut().read_bytes += ranges.iter().map(Range::len).sum::<usize>();
        ready(match self.borrow().chunks.get(&chunk.0) {
            Some(data) if data.is_empty() => Err(holdfast_client::Error::Unreadable(String::new())),
            data => {
                Ok(data
                    .map(|data| ranges.iter().map(|it| vec![data.slice(it.start as usize..it.end as usize)]).collect()))
            }
        })
    }

    fn redirect(&self, redirects: Vec<Redirect>) -> impl Future<Output = Answer<Remapped>> {
        let mut model = self.borrow_mut();
        let (former_count, covered_bytes) = (model.extents.len(), redirects.iter().map(|it| model.apply(it)).sum());
        ready(Ok(Remapped { covered_bytes, added_extents: (model.extents.len() - former_count) as u64 }))
    }
}

fn settings() -> Settings {
    Settings { block_bytes: BLOCK, sorted_records_max: 7, ..Settings::new(std::env::temp_dir(), [1; 32]) }
}

fn blocks(seeds: impl IntoIterator<Item = u64>) -> Vec<u8> {
    seeds.into_iter().flat_map(|seed| Random::new(seed).bytes(BLOCK as usize)).collect()
}

fn size(blocks_count: u64) -> u64 {
    blocks_count * u64::from(BLOCK)
}

/// Files of one chunk each.
fn volume_of(files: &[Vec<u8>]) -> RefCell<Model> {
    let mut model = Model::default();
    (1..).zip(files).for_each(|(inode, data)| model.write(inode, data, data.len()));
    model.into()
}

fn dedupe(volume: &RefCell<Model>, settings: &Settings) -> Result<Progress, Error> {
    run(volume, settings, |_, _| ready(Ok(()))).now_or_never().unwrap()
}

#[test]
fn each_distinct_block_is_stored_once_wherever_chunks_end_and_a_dry_run_predicts_it() {
    for seed in 0..30 {
        let (mut random, volume, mut distinct) = (Random::new(seed), volume_of(&[]), BTreeSet::new());
        for inode in 0..8 {
            let mut data = blocks((0..=random.below(8)).map(|_| random.below(9)));
            data.truncate(data.len() - 500 * random.index(2));
            distinct.extend(data.chunks(BLOCK as usize).map(<[u8]>::to_vec));
            volume.borrow_mut().write(inode, &data, BLOCK as usize + random.index(5000));
        }
        let (content, needed_bytes) = (volume.borrow().content(), distinct.iter().map(|it| it.len() as u64).sum());
        for (is_dry_run, stored_bytes) in [(true, content.len() as u64), (false, needed_bytes)] {
            let totals = dedupe(&volume, &Settings { is_dry_run, ..settings() }).unwrap();
            assert_eq!(totals.scanned_bytes - totals.duplicate_bytes, needed_bytes, "seed {seed}");
            assert_eq!(volume.borrow().stored_bytes(), stored_bytes, "seed {seed}");
        }
        assert!(volume.borrow().content() == content, "seed {seed}");
        let again = dedupe(&volume, &settings()).unwrap();
        assert_eq!((again.scanned_bytes, again.duplicate_bytes), (needed_bytes, 0), "seed {seed}");
    }
}

#[test]
fn clones_are_read_once_and_move_together_without_new_extents() {
    let volume = volume_of(&[blocks(0..9), blocks(0..9)]);
    let copy = volume.borrow().extents[&(2, 0)];
    (3..2000).for_each(|inode| volume.borrow_mut().insert(StoredExtent { inode, ..copy }));
    let totals = dedupe(&volume, &settings()).unwrap();
    assert_eq!(
        (totals.duplicate_bytes, totals.added_extents, volume.borrow().read_bytes as u64),
        (size(9), 0, size(36))
    );
    assert!(volume.borrow().extents.values().all(|it| it.chunk == 1));
}

/// A change after hashing stands for a collision.
#[test]
fn equal_hashes_do_not_suffice() {
    let volume = volume_of(&[blocks([1]), blocks([1]), blocks([1]), blocks([1])]);
    let mut other = blocks([1]);
    *other.last_mut().unwrap() ^= 1;
    let interfere = |progress: &Progress, _| {
        if progress.phase() == Phase::Hashing {
            volume.borrow_mut().chunks.extend([(2, other.clone().into()), (3, Bytes::new())]);
            volume.borrow_mut().chunks.remove(&4);
        }
        ready(Ok(()))
    };
    let totals = run(&volume, &settings(), interfere).now_or_never().unwrap().unwrap();
    assert_eq!((totals.duplicate_bytes, totals.unreadable_bytes, totals.skipped_bytes), (0, size(1), size(1)));
    assert_eq!(volume.borrow().stored_bytes(), size(4));
}

#[test]
fn blocks_are_shared_only_with_the_same_layout_and_parity() {
    let volume = volume_of(&vec![blocks([1]); 6]);
    for (extent, kind) in volume.borrow_mut().extents.values_mut().zip([(0, 1), (0, 2), (1, 2)].repeat(2)) {
        (extent.layout, extent.parity_shards) = kind;
    }
    dedupe(&volume, &settings()).unwrap();
    assert!(volume.borrow().extents.values().map(|it| it.chunk).eq([1, 2, 3, 1, 2, 3]));
}

#[test]
fn a_repeated_block_keeps_several_copies() {
    let volume = volume_of(&[blocks([1; 2 * SHARERS_MAX + 1])]);
    for _ in 0..2 {
        dedupe(&volume, &settings()).unwrap();
        assert_eq!(volume.borrow().stored_bytes(), size(3));
    }
}

/// Each file shares one batch of blocks with the file before.
fn overlapping_files() -> RefCell<Model> {
    volume_of(&[blocks(0..2048), blocks(0..4096), blocks(2048..4097)])
}

#[test]
fn a_chunk_is_shared_before_it_becomes_worth_repacking() {
    let volume = overlapping_files();
    volume.borrow_mut().frees_eagerly = true;
    assert_eq!(dedupe(&volume, &settings()).unwrap().duplicate_bytes, size(4096));
}

#[test]
fn a_run_stops_at_the_limit_of_extents_and_the_next_one_continues() {
    let volume = overlapping_files();
    for is_partial in [true, false] {
        let totals = dedupe(&volume, &Settings { added_extents_max: 1, ..settings() }).unwrap();
        assert_eq!((totals.duplicate_bytes, totals.is_partial), (size(2048), is_partial));
    }
}

#[test]
fn an_unusable_scratch_directory_fails_the_run() {
    let settings = Settings { scratch: tempfile::tempdir().unwrap().path().to_owned(), ..settings() };
    assert!(matches!(dedupe(&volume_of(&[blocks(0..8)]), &settings), Err(Error::Scratch(_))));
}

fn keeping(directory: &tempfile::TempDir) -> Settings {
    Settings { hashes: Some(directory.path().to_owned()), ..settings() }
}

/// The totals of a run, and the blocks that it reads.
fn counting(volume: &RefCell<Model>, settings: &Settings) -> (Progress, usize) {
    volume.borrow_mut().read_bytes = 0;
    let totals = dedupe(volume, settings).unwrap();
    (totals, volume.borrow().read_bytes / BLOCK as usize)
}

#[test]
fn a_second_run_reads_only_new_blocks_and_their_twins() {
    let (volume, directory) = (volume_of(&[blocks(0..20)]), tempfile::tempdir().unwrap());
    assert_eq!(counting(&volume, &keeping(&directory)).1, 20);
    volume.borrow_mut().write(2, &blocks([5, 77, 78]), 1 << 20);
    let (totals, read_count) = counting(&volume, &keeping(&directory));
    assert_eq!((totals.known_bytes, totals.duplicate_bytes, read_count), (size(20), size(1), 3 + 2));
    let (totals, read_count) = counting(&volume, &Settings { hashes_bytes_max: 0, ..keeping(&directory) });
    assert!(totals.hashes_error.contains("free space") && read_count == 0);
    assert_eq!(counting(&volume, &Settings { hash_key: [2; 32], ..keeping(&directory) }).1, 22);
}

#[test]
fn interrupted_runs_lose_no_hashes() {
    let (volume, directory) = (volume_of(&[blocks(0..4100)]), tempfile::tempdir().unwrap());
    for limit in [4096, 2048] {
        let interrupt = |it: &Progress, _| {
            let ends = it.phase() == Phase::Hashing && it.done_blocks >= limit;
            ready(if ends { Err(holdfast_client::Error::SessionLost) } else { Ok(()) })
        };
        run(&volume, &keeping(&directory), interrupt).now_or_never().unwrap().unwrap_err();
    }
    assert_eq!(counting(&volume, &keeping(&directory)).1, 4);
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 1);
}

#[test]
fn damaged_hashes_only_cost_reads() {
    let (volume, directory) = (volume_of(&[blocks([1, 1])]), tempfile::tempdir().unwrap());
    let settings = Settings { is_dry_run: true, ..keeping(&directory) };
    dedupe(&volume, &settings).unwrap();
    for number in 0..96_usize {
        let path = directory.path().join(number.to_string());
        let mut bytes = std::fs::read(&path).unwrap();
        if number < 48 {
            bytes[number] ^= 0x40
        } else {
            bytes.truncate(number)
        }
        std::fs::write(path, bytes).unwrap();
        let totals = dedupe(&volume, &settings).unwrap();
        assert!(totals.duplicate_bytes == size(1) && totals.known_bytes < size(2), "{number}");
    }
}
