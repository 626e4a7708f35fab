//! FUSE adapter over the Holdfast client, and mounting.
//!
//! `fuse` turns kernel requests into calls of [`holdfast_client::FileSystem`]; `mount` puts it into the file system
//! tree and takes it out again. The crate in `daemon/` has the processes of a mount.
//!
//! This crate is internal: its API may change in any release.

#[macro_use]
extern crate holdfast_process;

pub mod bench;
mod fuse;
mod losses;
mod measured;
mod mount;
mod mountinfo;
pub mod options;
mod patience;
mod proc;
pub mod questions;
mod run;
pub mod snapshot;
pub mod source;
pub mod warmup;

pub use losses::LossReport;
pub use measured::{Request, cluster_id, inode_of, measured, requests, sync, timeline, volume_id};
pub use mount::{
    Connection, Device, Handover, Mount, MountEntry, MountError, MountPoint, MountState, Placeholder, SessionEnd,
    Takeover, UnmountError, Watchdog, bind_beneath, bind_mount, is_automounted, is_connected, mount_points, mounted_at,
    mounted_volumes, read_packet, remount, unmount,
};
pub use run::run_directory;
