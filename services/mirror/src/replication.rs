//! Asynchronous replication of a whole volume. All of its state is in the tables of the two volumes.
//!
//! The destination's session must not use asynchronous directory operations: inode numbers tell which files a round has created.

mod history;
mod obstacle;
mod promotion;
mod receiver;
mod round;
mod setup;

pub use promotion::{Promotion, is_ahead, was_source_writable};
pub use round::{record_failure, replicate};
pub use setup::{Setup, delete};
