//! A driver for the Container Storage Interface ([decision 33](../../../docs/internals/decisions/0033-kubernetes.md)).
//!
//! It consists of three processes: the [`controller`] manages volumes and snapshots, the [`node`] plugin answers the kubelet,
//! and the [`mounter`] is the parent of a node's mounts.
//!
//! This crate is internal: its API may change in any release.

mod capability;
mod cluster;
pub mod controller;
mod error;
mod identity;
pub mod mounter;
pub mod names;
pub mod node;
mod operations;
mod parameters;
mod server;

pub use cluster::Access;
pub use error::Error;

#[allow(unreachable_pub, dead_code, clippy::all, reason = "generated")]
mod wire {
    tonic::include_proto!("csi.v1");
    tonic::include_proto!("holdfast.mounter");
}
