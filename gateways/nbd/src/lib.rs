//! The NBD gateway: serves files of a volume as block devices (decision 32).
//!
//! [`protocol`] parses and encodes without I/O. An [`Image`] is a file, an [`Export`] is an image that is being served, and a [`Server`]
//! connects clients to exports.
//!
//! This crate is internal: its API may change in any release.

mod backing;
mod claim;
mod disk;
mod error;
mod export;
mod handshake;
mod image;
mod listener;
pub mod metrics;
pub mod protocol;
mod server;
mod session;
mod transmission;

pub use claim::Usage;
pub use error::Error;
pub use export::{Access, Export};
pub use holdfast_serving::Address;
pub use image::{BlockSize, Image, ImageInfo};
pub use listener::Listener;
pub use server::Server;
pub use session::Session;
pub use tokio_rustls::TlsAcceptor;
