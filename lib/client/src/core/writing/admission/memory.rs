//! The memory budget for unflushed data. Pure.

/// Space covered beyond the present need, so that one round of requests serves many writes.
const SPACE_SLACK_BYTES_MAX: u64 = 128 << 20;
pub(super) const SPACE_SLACK_BYTES_MIN: u64 = 4 << 20;
/// Between these limits, the slack is this multiple of the memory for dirty data. An S3 gateway has a small session for each bucket.
const SPACE_SLACK_FACTOR: u64 = 8;

/// Memory for dirty and frozen data, in bytes.
#[derive(Debug, Default)]
pub(crate) struct Memory {
    total_bytes: usize,
    used_bytes: usize,
}

impl Memory {
    pub(super) fn new(total_bytes: usize) -> Self {
        Self { total_bytes, used_bytes: 0 }
    }

    pub(super) fn resize(&mut self, total_bytes: usize) {
        self.total_bytes = total_bytes;
    }

    /// Whether a write of so many bytes has room. One that is larger than all the memory has it alone.
    pub(super) fn fits(&self, bytes: usize) -> bool {
        self.used_bytes == 0 || self.used_bytes + bytes <= self.total_bytes
    }

    pub(super) fn take(&mut self, bytes: usize) {
        self.used_bytes += bytes;
    }

    pub(super) fn give_back(&mut self, bytes: usize) {
        self.used_bytes = self.used_bytes.checked_sub(bytes).expect("what comes back was taken");
    }

    pub(crate) fn used_bytes(&self) -> usize {
        self.used_bytes
    }

    pub(super) fn space_slack_bytes(&self) -> u64 {
        (self.total_bytes as u64).saturating_mul(SPACE_SLACK_FACTOR).clamp(SPACE_SLACK_BYTES_MIN, SPACE_SLACK_BYTES_MAX)
    }

    /// Less than half is free: time to flush whatever is dirty.
    pub(crate) fn is_pressed(&self) -> bool {
        self.used_bytes > self.total_bytes / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_larger_than_the_memory_has_it_alone() {
        let mut memory = Memory::new(10);
        assert!(memory.fits(20));
        memory.take(20);
        assert!(!memory.fits(1) && memory.is_pressed());
        memory.give_back(20);
        assert!(memory.fits(1) && !memory.is_pressed());
    }

    #[test]
    fn a_session_with_little_memory_reserves_little_space() {
        let slack_mib = |memory_bytes| Memory::new(memory_bytes).space_slack_bytes() >> 20;
        assert_eq!([32 << 10, 2 << 20, 16 << 20, usize::MAX].map(slack_mib), [4, 16, 128, 128]);
    }
}
