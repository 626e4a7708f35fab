//! The largest piece of memory that a thread asked for at once: a length that came from outside and was not checked shows here,
//! though the system would give the memory and nobody touch it.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

thread_local! {
    static LARGEST: Cell<usize> = const { Cell::new(0) };
}

/// The system's allocator.
struct Measured;

#[global_allocator]
static ALLOCATOR: Measured = Measured;

fn note(bytes: usize) {
    LARGEST.set(LARGEST.get().max(bytes));
}

/// Runs `body`; says how large the largest piece of memory was that it asked for.
pub(crate) fn largest_of(body: impl FnOnce()) -> usize {
    LARGEST.set(0);
    body();
    LARGEST.get()
}

// SAFETY: every call goes on to the system's allocator as it came. What is noted lies in a constant of the thread, without a
// destructor, for which nothing is allocated.
unsafe impl GlobalAlloc for Measured {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        note(layout.size());
        // SAFETY: as the caller promises.
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        note(layout.size());
        // SAFETY: as the caller promises.
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        note(new_size);
        // SAFETY: as the caller promises.
        unsafe { System.realloc(pointer, layout, new_size) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: as the caller promises.
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_that_is_asked_for_and_not_touched_is_seen() {
        assert!((5000..10_000).contains(&largest_of(|| drop(std::hint::black_box(vec![0u8; 5000])))));
        assert_eq!(largest_of(|| {}), 0);
    }
}
