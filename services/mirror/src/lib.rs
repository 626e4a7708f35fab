//! Differences between snapshots, and their application to a directory: clones, rollback and replication
//! ([decision 29](../../../docs/internals/decisions/0029-replication.md)).
//!
//! Everything is done with a client's ordinary operations. The crate spawns no task. Its sessions must
//! [stop on a loss](holdfast_client::FileSystem::stop_on_loss), and should be closed after a failure, which may leave files open.

mod apply;
pub mod attributes;
pub mod bucket;
mod catalog;
mod clone;
mod contents;
mod diff;
mod error;
mod gateways;
mod holds;
mod inherited;
mod job;
pub mod locks;
pub mod names;
mod places;
mod plan;
mod prefix_copy;
mod records;
pub mod replication;
mod rollback;
pub mod settings;
mod side;

pub use apply::resumed_cookie;
pub use catalog::{
    clean_up, clean_up_after_others, delete_snapshot, delete_unless_held, policy, require_writable, retire, snapshots,
    take_snapshot, take_temporary_snapshot,
};
pub use clone::{Cloning, copy_to_volume};
pub use diff::{Change, Changes, Cursor, Diff};
pub use error::{Error, Result};
pub use holds::{begin_work, end_work, hold, hold_lasting, holds, release};
pub use job::{Job, Totals};
pub use places::{nearest_snapshot, path_of, path_of_snapshot};
pub use prefix_copy::recreate_parents;
pub use rollback::{Excess, Rollback, Scope, Shortage};
pub use side::Node;
