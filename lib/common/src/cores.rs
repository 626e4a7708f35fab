//! The number by which threads and connections are sized.

/// The cores that this process may use; at least 1.
#[must_use]
pub fn cores_count() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}
