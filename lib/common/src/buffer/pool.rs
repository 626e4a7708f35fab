//! Slabs of huge pages, divided into units. The first gap that fits is taken, so a light load touches few pages.

use std::ptr::null_mut;
use std::sync::{Mutex, MutexGuard, PoisonError};

pub(super) const UNIT_BYTES: usize = 64 << 10;
const SLAB_UNITS: usize = u128::BITS as usize;
pub(super) const SLAB_BYTES: usize = SLAB_UNITS * UNIT_BYTES;
const HUGE_PAGE_BYTES: usize = 2 << 20;
/// Linux before 6.7 does not align a mapping to huge pages. The surplus is never touched.
const MAPPING_BYTES: usize = SLAB_BYTES + HUGE_PAGE_BYTES;
/// 512 MiB, which also bounds the search.
const SLABS_MAX: usize = 64;
/// Unused slabs that stay mapped: 32 MiB, as much as one arena of the allocator keeps.
const IDLE_SLABS_MAX: usize = 4;

struct Slab {
    mapping: *mut u8,
    /// One bit for each unit that belongs to a block.
    used: u128,
}

// SAFETY: a slab owns its mapping, which belongs to no thread.
unsafe impl Send for Slab {}

impl Slab {
    fn map() -> Option<Self> {
        let (access, flags) = (libc::PROT_READ | libc::PROT_WRITE, libc::MAP_PRIVATE | libc::MAP_ANONYMOUS);
        // SAFETY: the kernel chooses an unused address.
        let mapping = unsafe { libc::mmap(null_mut(), MAPPING_BYTES, access, flags, -1, 0) };
        if mapping == libc::MAP_FAILED {
            return None;
        }
        // SAFETY: the advice changes no content. If it is refused, the slab has small pages.
        unsafe { libc::madvise(mapping, MAPPING_BYTES, libc::MADV_HUGEPAGE) };
        Some(Self { mapping: mapping.cast(), used: 0 })
    }

    fn start(&self) -> *mut u8 {
        self.mapping.map_addr(|address| address.next_multiple_of(HUGE_PAGE_BYTES))
    }
}

impl Drop for Slab {
    fn drop(&mut self) {
        // SAFETY: a pool that has blocks is static, and drops only slabs without any.
        unsafe { libc::munmap(self.mapping.cast(), MAPPING_BYTES) };
    }
}

/// The mask of the lowest `count` adjacent bits that are clear in `used`.
fn first_gap(used: u128, count: usize) -> Option<u128> {
    // Each set bit of `starts` begins a gap of `length`.
    let (mut starts, mut length) = (!used, 1);
    while length < count {
        let step = length.min(count - length);
        starts &= starts >> step;
        length += step;
    }
    (u128::MAX >> (SLAB_UNITS - count)).checked_shl(starts.trailing_zeros())
}

pub(super) struct Pool(Mutex<Vec<Slab>>);

impl Pool {
    pub(super) const fn new() -> Self {
        Self(Mutex::new(Vec::new()))
    }

    fn slabs(&self) -> MutexGuard<'_, Vec<Slab>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// `None` if the length is below a unit or above a slab, or if there is no space.
    pub(super) fn take(&'static self, length_bytes: usize) -> Option<Block> {
        if !(UNIT_BYTES..=SLAB_BYTES).contains(&length_bytes) {
            return None;
        }
        let mut slabs = self.slabs();
        for index in 0..SLABS_MAX {
            if index == slabs.len() {
                slabs.push(Slab::map()?);
            }
            let slab = &mut slabs[index];
            if let Some(units) = first_gap(slab.used, length_bytes.div_ceil(UNIT_BYTES)) {
                slab.used |= units;
                return Some(Block { pool: self, slab_start: slab.start(), units, length_bytes });
            }
        }
        None
    }

    /// Returns a surplus slab, so that it is unmapped outside the lock.
    fn release(&self, block: &Block) -> Option<Slab> {
        let mut slabs = self.slabs();
        let slab = slabs.iter_mut().find(|slab| slab.start() == block.slab_start).expect("a used slab stays");
        slab.used &= !block.units;
        let surplus = (0..slabs.len()).filter(|index| slabs[*index].used == 0).nth(IDLE_SLABS_MAX)?;
        Some(slabs.remove(surplus))
    }
}

/// Adjacent units of a slab, until it is dropped.
pub(super) struct Block {
    pool: &'static Pool,
    slab_start: *mut u8,
    units: u128,
    length_bytes: usize,
}

// SAFETY: a block is the only owner of its bytes, like a `Box<[u8]>`.
unsafe impl Send for Block {}
// SAFETY: a shared block is only read.
unsafe impl Sync for Block {}

impl Block {
    fn start(&self) -> *mut u8 {
        self.slab_start.wrapping_add(self.units.trailing_zeros() as usize * UNIT_BYTES)
    }

    pub(super) fn bytes(&self) -> &[u8] {
        // SAFETY: the units cover the length, and stay mapped for this block alone. Anonymous memory is initialized.
        unsafe { std::slice::from_raw_parts(self.start(), self.length_bytes) }
    }

    pub(super) fn bytes_mut(&mut self) -> &mut [u8] {
        // SAFETY: as in `bytes`, and the borrow is exclusive.
        unsafe { std::slice::from_raw_parts_mut(self.start(), self.length_bytes) }
    }
}

impl Drop for Block {
    fn drop(&mut self) {
        drop(self.pool.release(self));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_gap_that_fits_is_found() {
        for used in [0, 1, 0b1_0001_0010, 1 << 64, 1 << 127, u128::MAX >> 3, u128::MAX] {
            for count in 1..=SLAB_UNITS {
                let mut masks = (0..=SLAB_UNITS - count).map(|at| (u128::MAX >> (SLAB_UNITS - count)) << at);
                assert_eq!(first_gap(used, count), masks.find(|mask| mask & used == 0), "{used:x} {count}");
            }
        }
    }

    #[test]
    fn the_pool_is_bounded_reuses_memory_and_returns_the_surplus() {
        static POOL: Pool = Pool::new();
        let mut blocks: Vec<Block> = std::iter::from_fn(|| POOL.take(SLAB_BYTES / 2)).collect();
        assert_eq!(blocks.len(), 2 * SLABS_MAX);
        assert!(blocks.iter().all(|block| block.start().addr().is_multiple_of(HUGE_PAGE_BYTES)));
        let mut last = blocks.pop().unwrap();
        blocks[0].bytes_mut()[0] = 7;
        last.bytes_mut()[SLAB_BYTES / 2 - 1] = 8;
        drop(blocks);
        assert_eq!((POOL.slabs().len(), last.bytes().last()), (IDLE_SLABS_MAX + 1, Some(&8)));
        drop(last);
        assert_eq!(POOL.slabs().len(), IDLE_SLABS_MAX);
        assert_eq!(POOL.take(UNIT_BYTES).unwrap().bytes()[0], 7);
    }
}
