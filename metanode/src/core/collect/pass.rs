//! Judges collection by its passes. In a pass, every online disk is compared up to the chunk ids that were given out at its beginning.

use super::Collector;
use crate::core::duties::{self, COLLECTION};
use crate::core::view::View;
use holdfast_common::ChunkId;
use holdfast_table::Table;

#[derive(Clone, Copy, Debug)]
pub(super) struct Pass {
    begun_ms: u64,
    next_chunk: ChunkId,
}

impl Collector {
    /// To be called at the end of each round.
    pub(super) fn follow_pass(&mut self, view: &impl View) {
        if self.pass.is_some_and(|pass| self.has_completed(pass, view)) {
            self.pass = None;
            duties::complete_pass(view, COLLECTION);
        }
        if self.pass.is_none() {
            let next = Pass { begun_ms: view.now_ms(), next_chunk: view.table(Table::next_chunk) };
            self.pass = Some(next).filter(|next| next.next_chunk > ChunkId(1) && !self.has_completed(*next, view));
        }
        duties::follow_pass(view, COLLECTION, self.pass.is_some());
    }

    fn has_completed(&self, pass: Pass, view: &impl View) -> bool {
        let mut online = self.disks.1.iter().filter(|(node, disk)| view.known(|known| known.is_well(*node, *disk)));
        view.table(Table::floor) >= pass.next_chunk
            && self.visits.values().all(|visit| visit.begun_ms > pass.begun_ms)
            && online.all(|(_, disk)| self.compared.get(disk).is_some_and(|it| it.grounds.floor >= pass.next_chunk))
    }
}
