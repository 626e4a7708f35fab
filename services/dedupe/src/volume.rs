//! The requests that a run makes of a volume.

use bytes::Bytes;
use holdfast_client::{Error, FileSystem};
use holdfast_common::ChunkId;
use holdfast_proto::dedupe::{Redirect, Remap};
use holdfast_proto::volume::Report;
use holdfast_proto::volume::query::Subject;
use std::ops::Range;

/// The effect of one remap.
#[derive(Clone, Copy, Debug, Default)]
pub struct Remapped {
    /// The parts of the redirects that were still valid.
    pub covered_bytes: u64,
    /// The growth of the table.
    pub added_extents: u64,
}

/// A session with an admin credential, which tests replace.
pub trait Volume {
    /// A page of extents.
    fn extents(&self, cursor: Bytes) -> impl Future<Output = Result<Report, Error>> + Send;
    /// The bytes of each range, in pieces. `None` if the chunk was freed.
    fn read(
        &self,
        chunk: ChunkId,
        ranges: &[Range<u32>],
    ) -> impl Future<Output = Result<Option<Vec<Vec<Bytes>>>, Error>> + Send;
    /// Applies the redirects whose extents are unchanged.
    fn redirect(&self, redirects: Vec<Redirect>) -> impl Future<Output = Result<Remapped, Error>> + Send;
}

impl Volume for FileSystem {
    async fn extents(&self, cursor: Bytes) -> Result<Report, Error> {
        self.query(Subject::Extents(true), cursor).await
    }

    async fn read(&self, chunk: ChunkId, ranges: &[Range<u32>]) -> Result<Option<Vec<Vec<Bytes>>>, Error> {
        self.read_chunk(chunk, ranges).await
    }

    async fn redirect(&self, redirects: Vec<Redirect>) -> Result<Remapped, Error> {
        let answer = self.remap(Remap { redirects }).await?;
        Ok(Remapped { covered_bytes: answer.covered_bytes, added_extents: answer.number })
    }
}
