//! raft-rs as a sans-IO core, the shared write-ahead log, snapshots, and the driver of many Raft groups.
//!
//! This crate is internal: its API may change in any release.

#![cfg_attr(not(feature = "simulation"), allow(dead_code, unused_imports, reason = "only the stepper uses it"))]

mod backlog_files;
mod broken;
mod checkpoint;
mod config;
mod core;
mod driver;
#[cfg(any(test, feature = "simulation"))]
mod forging;
mod formatting;
mod group;
mod health;
mod log;
mod machine;
mod members;
mod node;
mod opening;
mod order;
mod outbox;
mod queue;
mod reserve;
mod room;
mod sabotage;
mod scrub;
mod seeding;
mod shortfall;
#[cfg(test)]
mod simulation;
mod snapshot;
mod status;
#[cfg(any(test, feature = "simulation"))]
mod stepped;
mod stop;
mod stored;
mod turn;

pub use checkpoint::{Outgoing, PageReader, PageWriter};
pub use config::{COMMAND_BYTES_MAX, ELECTION_TICKS, ExpectedLog, HEARTBEAT_TICKS, NodeConfig};
#[cfg(any(test, feature = "simulation"))]
pub use forging::append_to_stopped;
pub use formatting::{examine_log, format_log};
pub use group::Group;
pub use health::LogHealth;
pub use log::LogFailed;
pub use machine::{Broken, Snapshot, StateMachine};
pub use members::{Founding, Members, Plan};
pub use node::Node;
pub use outbox::{GroupMessage, MESSAGE_BYTES_MAX, Outbox};
pub use reserve::{SpaceClaim, release_reserve};
pub use sabotage::Sabotage;
pub use scrub::DamagedFile;
pub use seeding::{seed_log, set_log_aside};
pub use shortfall::Shortfall;
pub use status::{GroupError, GroupStatus, OpenError, ProposeError, ReadError, Role, Unapplied};
#[cfg(any(test, feature = "simulation"))]
pub use stepped::{SnapshotOut, SteppedNode, Turn};
pub use stop::{Panicked, StopReason};
pub use stored::{Rebuilt, StoredGroup, read_groups};
pub use turn::Advice;
