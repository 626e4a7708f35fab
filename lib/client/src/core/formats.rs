//! Formats of a mount's handover: the ledger's records for a crash, and the saved state for an upgrade.

pub(crate) mod records;
pub(crate) mod saved;
