//! The server that hosts replicas of metadata tables (`holdfast-table`).
//!
//! `core` decides and does no I/O. The async code around it is generic over a `platform`, so that the server and the
//! simulation run the same: `requests` answers clients, `leading` does a leader's work, and `orders` obeys the volume manager.
//! `server` starts and stops a real metanode, with `service`, `heartbeat`, `inbox` and `outbox` as its network side, and `recover` brings
//! back one that lost its log.
//!
//! This crate is internal: its API may change in any release.

#![cfg_attr(
    not(feature = "simulation"),
    allow(dead_code, unreachable_pub, unused_imports, reason = "only the stepper uses it")
)]

mod budget;
mod core;
mod directory;
mod exports;
mod heartbeat;
mod hosted;
mod inbox;
pub mod leading;
mod lease_records;
mod machine;
mod neighbours;
mod offline;
pub mod orders;
mod outbox;
mod paging;
pub mod platform;
mod recover;
pub mod requests;
mod sabotage;
mod server;
mod service;
#[cfg(any(test, feature = "simulation"))]
pub mod stepped;
mod table_jobs;

pub use self::core::collect::{Answer as DiskAnswer, Question as DiskQuestion};
pub use self::core::heal::{Answer as HealAnswer, Question as HealQuestion};
pub use self::core::known::{Known, News};
pub use self::core::patience::Patience;
pub use self::core::reporting::{Reporter, Reporting};
pub use self::core::starts::Starts;
pub use holdfast_table::client_name;
pub use hosted::Context;
pub use lease_records::LEASE_STRIPES;
pub use machine::{TableMachine, raft_group, volume_of};
pub use offline::{OfflineError, StoredTable, StoredVolume, find_locked_volume, read_table};
pub use recover::{RecoverConfig, RecoverFailed, Recovered, recover};
pub use sabotage::Sabotage;
pub use server::{LostLog, Metanode, MetanodeConfig, StartError, cluster_of, format, node_in, start};
