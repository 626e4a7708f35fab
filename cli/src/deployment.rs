//! Deployment commands.

pub(crate) mod host;
pub(crate) mod install;
pub(crate) mod plan;
pub(crate) mod pod;
pub(crate) mod setup;
