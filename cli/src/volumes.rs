//! Volume and mount commands.

pub(crate) mod clients;
pub(crate) mod locks;
pub(crate) mod mount;
mod rates;
pub(crate) mod sync;
pub(crate) mod volume;
pub(crate) mod warmup;
