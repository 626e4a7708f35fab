//! The host daemon: reads a host's configuration, formats its roles, and runs them with its gateways and scheduled jobs, each as a
//! [`service::Service`] (decision 10). [`up`] runs a whole cluster on one machine.
//!
//! This crate is internal: its API may change in any release.

#[macro_use]
extern crate holdfast_process;

mod check;
pub mod config;
pub mod daemon;
pub mod dedupe;
mod directories;
mod duties;
pub mod enrollment;
pub mod format;
pub mod gateways;
pub mod generator;
pub mod job;
mod metrics;
pub mod ownership;
pub mod pod;
pub mod recover;
pub mod replication;
pub mod roles;
mod securing;
pub mod service;
pub mod up;
