//! Computes pages of excerpts from the chunks that their tickets name (decision 12). Pure: the caller sends the reads.

use bytes::Bytes;
use holdfast_chunk::{ChunkKey, EXCERPTS_MAX, ExcerptPages, TicketKey};
use holdfast_common::VolumeId;
use holdfast_common::limits::PAGE_BYTES;
use holdfast_proto::data::{
    Cut, ExcerptSource, ReadShardsRequest, ReadShardsResponse, ShardRange, SourceChunk, Status,
};
use holdfast_transport::{BODY_BYTES_MAX, Refusal};

use crate::assembly::Assembly;
use crate::protocol::{Denied, ReadResult, invalid, read_answer, volume_key};
use crate::rebuild::SourceRead;
use crate::store::types::ReadData;

/// A read of excerpts, under way. [`Self::reads`] is called first, and again after each [`Self::came`], until it has ended.
pub struct Excerpts {
    ranges: Vec<Result<Range, Denied>>,
    is_encoded: bool,
}

struct Range {
    wanted: ShardRange,
    pages: ExcerptPages,
    assembly: Assembly,
}

impl Excerpts {
    /// Plans a request that has excerpts.
    ///
    /// # Errors
    /// The request as a whole is invalid or too large.
    pub fn plan(request: ReadShardsRequest, tickets: &TicketKey) -> Result<Self, Refusal> {
        let ReadShardsRequest { ranges, excerpts, .. } = request;
        let total_bytes: u64 = ranges.iter().map(|range| u64::from(range.length_bytes)).sum();
        if ranges.len() != excerpts.len() || ranges.len() > EXCERPTS_MAX || total_bytes > BODY_BYTES_MAX.into() {
            return Err(Refusal::Malformed("a read of excerpts is too large, or lacks a ticket"));
        }
        let mut is_encoded = false;
        let plan = |(wanted, source)| Range::plan(wanted, source, tickets, &mut is_encoded);
        Ok(Self { ranges: ranges.into_iter().zip(excerpts).map(plan).collect(), is_encoded })
    }

    /// The reads to send now.
    pub fn reads(&mut self) -> Vec<SourceRead> {
        let mut reads = Vec::new();
        for (index, range) in (0..).zip(&mut self.ranges) {
            for mut read in range.iter_mut().flat_map(|range| range.assembly.next()) {
                // A client waits for it.
                read.request.for_rebuild = false;
                reads.push(SourceRead { ticket: read.ticket * EXCERPTS_MAX as u64 + index, ..read });
            }
        }
        reads
    }

    /// The answer to a read, or `None` if none came in time. A second one changes nothing.
    pub fn came(&mut self, ticket: u64, answer: Option<(ReadShardsResponse, Bytes)>) {
        let index = usize::try_from(ticket % EXCERPTS_MAX as u64).expect("it is below a usize");
        if let Some(Ok(range)) = self.ranges.get_mut(index) {
            range.assembly.came(ticket / EXCERPTS_MAX as u64, answer);
        }
    }

    /// Whether no read is outstanding.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.ranges.iter().flatten().all(|range| range.assembly.has_ended())
    }

    /// Whether [`Self::answer`] decompresses or decrypts, which can take milliseconds.
    pub(crate) fn is_encoded(&self) -> bool {
        self.is_encoded
    }

    /// The response and its body.
    #[must_use]
    pub fn answer(self) -> (ReadShardsResponse, Vec<Bytes>) {
        read_answer(self.ranges.into_iter().map(|range| Some(range.and_then(Range::finish))).collect(), false)
    }
}

impl Range {
    fn plan(
        wanted: ShardRange,
        source: ExcerptSource,
        tickets: &TicketKey,
        is_encoded: &mut bool,
    ) -> Result<Self, Denied> {
        let ExcerptSource { ticket, sources, serving_count, source_key, key } = source;
        // The caller's credential was checked for the volume of the range.
        let opened = tickets.open(&ticket).filter(|(ticket, _)| ticket.volume == wanted.volume);
        let (ticket, excerpt) = opened.ok_or_else(|| Denied(Status::Forbidden, "invalid ticket".to_owned()))?;
        let pages = ExcerptPages::new(&excerpt, wanted.offset, wanted.length_bytes, key.and_then(ChunkKey::new));
        let pages = pages.ok_or_else(|| invalid("the range lies outside its excerpt, or the key is missing"))?;
        let record = ticket.chunk.unwrap_or_default();
        *is_encoded |= !holdfast_chunk::is_verbatim(&record);
        let header = holdfast_chunk::header(VolumeId(ticket.volume), &record, 0);
        let (volume, length_bytes) =
            (volume_key(header.volume, header.incarnation), pages.plain.end - pages.plain.start);
        let chunk = SourceChunk {
            header: Some(header),
            encoding: record.encoding.map(|encoding| *encoding),
            key: source_key,
            sources,
            serving_count,
            cuts: vec![Cut { offset: ticket.offset + pages.plain.start, length_bytes, chunk_offset: 0 }],
        };
        Ok(Self { wanted, pages, assembly: Assembly::of_chunks(volume, vec![chunk], length_bytes).map_err(invalid)? })
    }

    fn finish(mut self) -> ReadResult {
        let (data, failures) = self.assembly.take().assemble();
        if let Some(error) = failures.into_values().next() {
            return Err(error.into());
        }
        let bytes = self.pages.encode(data);
        let place = holdfast_chunk::place(self.wanted.volume, self.wanted.chunk, 0);
        Ok(ReadData { page_checksums: place.page_checksums(self.wanted.offset / PAGE_BYTES, &bytes).into(), bytes })
    }
}
