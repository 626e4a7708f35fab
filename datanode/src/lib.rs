//! A datanode: shards on disks, served over the framed transport.
//!
//! `store` is one disk's shard store; [`format`], [`start`] and [`Datanode`] are the node's life around it.
//! [`SteppedDatanode`] is the same node without its threads, for simulations.
//!
//! This crate is internal: its API may change in any release.

#![cfg_attr(
    not(feature = "simulation"),
    allow(dead_code, unreachable_pub, unused_imports, reason = "only the stepper uses it")
)]

mod assembly;
mod bays;
mod clock;
mod disk;
mod disk_check;
mod disks;
mod error;
mod excerpts;
mod heartbeat;
mod home;
mod known;
mod known_checksums;
mod latency;
mod levels;
mod memory;
mod node;
mod pace;
mod process;
mod protocol;
mod rebuild;
mod rebuilding;
mod repack;
mod scrubbing;
mod service;
#[cfg(any(test, feature = "simulation"))]
mod stepped;
mod store;
mod superblock;
mod supervisor;
mod tiers;
mod traffic;

pub use disk::{QUEUE_DEPTH_MAX, READ_QUEUE_MAX, ReadOptions, WRITE_QUEUE_BYTES_MAX, WRITE_QUEUE_MAX};
pub use disks::check_disk;
pub use error::{DiskError, StartError};
#[cfg(any(test, feature = "simulation"))]
pub use excerpts::Excerpts;
pub use known::unmounted_disk;
pub use node::{Datanode, DatanodeConfig, add_disk, cluster_of, format, node_in, start, start_in};
pub use process::Process;
pub use protocol::{LIST_SHARDS_MAX, READ_RANGES_MAX};
pub use rebuild::{
    DISK_ORDERS_MAX, NODE_ORDERS_MAX, PendingReads, REBUILD_SHARDS_MAX, SHARDS_IN_FLIGHT_MAX, SourceRead,
};
pub use repack::ShardPut;
#[cfg(any(test, feature = "simulation"))]
pub use stepped::{
    DataRequest, DataResponse, DatanodeOptions, HeldShard, RebuildStep, RepackStep, SteppedDatanode, SteppedRebuild,
    SteppedRepack,
};
pub use store::types::{ChunkKey, ShardKey, VolumeKey};
pub use store::{Sabotage, StoreOptions};
pub use superblock::{DiskSuperblock, NODE_KIND};
pub use tiers::{Clock, Tiers};

#[cfg(test)]
mod node_tests;
#[cfg(test)]
mod stepped_tests;
