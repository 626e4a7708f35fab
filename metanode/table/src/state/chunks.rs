//! Chunks, their references, and the ids that they may have.

pub(crate) mod census;
pub(crate) mod fills;
pub(crate) mod groups;
pub(crate) mod holds;
pub(crate) mod inline;
pub(crate) mod membership;
pub(crate) mod owed;
