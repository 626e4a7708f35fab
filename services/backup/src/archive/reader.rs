//! Reads and checks a sequence of archives.
//!
//! `tar::Archive` is not used: it reads extended headers of any length into memory, and takes a truncation between members for the end.

use super::checksum::{BLANK, Position};
use super::layout::{BLOCK, BLOCK_BYTES, EXTENDED_BYTES_MAX, MAGIC, TRAILER, checksum_range, gap, padding, sparse_map};
use super::records::{Envelope, Record};
use super::rules::Rules;
use crate::error::{Error, Result, shown};
use bytes::Bytes;
use holdfast_proto::volume::Span;
use prost::Message as _;
use std::io::Read;
use tar::{EntryType, Header, PaxExtensions};

/// The longest piece of data, and the most memory that is reserved for input that has not arrived.
const PIECE_BYTES: u64 = 1 << 20;

/// A part of an archive.
#[derive(Clone, Debug, PartialEq)]
pub enum Item {
    /// It is verified, and so is everything before it.
    Record(Record),
    /// Data at an offset of the current file. Only the next record verifies it.
    Data(u64, Bytes),
}

/// Reads one archive, or several that are concatenated. It must not be used after an error.
pub struct Reader<R> {
    input: R,
    read_bytes: u64,
    position: Position,
    /// Before the last record.
    checkpoint: Position,
    rules: Rules,
    /// Of the last record.
    path: Bytes,
    /// The unread ranges of the current file, last one first.
    spans: Vec<Span>,
    file_offset: u64,
}

impl<R: Read> Reader<R> {
    /// The input should be buffered.
    pub fn new(input: R) -> Self {
        let (position, checkpoint, rules, path, spans) = Default::default();
        Self { input, read_bytes: 0, position, checkpoint, rules, path, spans, file_offset: 0 }
    }

    /// `None` if the input ends after a complete archive.
    pub fn next_item(&mut self) -> Result<Option<Item>> {
        if let Some(Span { start, end }) = self.spans.pop() {
            self.data(gap(self.file_offset, start))?;
            self.file_offset = end.min(start + PIECE_BYTES);
            self.spans.extend((self.file_offset < end).then_some(Span { start: self.file_offset, end }));
            return Ok(Some(Item::Data(start, self.data(self.file_offset - start)?.into())));
        }
        self.data(padding(self.file_offset))?;
        self.file_offset = 0;
        let first = if self.rules.is_within_archive() { Some(self.exactly(BLOCK_BYTES)?) } else { self.first_block()? };
        let Some(first) = first else { return Ok(None) };
        let before = self.position.clone();
        let record = self.record(first)?;
        self.rules.admit(&record)?;
        match &record {
            Record::Node(node) => {
                self.data(sparse_map(node).len() as u64)?;
                self.spans.extend(node.data.iter().rev());
            }
            Record::End(_) => self.trailer()?,
            Record::Start(_) | Record::Detach(_) | Record::Link(_) => {}
        }
        (self.checkpoint, self.path) = (before, record.path());
        Ok(Some(Item::Record(record)))
    }

    /// The position before the last record that was returned, also after an error.
    pub(crate) fn into_checkpoint(self) -> Position {
        self.checkpoint
    }

    /// Skips the zeros with which tapes pad an archive.
    fn first_block(&mut self) -> Result<Option<Vec<u8>>> {
        loop {
            let block = self.at_most(BLOCK_BYTES)?;
            if self.position.offset > 0 && TRAILER.starts_with(&block) {
                if block.is_empty() {
                    return Ok(None);
                }
                self.position.add_trailer(block.len() as u64);
            } else if !block.starts_with(MAGIC) && !MAGIC.starts_with(&block) {
                return Err(Error::NotArchive(self.position.offset));
            } else {
                return if block.len() == BLOCK { Ok(Some(block)) } else { Err(Error::Truncated(self.read_bytes)) };
            }
        }
    }

    fn record(&mut self, mut headers: Vec<u8>) -> Result<Record> {
        let rest_bytes = rest_of_headers(Header::from_byte_slice(&headers)).ok_or_else(|| self.damaged())?;
        headers.extend(self.exactly(rest_bytes)?);
        let range = checksum_range(&headers).ok_or_else(|| self.damaged())?;
        let mut stored = BLANK;
        headers[range].swap_with_slice(&mut stored);
        if self.position.add_headers(&headers) != stored {
            return Err(self.damaged());
        }
        decode(&headers[BLOCK..]).ok_or(Error::Invalid("a record cannot be decoded"))
    }

    fn trailer(&mut self) -> Result<()> {
        self.position.add_trailer(TRAILER.len() as u64);
        if self.exactly(TRAILER.len() as u64)? == TRAILER { Ok(()) } else { Err(self.damaged()) }
    }

    fn damaged(&self) -> Error {
        Error::Damaged { from: self.checkpoint.offset, to: self.read_bytes, path: shown(&self.path) }
    }

    fn data(&mut self, count: u64) -> Result<Vec<u8>> {
        self.exactly(count).inspect(|bytes| self.position.add_data(bytes))
    }

    fn exactly(&mut self, count: u64) -> Result<Vec<u8>> {
        let bytes = self.at_most(count)?;
        if bytes.len() as u64 == count { Ok(bytes) } else { Err(Error::Truncated(self.read_bytes)) }
    }

    fn at_most(&mut self, count: u64) -> Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(usize::try_from(count.min(PIECE_BYTES)).expect("at most a piece"));
        self.read_bytes += self.input.by_ref().take(count).read_to_end(&mut bytes).map_err(Error::Read)? as u64;
        Ok(bytes)
    }
}

/// The length of the header blocks that follow the first one; `None` if that is damaged.
fn rest_of_headers(first: &Header) -> Option<u64> {
    let mut expected = first.clone();
    expected.set_cksum();
    let size_bytes = first.entry_size().ok()?;
    let member_bytes = if first.entry_type() == EntryType::XHeader { BLOCK_BYTES } else { 0 };
    let is_sound = size_bytes <= EXTENDED_BYTES_MAX && expected.cksum().ok() == first.cksum().ok();
    is_sound.then(|| size_bytes + padding(size_bytes) + member_bytes)
}

fn decode(extended: &[u8]) -> Option<Record> {
    let comment = PaxExtensions::new(extended).next()?.ok()?.value_bytes();
    let bytes = base64_simd::STANDARD.decode_to_vec(comment.get(BLANK.len()..)?).ok()?;
    Envelope::decode(Bytes::from(bytes)).ok()?.record
}
