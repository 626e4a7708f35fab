//! Passes leases to the next process of a mount. Pure.

use super::{Cache, Lease};
use crate::core::formats::saved::{SavedCache, SavedLease};
use crate::core::{Moment, Sabotage};
use holdfast_common::{InodeId, Rights};

impl Cache {
    pub(crate) fn save(&self, now: Moment) -> SavedCache {
        let leases = self.leases.iter().map(|(inode, lease)| SavedLease {
            inode: inode.0,
            rights: lease.rights.bits(),
            stamp: lease.stamp,
            void_through: lease.void_through,
            range: self.range(*inode),
            is_shared: lease.is_shared,
            is_only_writer: lease.is_only_writer,
            has_right_pages: lease.has_right_pages,
            is_yielding: lease.is_yielding,
            is_yielding_range: lease.is_yielding_range,
            has_lost_pages: lease.has_lost_pages,
        });
        SavedCache { leases: leases.collect(), floor: self.floor, kept: self.kept.clone(), loans: self.loans.save(now) }
    }

    pub(crate) fn restore(&mut self, saved: SavedCache, now: Moment) {
        (self.floor, self.kept) = (saved.floor, saved.kept);
        if self.sabotage != Sabotage::LoansNotHandedOver {
            self.loans.restore(&saved.loans, now);
        }
        for saved in saved.leases {
            let (inode, rights) = (InodeId(saved.inode), Rights::from_bits_truncate(saved.rights));
            let restored = Lease {
                rights,
                stamp: saved.stamp,
                void_through: saved.void_through,
                is_shared: saved.is_shared,
                is_only_writer: saved.is_only_writer,
                has_right_pages: saved.has_right_pages,
                is_yielding: saved.is_yielding,
                is_yielding_range: saved.is_yielding_range,
                has_lost_pages: saved.has_lost_pages,
                has_no_other_writer: false,
                is_changed_here: false,
                facts: None,
            };
            self.change(inode, |lease| *lease = restored);
            self.ranges.extend(saved.range.map(|range| (inode, range)));
            if rights.contains(Rights::DEFER) {
                self.yield_deferring(inode, 0);
            }
        }
    }
}
