//! Data management commands.

#[cfg(feature = "backup")]
pub(crate) mod backup;
pub(crate) mod class;
pub(crate) mod clone;
pub(crate) mod dedupe;
pub(crate) mod du;
pub(crate) mod find;
pub(crate) mod quota;
#[cfg(feature = "replication")]
pub(crate) mod replication;
pub(crate) mod rm;
pub(crate) mod snapshot;
pub(crate) mod storage;
pub(crate) mod store;
pub(crate) mod trash;
pub(crate) mod watch;
