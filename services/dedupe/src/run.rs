//! The phases of a run. Each consumes the sorted output of the one before.

use bytes::Bytes;
use holdfast_common::limits::PAGE_BYTES;
use holdfast_proto::dedupe::{Phase, Progress, Redirect, Remap};
use holdfast_spill::{Record, Sorted, Sorter};
use zerocopy::IntoBytes as _;

use crate::blocks::{Address, Block, Cutter};
use crate::contents::{Contents, Missing};
use crate::hashes::{Hash, Hashes, keyed};
use crate::matching::{Candidate, Hashed, Matcher, joined};
use crate::{Error, Settings, Volume};

/// Distinct data of one batch. Comparing reads twice as much.
const BATCH_BYTES_MAX: u32 = 8 << 20;
const BATCH_RECORDS_MAX: usize = 1 << 16;

/// Deduplicates a volume, and returns the totals.
///
/// After each batch, `observe` gets the progress and the bytes that the batch has read. It may delay the run, or end it with an error.
pub async fn run<F: Future<Output = Result<(), holdfast_client::Error>>>(
    volume: &impl Volume,
    settings: &Settings,
    observe: impl FnMut(&Progress, u32) -> F,
) -> Result<Progress, Error> {
    let mut run = Run { volume, settings, observe, progress: Progress::default(), counted: Address::default() };
    let blocks = run.list().await?;
    let hashed = run.hash(blocks).await?;
    let candidates = run.pair(hashed).await?;
    run.share(candidates).await?;
    run.enter(Phase::Done, 0);
    Ok(run.progress)
}

struct Run<'a, V, O> {
    volume: &'a V,
    settings: &'a Settings,
    observe: O,
    progress: Progress,
    /// The last address of the previous batch, whose references may continue in this one.
    counted: Address,
}

