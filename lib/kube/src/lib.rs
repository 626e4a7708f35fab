//! Requests from a pod to the Kubernetes API, with the pod's service account (decision 33).
//!
//! This crate is internal: its API may change in any release.

mod client;
mod secret;

pub use client::{Client, Error};
pub use secret::Secret;
