//! The web console ([decision 34](../../../docs/internals/decisions/0034-console.md)): the pages in `web/`, and the JSON that they show.
//!
//! This crate is internal: its API and its JSON may change in any release.

mod actions;
mod api;
mod assets;
mod audit;
mod clients;
mod config;
mod console;
mod contents;
mod endpoint;
mod error;
mod front;
mod guard;
mod history;
mod listing;
mod monitor;
mod presign;
mod searches;
mod secret;
mod server;
mod sessions;
mod sso;
mod users;
mod views;

pub use config::Config;
pub use endpoint::Endpoint;
pub use error::Error;
pub use server::Server;
pub use users::{Role, User, Users};
