//! Finds the files that an interrupted recall has left in its interim class, as part of a conversion's survey.
//!
//! A running recall gives each file its own class back when its data has arrived. So it counts as interrupted once all data has,
//! and two surveys in a row find no progress.

use holdfast_common::InodeId;
use holdfast_proto::classes::Preference;
use holdfast_proto::snapshots::tag_of;
use holdfast_table::{Remnant, Table};

/// The findings of one survey.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Recalls {
    /// A file has an interim class, even if only in the trash. The journal does not show when that changes, so surveys must be complete.
    pub(super) exist: bool,
    /// Of the files with a name.
    bytes: u64,
    is_arriving: bool,
    /// The last inode, and whether it counts.
    last: Option<(InodeId, bool)>,
}

impl Recalls {
    pub(super) fn note(&mut self, table: &Table, Remnant { inode, run, .. }: &Remnant) {
        if self.last.is_none_or(|(last, _)| last != *inode) {
            let attr = Some(*inode).filter(|it| tag_of(*it) == 0).and_then(|it| table.get_attr(it).ok());
            let attr = attr.filter(|it| table.storage().recalled_from(Preference::of(it.flags).class).is_some());
            self.exist |= attr.is_some();
            self.last = Some((*inode, attr.is_some_and(|it| it.nlink > 0)));
        }
        if self.last == Some((*inode, true)) {
            self.bytes += u64::from(run.length_bytes);
            self.is_arriving |= table.chunk_record(run.chunk).is_some_and(|record| record.is_in_store());
        }
    }

    fn arrived_bytes(self) -> u64 {
        if self.is_arriving { 0 } else { self.bytes }
    }

    /// The bytes that were left behind. `None` if only another survey can tell.
    pub(super) fn stranded_bytes(self, former: Self) -> Option<u64> {
        Some(self.arrived_bytes()).filter(|bytes| *bytes == 0 || (1..=*bytes).contains(&former.arrived_bytes()))
    }
}
