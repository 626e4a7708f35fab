//! Framed RPC for Holdfast's hot paths (D7).
//!
//! One TCP connection, with TLS in a secure cluster, carries many calls at once: frames of a fixed 32-byte header, a protobuf header and a raw body
//! (`frame`), after an exchange of hellos (`handshake`). [`Client`] keeps connections to its peers and reconnects by
//! itself; [`Server`] begins each request where it was read, or runs it as a task. Whatever a peer sends, the worst that
//! happens is a typed error and a closed connection. A [`Gate`] bounds the bulk data that a caller has in flight.
//!
//! This crate is internal: its API may change in any release, except for what `holdfast-client` exposes.

mod begin;
mod burst;
mod cancellation;
mod client;
mod connection;
mod error;
pub mod frame;
mod gate;
pub mod handshake;
mod life;
mod limits;
mod outbox;
mod path;
mod server;
mod service;
mod tcp_info;
mod window;
mod wire;

pub use begin::begin;
pub use burst::burst;
pub use cancellation::Cancellation;
pub use client::{Answer, Client};
pub use error::{Refusal, RpcError};
pub use gate::{Gate, Pass, Turn};
pub use handshake::{HandshakeError, Identity};
pub use limits::{BODY_BYTES_MAX, ClientLimits, HEADER_BYTES_MAX, RESPONSE_BYTES_MAX, ServerLimits};
pub use path::{PathMeasure, PathState};
pub use server::Server;
pub use service::{Call, Reply, Service};
