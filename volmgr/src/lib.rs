//! The volume manager: cluster membership, placement and volumes.
//!
//! `state`, `placement`, `capacity`, `liveness`, `loss`, `slow`, `rebuilding`, `survival` and the manager, which puts them together, decide and do no I/O.
//! `machine` puts the state into a Raft group, and the server is the shell: gRPC, clock, disk.
//!
//! This crate is internal: its API may change in any release.

#![cfg_attr(not(feature = "simulation"), allow(dead_code, unused_imports, reason = "only the stepper uses it"))]

mod access_key;
mod backup;
mod capacity;
mod liveness;
mod loss;
mod machine;
mod manager;
mod master_key;
mod placement;
mod rebuilding;
mod server;
mod slow;
mod state;
#[cfg(any(test, feature = "simulation"))]
mod stepped;
mod survival;

pub use access_key::check_access_key;
pub use backup::{BackupError, CheckedBackup};
pub use machine::ClusterMachine;
pub use manager::{Denial, DenialKind, Now, Sabotage, VolmgrRequest, VolmgrResponse};
pub use master_key::{KeyListError, MasterKey};
pub use server::{
    BackupSchedule, KeySource, KeySourceError, KeyStore, RestoreFailed, Restored, StartError, StoppedVolmgr, Volmgr,
    VolmgrConfig, VolmgrError, cluster_of, epoch_of, format, format_to_join, node_in, start, start_with_backups,
};
pub use state::{ClusterState, check_volume_name};
#[cfg(any(test, feature = "simulation"))]
pub use stepped::{Answers, SteppedOpenError, SteppedVolmgr, VolmgrOptions, VolmgrOutput};
