//! The host daemon: reads a host's configuration, formats its roles, and runs them with its gateways and scheduled jobs, each as a
//! [`service::Service`] (decision 10). [`up`] runs a whole cluster on one machine.
//!
//! This crate is internal: its API may change in any release.

#![cfg_attr(
    not(all(feature = "s3", feature = "nbd", feature = "kubernetes", feature = "backup", feature = "replication")),
    allow(unused, reason = "the features that were left out use it")
)]

#[macro_use]
extern crate holdfast_process;

mod alert_target;
mod alerts;
pub mod audit_trail;
#[cfg(feature = "backup")]
mod backups;
mod check;
pub mod config;
pub mod daemon;
pub mod dedupe;
mod directories;
mod duties;
pub mod enrollment;
pub mod features;
pub mod format;
pub mod fstab;
pub mod gateways;
pub mod generator;
pub mod job;
mod jobs;
mod metrics;
pub mod ownership;
#[cfg(feature = "kubernetes")]
pub mod pod;
mod purges;
pub mod recover;
#[cfg(feature = "replication")]
pub mod replication;
pub mod roles;
mod securing;
pub mod service;
pub mod up;
mod volmgr_job;
