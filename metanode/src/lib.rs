//! The metadata table of a volume and the server that hosts its replicas.
//!
//! `table` and `core` decide and do no I/O. The async code around them is generic over a `platform`, so that the server and the
//! simulation run the same: `requests` answers clients, `leading` does a leader's work, and `orders` obeys the volume manager.
//! `server` starts and stops a real metanode, with `service`, `heartbeat`, `inbox` and `outbox` as its network side, and `recover` brings
//! back one that lost its log. `stepped` is a metanode for simulations.
//!
//! This crate is internal: its API may change in any release.

mod core;
mod directory;
mod exports;
mod heartbeat;
mod hosted;
mod inbox;
mod leading;
mod machine;
mod neighbours;
mod orders;
mod outbox;
mod platform;
mod recover;
mod requests;
mod sabotage;
mod server;
mod service;
mod stepped;
mod table;

pub use self::core::collect::{Answer as DiskAnswer, Question as DiskQuestion};
pub use self::core::heal::{Answer as HealAnswer, Question as HealQuestion};
pub use self::core::patience::Patience;
pub use machine::TableMachine;
pub use recover::{RecoverConfig, RecoverFailed, Recovered, recover};
pub use sabotage::Sabotage;
pub use server::{Metanode, MetanodeConfig, StartError, cluster_of, format, start};
pub use stepped::{Answer, Event, MetanodeOptions, Now, Output, Question, SteppedMetanode};
pub use table::{
    COMMAND_VERSION, FEATURE_LEVEL, ImportLoss, Inventory, Member, Placed, RestoreError, Table, frees, is_leader_only,
    refusal,
};
