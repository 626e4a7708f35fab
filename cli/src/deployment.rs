//! Deployment commands.

pub(crate) mod host;
pub(crate) mod install;
pub(crate) mod plan;
#[cfg(feature = "kubernetes")]
pub(crate) mod pod;
pub(crate) mod setup;
