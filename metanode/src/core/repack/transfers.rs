//! Paces the orders that write to or read from an object store (decision 41).

use super::ROUND_INTERVAL_MS;
use super::batch::Batch;
use crate::core::view::View;
use holdfast_common::ChunkId;

#[derive(Debug, Default)]
pub(super) struct Transfers {
    /// Until then, the transfers so far use up the rate.
    busy_until_ms: u64,
    /// Whether the last order of compaction, and that of conversion, was such a transfer.
    is_paced: [bool; 2],
    /// No object from this chunk on was ordered in this term.
    pub(super) uploaded_below: ChunkId,
}

impl Transfers {
    pub(super) fn note(&mut self, chunk: ChunkId, batch: &Batch, view: &impl View) {
        let (destination, source) = view.table(|table| {
            let mut sources = batch.chunks.values().map(|(record, _)| table.layout_of(record.group.into()));
            (table.storage().store_of(batch.target.layout), sources.find_map(|layout| table.storage().store_of(layout)))
        });
        if destination.is_some() {
            self.uploaded_below = ChunkId(chunk.0 + 1);
        }
        for store in destination.into_iter().chain(source) {
            let bytes_per_s = view.known(|known| known.store_policy(store)).bytes_per_s;
            let time_ms = (u64::from(batch.expected_bytes()) * 1000).checked_div(bytes_per_s).unwrap_or(0);
            self.busy_until_ms = self.busy_until_ms.max(view.now_ms()) + time_ms;
        }
        if !batch.is_spill() {
            self.is_paced[usize::from(batch.purpose.converts())] = destination.or(source).is_some();
        }
    }

    /// Whether conversion, or else compaction, may order a chunk in this round.
    pub(super) fn admits(&self, converts: bool, now_ms: u64) -> bool {
        !self.is_paced[usize::from(converts)] || self.busy_until_ms <= now_ms + ROUND_INTERVAL_MS
    }
}
