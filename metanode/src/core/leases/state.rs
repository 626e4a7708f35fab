//! The parts of the leases. Each owns its state, is handed times and facts, and knows neither the others nor the metadata table.

pub(super) mod census;
pub(super) mod claims;
pub(super) mod contests;
pub(super) mod directories;
pub(super) mod lease_table;
pub(super) mod loads;
pub(super) mod locks;
pub(super) mod quota_recalls;
pub(super) mod rates;
pub(super) mod recalls;
pub(super) mod recovery;
pub(super) mod sessions;
pub(super) mod suspensions;
pub(super) mod wakeups;
