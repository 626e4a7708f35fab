//! Counts the records that metadata tables read, so that tests can compare work without timing it. No decision may depend on it.

use std::cell::Cell;

thread_local! {
    static READ_COUNT: Cell<u64> = const { Cell::new(0) };
}

/// Counts one record.
#[inline]
pub fn count_read() {
    READ_COUNT.set(READ_COUNT.get().wrapping_add(1));
}

/// The lookups and the steps of walks that the calling thread has made in all tables.
pub fn records_read() -> u64 {
    READ_COUNT.get()
}
