//! Volume operations shared by the front ends: sessions, paths, listings, tree walks and restores from the trash.
//!
//! This crate is internal: its API may change in any release.

mod cache;
mod credentials;
pub mod feed;
mod lookalikes;
mod opener;
mod paths;
mod refusals;
mod sessions;
mod tasks;
pub mod trash;
pub mod trees;
mod unreachable;

pub use cache::CacheConfig;
pub use credentials::current_name;
pub use holdfast_client::Pages;
pub use holdfast_process::identity::MountIdentity;
pub use holdfast_proto::meta::{SessionKind, Tenure};
pub use lookalikes::Lookalike;
pub use opener::{Opener, close};
pub use paths::{as_path, find, names_within_grant, with_path};
pub use refusals::{describe, explain, unless};
pub use sessions::Sessions;
pub use tasks::{Rest, each, walk, walk_by};
