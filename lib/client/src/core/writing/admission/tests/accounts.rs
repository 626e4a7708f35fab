//! An assertion about the accounts, shared by the other tests.

use crate::core::tests::bench::Bench;
use crate::core::writing::admission::Admission;

impl Bench {
    /// Nothing is held and nothing waits.
    #[track_caller]
    pub(crate) fn assert_empty(&mut self) {
        let Admission { memory, quotas, lanes, writers, .. } = &self.core.admission;
        assert_eq!(memory.used_bytes(), 0, "memory");
        assert_eq!(quotas.volume().charged_bytes(), 0, "quota");
        assert!(self.core.files.unflushed().is_empty(), "{:?}", self.core.files.unflushed());
        assert!(self.core.operations.is_empty(), "{:?}", self.core.operations);
        assert_eq!(lanes.moving_bytes(), 0);
        assert!(writers.is_empty() && self.core.writeback.has_nothing_dirty());
    }
}