impl<V: Volume, F: Future<Output = Result<(), holdfast_client::Error>>, O: FnMut(&Progress, u32) -> F> Run<'_, V, O> {
    fn enter(&mut self, phase: Phase, total_blocks: u64) {
        self.progress.set_phase(phase);
        (self.progress.done_blocks, self.progress.total_blocks, self.counted) = (0, total_blocks, Address::default());
    }

    fn sorter<T: Record>(&self) -> Sorter<T> {
        Sorter::new(&self.settings.scratch, self.settings.sorted_records_max)
    }

    fn advance(&mut self, blocks_count: usize, read_bytes: u32) -> F {
        self.progress.done_blocks += blocks_count as u64;
        (self.observe)(&self.progress, read_bytes)
    }

    /// Adds to the total that an outcome belongs to, once for each address.
    fn count(&mut self, address: Address, outcome: Result<u64, Missing>) {
        if std::mem::replace(&mut self.counted, address) == address {
            return;
        }
        let progress = &mut self.progress;
        match outcome {
            Ok(bytes) if progress.phase() == Phase::Hashing => progress.scanned_bytes += bytes,
            Ok(bytes) => progress.duplicate_bytes += bytes,
            Err(Missing::Freed) => progress.skipped_bytes += u64::from(address.length_bytes()),
            Err(Missing::Unreadable) => progress.unreadable_bytes += u64::from(address.length_bytes()),
        }
    }

    async fn list(&mut self) -> Result<Sorted<Block>, Error> {
        let (mut cutter, mut sorter) = (Cutter::new(self.settings.block_bytes), self.sorter());
        let mut next = Some(Bytes::new());
        while let Some(cursor) = next {
            let (page, mut blocks_count) = (self.volume.extents(cursor).await?, 0);
            for block in page.extents.iter().flat_map(|extent| cutter.cut(extent)) {
                sorter.push(block)?;
                blocks_count += 1;
            }
            next = page.next;
            self.advance(blocks_count, 0).await?;
        }
        cutter.finish().map_or(Ok(()), |block| sorter.push(block))?;
        Ok(sorter.finish()?)
    }

    async fn hash(&mut self, mut blocks: Sorted<Block>) -> Result<Sorted<Hashed>, Error> {
        self.enter(Phase::Hashing, blocks.total_count);
        let (mut sorter, mut hashes) = (self.sorter(), Hashes::default());
        self.note(hashes.open(self.settings, blocks.total_count));
        while let Some(batch) = next_batch(&mut blocks, |it| it.address)? {
            let (mut groups, mut unknown) = (Vec::new(), Vec::new());
            for references in batch.chunk_by(|one, other| one.address == other.address) {
                let known = hashes.find(&references[0]);
                unknown.extend(known.is_none().then_some(references[0].address));
                groups.push((references, known));
            }
            let contents = Contents::read(self.volume, &unknown).await?;
            for (references, known) in groups {
                let Ok(hash) = self.hash_of(references[0], known, &contents) else { continue };
                hashes.add(&references[0], hash);
                references.iter().try_for_each(|&block| sorter.push(Hashed { hash, block }))?;
            }
            self.note(hashes.flush(false));
            self.advance(batch.len(), contents.read_bytes()).await?;
        }
        self.note(hashes.flush(true));
        Ok(sorter.finish()?)
    }

    fn hash_of(&mut self, block: Block, known: Option<Hash>, contents: &Contents) -> Result<Hash, Missing> {
        let (Block { address, protection, .. }, key) = (block, self.settings.hash_key);
        let hash = match known {
            Some(hash) => Ok(hash),
            None => contents.get(address).map(|data| keyed(&key, &[&data[..], protection.as_bytes()])),
        };
        let bytes = u64::from(address.length_bytes());
        if known.is_some() && address != self.counted {
            self.progress.known_bytes += bytes;
        }
        self.count(address, hash.map(|_| bytes));
        hash
    }

    /// Reports a failure to keep the hashes.
    fn note(&mut self, outcome: std::io::Result<()>) {
        if let Err(error) = outcome {
            self.progress.hashes_error = error.to_string();
        }
    }

    async fn pair(&mut self, mut hashed: Sorted<Hashed>) -> Result<Sorted<Candidate>, Error> {
        let (mut matcher, mut sorter) = (Matcher::default(), self.sorter());
        while let Some(batch) = next_batch(&mut hashed, |_| Address::default())? {
            batch.into_iter().filter_map(|it| matcher.candidate(it)).try_for_each(|it| sorter.push(it))?;
            self.advance(0, 0).await?;
        }
        Ok(sorter.finish()?)
    }

    async fn share(&mut self, mut candidates: Sorted<Candidate>) -> Result<(), Error> {
        self.enter(Phase::Comparing, candidates.total_count);
        while let Some(batch) = next_batch(&mut candidates, |it| it.from)? {
            if self.progress.added_extents >= self.settings.added_extents_max {
                self.progress.is_partial = true;
                break;
            }
            let addresses = Vec::from_iter(batch.iter().flat_map(|it| [it.from, it.to]));
            let contents = Contents::read(self.volume, &addresses).await?;
            let redirects = self.compare(&batch, &contents);
            if !self.settings.is_dry_run {
                self.redirect(&joined(redirects)).await?;
            }
            self.advance(batch.len(), contents.read_bytes()).await?;
        }
        Ok(())
    }

    /// Returns the redirects of the candidates whose bytes are equal.
    fn compare(&mut self, batch: &[Candidate], contents: &Contents) -> Vec<Redirect> {
        let mut redirects = Vec::new();
        for references in batch.chunk_by(|one, other| (one.from, one.to) == (other.from, other.to)) {
            let first = references[0];
            match contents.get(first.from).and_then(|data| Ok(data == contents.get(first.to)?)) {
                Ok(true) => {
                    self.count(first.from, Ok(length_of(first.redirects())));
                    redirects.extend(references.iter().flat_map(|it| it.redirects()));
                }
                Ok(false) => {}
                Err(missing) => self.count(first.from, Err(missing)),
            }
        }
        redirects
    }

    async fn redirect(&mut self, redirects: &[Redirect]) -> Result<(), Error> {
        for entry in redirects.chunks(Remap::REDIRECTS_MAX) {
            let done = self.volume.redirect(entry.to_vec()).await?;
            self.progress.skipped_bytes += length_of(entry.iter().copied()).saturating_sub(done.covered_bytes);
            self.progress.added_extents += done.added_extents;
        }
        Ok(())
    }
}

fn length_of(redirects: impl Iterator<Item = Redirect>) -> u64 {
    redirects.map(|it| u64::from(it.length_bytes)).sum()
}

/// `address` gives the data that must be read for a record.
fn next_batch<T: Record>(records: &mut Sorted<T>, address: fn(&T) -> Address) -> Result<Option<Vec<T>>, Error> {
    let (mut batch, mut bytes) = (Vec::new(), 0);
    while batch.len() < BATCH_RECORDS_MAX
        && bytes < BATCH_BYTES_MAX
        && let Some(record) = records.pop()?
    {
        if batch.last().map(address) != Some(address(&record)) {
            // Short blocks cost more than their length: each may be a range of its own.
            bytes += address(&record).length_bytes().max(PAGE_BYTES);
        }
        batch.push(record);
    }
    Ok(Some(batch).filter(|batch| !batch.is_empty()))
}
