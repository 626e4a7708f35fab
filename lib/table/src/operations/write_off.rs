//! Accepts the loss of chunks that only snapshots use (decision 43).

use crate::state::Layer;
use crate::{Outcome, Table};
use holdfast_common::{ChunkId, InodeId};
use holdfast_proto::meta::Code;
use holdfast_proto::volume::WriteOff;

impl Table {
    pub(super) fn write_off(&mut self, op: &WriteOff) -> Outcome<()> {
        if op.chunks.len() > WriteOff::CHUNKS_MAX {
            return Err(Code::TooBig.into());
        }
        let (chunks, present) =
            (op.chunks.iter().copied().map(ChunkId), [self.extents.base(), self.extents.layer(Layer::Fresh)]);
        let is_used = |chunk| present.iter().any(|runs| runs.referring_to(chunk, (InodeId(0), 0)).next().is_some());
        if chunks.clone().any(is_used) {
            return Err(Code::Changed.into());
        }
        chunks.for_each(|chunk| self.chunks.write_off(chunk));
        Ok(())
    }
}
