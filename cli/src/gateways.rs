//! Gateway commands.

pub(crate) mod blob;
#[cfg(feature = "kubernetes")]
pub(crate) mod csi;
#[cfg(feature = "nbd")]
pub(crate) mod image;
#[cfg(feature = "nbd")]
pub(crate) mod nbd;
#[cfg(feature = "s3")]
pub(crate) mod s3;
#[cfg(feature = "s3")]
mod s3_import;
#[cfg(feature = "s3")]
mod s3_probe;
