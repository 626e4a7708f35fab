//! Gateway commands.

pub(crate) mod blob;
pub(crate) mod csi;
pub(crate) mod image;
pub(crate) mod nbd;
pub(crate) mod s3;
mod s3_import;
mod s3_probe;
