//! The quota that the unflushed data of one file is charged, and to which account. Pure.
//!
//! A dirty range is charged the 4 KiB pages that it touches, which is never less than it will map.

use crate::core::Moment;
use crate::core::ranges::Ranges;
use bytes::Bytes;
use holdfast_common::FileOffset;
use holdfast_common::limits::PAGE_BYTES;

/// 4 KiB pages that a range touches, in bytes.
pub(crate) fn charge(offset: FileOffset, length: u64) -> u64 {
    let page = u64::from(PAGE_BYTES);
    if length == 0 { 0 } else { (offset + length).0.div_ceil(page) * page - offset.0 / page * page }
}

/// Quota charges of one inode's dirty data, by page: a generation takes along the charges of its own pages, and never those that
/// later pages need.
#[derive(Debug, Default)]
pub(crate) struct Charges {
    /// Pages that were charged, each once.
    pages: Ranges,
    /// Charges that belong to no page: for pages that were charged before, for an append that touched one page less than it might
    /// have, and for a write whose unmapped pages were counted.
    loose_bytes: u64,
}

impl Charges {
    /// A write was charged so much.
    pub(crate) fn add(&mut self, offset: FileOffset, length: u64, charged_bytes: u64) {
        let page = u64::from(PAGE_BYTES);
        if is_counted(offset, length, charged_bytes) {
            self.loose_bytes += charged_bytes;
        } else if charged_bytes > 0 {
            let pages_count = self.pages.insert(offset.0 / page, (offset + length).0.div_ceil(page));
            self.loose_bytes += charged_bytes - pages_count * page;
        }
    }

    /// Takes what belongs to data that ends at `end`, or all if nothing is left behind it. A page across the end goes with what is
    /// before it, which is committed first.
    pub(crate) fn take(&mut self, end: Option<FileOffset>) -> u64 {
        let page = u64::from(PAGE_BYTES);
        let pages_count = self.pages.remove(0, end.map_or(u64::MAX, |end| end.0.div_ceil(page)));
        pages_count * page + std::mem::take(&mut self.loose_bytes)
    }
}

/// Whether a write was charged the pages that the table says are not mapped, instead of all that it touches.
pub(crate) fn is_counted(offset: FileOffset, length: u64, charged_bytes: u64) -> bool {
    charged_bytes > 0 && charged_bytes < charge(offset, length)
}

/// The payer of one file.
#[derive(Debug, Default)]
pub(crate) struct Payer {
    /// For all its unflushed data.
    pub(crate) charged: Bytes,
    /// The leader's last answer, which holds under this barrier and until then.
    pub(crate) told: Option<(Bytes, u64, Moment)>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_charged_goes_with_its_pages_and_what_is_beyond_with_the_first() {
        let mut charges = Charges::default();
        charges.add(FileOffset(0), 40960, 40960);
        (0..5).for_each(|at| charges.add(FileOffset(at * 10), 1, 4096));
        // The page across the end is committed first with what is before it.
        assert_eq!(charges.take(Some(FileOffset(4100))), 7 * 4096);
        charges.add(FileOffset(0), 8192, 4096);
        assert_eq!(charges.take(Some(FileOffset(8192))), 4096);
        assert_eq!(charges.take(None), 8 * 4096);
        assert_eq!(charges.take(None), 0);
    }

    #[test]
    fn a_range_is_charged_the_pages_it_touches() {
        assert_eq!(charge(FileOffset(0), 0), 0);
        assert_eq!(charge(FileOffset(0), 1), 4096);
        assert_eq!(charge(FileOffset(4095), 2), 8192);
        assert_eq!(charge(FileOffset(4096), 4096), 4096);
    }
}
