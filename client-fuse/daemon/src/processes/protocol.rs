//! The messages between a keeper and its workers (decision 25).
//!
//! A keeper is never replaced, so workers of all later releases must speak this protocol. Add only fields with defaults.

use std::fs::File;
use std::io;

use holdfast_common::build;
use nix::sys::memfd::{MFdFlags, memfd_create};
use serde::{Deserialize, Serialize};

use holdfast_client_fuse::Connection;

/// From the keeper.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Order {
    /// The first message. It carries the ledger, and the file for the heartbeat.
    Start(Start),
    /// Carries the new standard error.
    Log,
    /// Stop serving, and export the state for the worker with this generation.
    Suspend(u32),
    /// The successor has failed: serve again.
    Proceed,
    /// Carries the mount's descriptors and, unless the predecessor crashed, its state.
    TakeOver,
    /// The predecessor will never serve again.
    Serve,
    /// The keeper got a signal, or answers [`Report::Aborted`].
    Stop,
}

#[derive(Deserialize, Serialize)]
pub(super) struct Start {
    pub(super) task: Task,
    /// The number of workers that were started before this one.
    pub(super) generation: u32,
    pub(super) history: History,
    /// Earlier keepers send [`Order::Stop`] for every signal, also for the SIGHUP that accompanies a SIGTERM.
    #[serde(default)]
    pub(super) filters_hangups: bool,
    /// Another keeper may continue the mount and its session (decision 33).
    #[serde(default)]
    pub(super) has_holder: bool,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Task {
    Mount,
    /// Replace a disconnected mount.
    Replace(Connection),
    /// Continue a connected mount.
    Succeed(Connection),
}

/// For the metrics.
#[derive(Clone, Copy, Default, Deserialize, Serialize)]
pub(super) struct History {
    pub(super) upgrades_count: u64,
    pub(super) crashes_count: u64,
}

/// The version of a worker's binary.
#[derive(Deserialize, Serialize)]
pub(super) struct Build {
    pub(super) version: String,
    pub(super) commit: Option<String>,
}

impl Build {
    pub(super) fn own() -> Self {
        Self { version: build::VERSION.to_owned(), commit: build::commit().map(str::to_owned) }
    }
}

/// From a worker.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Report {
    /// Carries the descriptors that successors need.
    Mounted(Connection),
    /// A successor has reached the cluster.
    Prepared(Build),
    /// Carries the state. The outcome has the milliseconds since the worker stopped serving.
    Suspended {
        successor: u32,
        outcome: Result<u64, String>,
    },
    /// A successor has accepted the state.
    Resumed,
    Serving,
    /// The file system is gone, and only the last flush remains.
    Unmounted,
    /// The connection was aborted. The worker waits for [`Order::Stop`], and then detaches the mount.
    Aborted,
    /// The last message.
    Exited(Result<(), String>),
    /// The last message of a successor, if no other could recover the mount either.
    Unrecoverable(String),
}

/// An anonymous file for what does not fit into a message.
pub(super) fn memory_file(name: &str) -> io::Result<File> {
    Ok(memfd_create(name, MFdFlags::MFD_CLOEXEC)?.into())
}
