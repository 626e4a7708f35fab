//! The table as bytes: checkpoints, imports and the digest.

pub(crate) mod checkpoint;
pub(crate) mod digest;
pub(crate) mod import;
