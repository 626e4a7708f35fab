//! Writes records and their data.

use super::checksum::Position;
use super::layout::{TRAILER, checksum_range, gap, headers, padding, sparse_map};
use super::records::{Node, Record};
use holdfast_proto::backup::Checkpoint;
use holdfast_proto::meta::Kind;
use std::io::{self, Write};

/// The caller follows each node with exactly the data of its ranges, in order.
pub struct Writer<W> {
    output: W,
    position: Position,
    is_incremental: bool,
    /// The top directory, as the last record will have it.
    top: Box<Node>,
    /// The end of the current file's data so far.
    file_offset: u64,
    /// Of the next record, whose predecessors this writer has not seen.
    resumed: Option<Checkpoint>,
    /// The offset and the headers of the last record.
    last: (u64, Vec<u8>),
}

impl<W: Write> Writer<W> {
    /// Begins an archive.
    pub fn new(output: W) -> Self {
        Self::resume(output, Position::default(), false)
    }

    /// Continues an archive before one of its records.
    pub(crate) fn resume(output: W, position: Position, is_incremental: bool) -> Self {
        let top = Box::new(Node { kind: Kind::Directory.into(), mode: 0o700, ..Node::default() });
        Self { output, position, is_incremental, top, file_offset: 0, resumed: None, last: (0, Vec::new()) }
    }

    /// Takes the next record's checksum from a checkpoint. That record fails with `InvalidData` unless it has the same headers.
    pub(crate) fn with_checkpoint(self, resumed: Option<Checkpoint>) -> Self {
        Self { resumed, ..self }
    }

    /// The checkpoint from which a writer can repeat the last record.
    pub(crate) fn checkpoint(&self) -> Checkpoint {
        let (offset, headers) = &self.last;
        let checksum = checksum_range(headers).map(|range| headers[range].to_vec()).unwrap_or_default().into();
        let headers_hash = blake3::hash(headers).as_bytes().to_vec().into();
        Checkpoint { offset: *offset, checksum, headers_hash, ..Checkpoint::default() }
    }

    /// Without it, tar may give the top directory other attributes.
    pub(crate) fn with_top(self, top: Box<Node>) -> Self {
        Self { top, ..self }
    }

    /// Appends a record. The last one flushes the output.
    pub fn record(&mut self, record: &Record) -> io::Result<()> {
        self.zeros(padding(self.file_offset))?;
        self.file_offset = 0;
        let mut headers = headers(record, self.is_incremental, &self.top)?;
        let range = checksum_range(&headers).expect("the headers begin with the comment");
        let (offset, mut checksum) = (self.position.offset, self.position.add_headers(&headers));
        if let Some(resumed) = &self.resumed {
            checksum = self.position.assume(resumed.checksum[..].try_into().map_err(|_| io::ErrorKind::InvalidData)?);
        }
        headers[range].copy_from_slice(&checksum);
        if self.resumed.take().is_some_and(|it| blake3::hash(&headers) != it.headers_hash[..]) {
            return Err(io::ErrorKind::InvalidData.into());
        }
        self.output.write_all(&headers)?;
        self.last = (offset, headers);
        match record {
            Record::Start(start) => self.is_incremental = start.base.is_some(),
            Record::Node(node) => self.put(&sparse_map(node))?,
            Record::End(_) => {
                self.position.add_trailer(TRAILER.len() as u64);
                self.output.write_all(&TRAILER)?;
                self.output.flush()?;
            }
            Record::Detach(_) | Record::Link(_) => {}
        }
        Ok(())
    }

    /// Appends the data at an offset of the current file.
    pub fn data(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.zeros(gap(self.file_offset, offset))?;
        self.file_offset = offset + bytes.len() as u64;
        self.put(bytes)
    }

    fn zeros(&mut self, count: u64) -> io::Result<()> {
        self.put(&TRAILER[..usize::try_from(count).expect("less than two blocks")])
    }

    fn put(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.position.add_data(bytes);
        self.output.write_all(bytes)
    }
}
