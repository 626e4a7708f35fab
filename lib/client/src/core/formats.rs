//! What one process of a mount leaves for the next: the ledger's records for a crash, and the saved state for an upgrade.

pub(crate) mod records;
pub(crate) mod saved;
