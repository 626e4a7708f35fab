//! The number of leases that one volume grants.

/// A lease takes about 100 bytes, so a volume's leases stay near 5% of the memory limit.
const MEMORY_BYTES_PER_LEASE: u64 = 2048;
const DEFAULT_MIN: usize = 1 << 21;
/// Enough for 1,024 sessions at their own limit.
const DEFAULT_MAX: usize = 1024 * holdfast_common::limits::SESSION_LEASES_MAX;

/// Most leases of all sessions; beyond, only open files get any.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaseLimit(pub(crate) usize);

impl LeaseLimit {
    /// The default for a metanode with this memory limit.
    pub(crate) fn for_memory(limit_bytes: u64) -> Self {
        let count = usize::try_from(limit_bytes / MEMORY_BYTES_PER_LEASE).unwrap_or(usize::MAX);
        Self(count.clamp(DEFAULT_MIN, DEFAULT_MAX))
    }
}

impl Default for LeaseLimit {
    fn default() -> Self {
        Self(DEFAULT_MIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_grows_with_memory_between_its_bounds() {
        assert_eq!([1 << 30, 64 << 30, u64::MAX].map(|it| LeaseLimit::for_memory(it).0), [1 << 21, 1 << 25, 1 << 27]);
    }
}
