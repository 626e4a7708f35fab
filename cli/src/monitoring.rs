//! Monitoring commands.

pub(crate) mod bench;
pub(crate) mod blockgroup;
pub(crate) mod bundle;
#[cfg(feature = "console")]
pub(crate) mod console;
pub(crate) mod info;
pub(crate) mod ping;
pub(crate) mod stats;
pub(crate) mod status;
pub(crate) mod top;
