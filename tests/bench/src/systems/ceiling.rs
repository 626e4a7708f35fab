//! The example of the crate `fuse`: files in memory, and everything cached by the kernel. It shows what FUSE itself allows.

use std::path::Path;
use std::process::Command;

use anyhow::Context;
use nix::mount::{MntFlags, umount2};

use super::mounted::Mounted;
use crate::figures::Report;
use crate::host::{MOUNT_TIMEOUT, WorkDirectory, is_mounted, wait_for};
use crate::workloads::{self, Options};

/// Runs the workloads on a mount of `program` below `parent`.
pub(crate) fn run(program: &Path, parent: &Path, options: &Options) -> anyhow::Result<Report> {
    let mut system = Mounted { label: "ceiling".into(), is_minimal: true, ..Mounted::default() };
    let work = WorkDirectory::new(parent, "ceiling")?;
    let point = work.subdirectory("mount")?;
    let mut server =
        Command::new(program).arg(&point).spawn().with_context(|| format!("cannot run {}", program.display()))?;
    let report = wait_for("mounting the ceiling", MOUNT_TIMEOUT, || Ok(is_mounted(&point)))
        .and_then(|()| workloads::run(&point, options, &mut system));
    server.kill().and_then(|()| server.wait())?;
    if is_mounted(&point) {
        umount2(&point, MntFlags::MNT_DETACH)?;
    }
    report
}
