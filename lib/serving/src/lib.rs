//! What all servers do with connections: accept, limit, serve HTTP and drain
//! ([decision 10](../../../docs/internals/decisions/0010-services.md)).
//!
//! This crate is internal: its API may change in any release.

mod acceptor;
mod address;
mod admission;
pub mod host;
pub mod http;
mod listener;
pub mod metrics;
pub mod task;
#[cfg(test)]
mod tests;

pub use acceptor::{Acceptor, Stopping, serve_until};
pub use address::Address;
pub use admission::{Admission, AdmissionLimits, Place};
pub use listener::{Duplex, Listener, Stream, accept, bind_unix};
