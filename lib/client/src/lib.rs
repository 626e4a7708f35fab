//! A Holdfast volume as a library: the metadata client, the write pipeline and the read path. Knows nothing of FUSE.
//!
//! [`core`] decides and does no I/O; [`shell`] steps it and performs what it wants; [`network`] is the seam to the
//! cluster, [`runtime`] the one to what carries it. The hidden items are internal.

pub mod blob;
mod block_cache;
mod chunk_reader;
mod connections;
mod core;
mod credentials;
mod disk_cache;
mod error;
mod file_system;
mod frame_reader;
pub mod kernel;
mod ledger;
mod lock_waits;
mod mount;
pub mod network;
mod packing;
pub mod runtime;
mod shell;
#[doc(hidden)]
pub mod store_waits;
pub mod tree;
mod types;
mod vital;
mod volume_key;
mod zone;

/// Upgrades and crash recovery of the project's own mounts. It is not part of the stable API.
#[doc(hidden)]
pub mod handover {
    pub use crate::file_system::handover::Standby;
    pub use crate::file_system::losses::{Losses, LostFile};
    pub use crate::ledger::{FORMAT, Ledger};
    pub use crate::vital::on_fatal_panic;
}

pub use crate::core::cluster::depth::StreamSettings;
pub use crate::core::rate_limits::RateLimits;
#[doc(hidden)]
pub use crate::core::sabotage::Sabotage;
#[doc(hidden)]
pub use connections::Connections;
pub use disk_cache::DiskCache;
pub use error::{CallFailed, Error, UnflushedFile};
#[doc(hidden)]
pub use file_system::traversal::Pages;
pub use file_system::{CachedDirectory, CachedEntry, FileSystem, MountBuilder};
pub use holdfast_common::Owner;
pub use holdfast_proto::lease::Lock;
#[doc(hidden)]
pub use holdfast_proto::volume::Remover;
pub use holdfast_transport::begin;
pub use mount::MountConfig;
pub use shell::{Caller, on_behalf_of};
pub use types::{
    Attributes, DirectoryEntry, DirectoryPage, FallocateMode, FileHandle, FileSystemStat, NewMode, NewNode, NodeKind,
    OpenMode, RenameMode, SetAttributes, SetTime, Whence, WriteAt, XattrMode,
};
