//! Chooses the way of a load that the block cache cannot answer: the cache group, the disk cache, or the datanodes.

use super::disk::{Disk, Filled, Loaded};
use super::{ChunkRange, ChunkReader, Effort, ShardPart, pieces_of};
use crate::Error;
use holdfast_chunk::Verified;
use holdfast_proto::peer::Purpose;

impl ChunkReader {
    /// The parts, in their order.
    pub(super) async fn load(&self, parts: &[ShardPart], effort: Effort) -> Result<Vec<Verified>, Error> {
        match self.disk.get() {
            None => self.fetch(parts, effort).await,
            Some(disk) => Ok(Box::pin(self.load_cached(disk, parts, effort, Purpose::Read)).await?.0),
        }
    }

    /// Verifies the ranges in the disk cache or at their homes, and adds the missing ones, whatever the block cache holds.
    pub(crate) async fn warm(&self, disk: &Disk, ranges: &[ChunkRange], effort: Effort) -> Result<Filled, Error> {
        let mut parts = Vec::new();
        for range in ranges {
            parts.extend(pieces_of(range, false)?.into_iter().map(|piece| piece.part));
        }
        Ok(self.load_cached(disk, &parts, effort, Purpose::Warm).await?.1)
    }

    async fn load_cached(
        &self,
        disk: &Disk,
        parts: &[ShardPart],
        effort: Effort,
        purpose: Purpose,
    ) -> Result<Loaded, Error> {
        let loaded = match self.group.get() {
            Some(group) => Box::pin(self.load_in_group((disk, group), parts, effort, purpose)).await?,
            None => self.load_through(disk, parts, effort).await?,
        };
        disk.count(&loaded.1);
        Ok(loaded)
    }
}
