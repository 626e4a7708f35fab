//! Keeps hashes between runs, in files that are sorted by address
//! ([decision 16](../../../docs/internals/decisions/0016-repacking.md)). They are hints, so no failure here ends a run.

use std::fs::{self, File};
use std::io::{self, BufReader, Read as _, Write as _};
use std::path::{Path, PathBuf};

use holdfast_proto::dedupe::StoredExtent;
use zerocopy::{FromBytes, Immutable, IntoBytes};

use crate::Settings;
use crate::blocks::{Address, Block, Cutter};

pub(crate) type Hash = [u8; 8];

pub(crate) fn keyed(key: &[u8; 32], parts: &[&[u8]]) -> Hash {
    let (mut hasher, mut hash) = (blake3::Hasher::new_keyed(key), Hash::default());
    for part in parts {
        hasher.update(part);
    }
    hasher.finalize_xof().fill(&mut hash);
    hash
}

#[derive(Clone, Copy, Default, PartialEq, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
struct Record {
    address: Address,
    hash: Hash,
    /// Fails after damage, and with another key.
    check: Hash,
}

impl Record {
    fn of(key: &[u8; 32], block: &Block, hash: Hash) -> Self {
        let check = keyed(key, &[block.address.as_bytes(), block.protection.as_bytes(), &hash]);
        Self { address: block.address, hash, check }
    }
}

/// The file of an earlier run, complete or not.
struct Source {
    path: PathBuf,
    reader: BufReader<File>,
    /// `None` at its end.
    head: Option<Record>,
}

impl Source {
    fn advance_to(&mut self, address: Address) -> Option<Record> {
        while self.head?.address < address {
            let mut record = Record::default();
            self.head = self.reader.read_exact(record.as_mut_bytes()).ok().map(|()| record);
        }
        self.head
    }
}

/// Takes blocks in ascending order.
#[derive(Default)]
pub(crate) struct Hashes {
    key: [u8; 32],
    sources: Vec<Source>,
    /// `None` after a failure. The remaining sources then stay.
    output: Option<File>,
    pending: Vec<Record>,
}

impl Hashes {
    /// After a failure, it still has the hashes that could be opened.
    pub(crate) fn open(&mut self, settings: &Settings, blocks_count: u64) -> io::Result<()> {
        let Some(directory) = &settings.hashes else { return Ok(()) };
        self.key = settings.hash_key;
        let number = self.open_sources(directory)?;
        let needed_bytes = blocks_count.saturating_mul(size_of::<Record>() as u64);
        if needed_bytes > settings.hashes_bytes_max {
            return Err(io::Error::other(format!("too little free space for {} MiB", needed_bytes.div_ceil(1 << 20))));
        }
        self.output = Some(File::create_new(directory.join(number.to_string()))?);
        Ok(())
    }

    /// Returns an unused number.
    fn open_sources(&mut self, directory: &Path) -> io::Result<u64> {
        let mut next = 0;
        for entry in fs::read_dir(directory)? {
            let path = entry?.path();
            if let Some(number) = path.file_name().and_then(|it| it.to_str()?.parse::<u32>().ok()) {
                next = u64::max(next, u64::from(number) + 1);
                let reader = BufReader::new(File::open(&path)?);
                self.sources.push(Source { path, reader, head: Some(Record::default()) });
            }
        }
        Ok(next)
    }

    pub(crate) fn find(&mut self, block: &Block) -> Option<Hash> {
        let mut found = None;
        // All advance, so that each reaches its end.
        for record in self.sources.iter_mut().filter_map(|it| it.advance_to(block.address)) {
            if record == Record::of(&self.key, block, record.hash) {
                found = Some(record.hash);
            }
        }
        found
    }

    pub(crate) fn add(&mut self, block: &Block, hash: Hash) {
        if self.output.is_some() {
            self.pending.push(Record::of(&self.key, block, hash));
        }
    }

    /// Writes the added hashes, which must include all that were found, and removes the files that they replace.
    pub(crate) fn flush(&mut self, is_complete: bool) -> io::Result<()> {
        let Some(mut output) = self.output.take() else { return Ok(()) };
        output.write_all(std::mem::take(&mut self.pending).as_bytes())?;
        for source in self.sources.extract_if(.., |it| is_complete || it.head.is_none()) {
            output.sync_data()?;
            fs::remove_file(source.path)?;
        }
        self.output = Some(output);
        Ok(())
    }
}

/// Returns the kept hashes of an extent's blocks, and then tries to keep their file offsets as their hashes. For the fuzzer.
#[must_use]
pub fn exchange_hashes(settings: &Settings, extent: &StoredExtent) -> Vec<Option<u64>> {
    let (mut cutter, mut hashes, mut found) = (Cutter::new(settings.block_bytes), Hashes::default(), Vec::new());
    let mut blocks = cutter.cut(extent);
    blocks.extend(cutter.finish());
    hashes.open(settings, blocks.len() as u64).ok();
    for block in &blocks {
        found.push(hashes.find(block).map(u64::from_le_bytes));
        hashes.add(block, block.file_offset.to_le_bytes());
    }
    hashes.flush(true).ok();
    found
}
