//! Access for the tests of the table.

use super::*;

/// For tests that damage the state.
pub(crate) struct Raw<'a> {
    pub(crate) configuration: &'a mut Option<Configuration>,
    pub(crate) feature_level: &'a mut u32,
    pub(crate) last_time_ns: &'a mut i64,
    pub(crate) governance: &'a mut Governance,
}

impl Volume {
    pub(crate) fn raw(&mut self) -> Raw<'_> {
        // A new field that the replicas share belongs in `Table::digest`.
        let Self { configuration, feature_level, last_time_ns, governance } = self;
        Raw { configuration, feature_level, last_time_ns, governance: Arc::make_mut(governance) }
    }
}
