//! The floor of a replicated change of a name: its FUSE requests, messages and syncs, and no other work.
//!
//! This crate is built without optimization, so the server consists of little but system calls.

mod device;
mod replicas;

use std::fs;
use std::io;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use nix::mount::{MntFlags, umount2};

use crate::figures::{Figure, Outcome, Report, Unit};
use crate::host::{MOUNT_TIMEOUT, WorkDirectory, is_mounted, wait_for};
use crate::workloads::Options;

const MOUNT: &str = "mount";

/// Measures unlink, mkdir and rename, with the logs below `parent`.
pub(crate) fn run(parent: &Path, options: &Options) -> anyhow::Result<Report> {
    let work = WorkDirectory::new(parent, "floor")?;
    let point = work.subdirectory(MOUNT)?;
    // A process that waits for its own mount cannot be killed.
    let mut server = Command::new(std::env::current_exe()?).arg("inside-floor").arg(work.path()).spawn()?;
    let figures = wait_for("mounting the floor", MOUNT_TIMEOUT, || Ok(is_mounted(&point)))
        .and_then(|()| Ok(measure(&point, options)?));
    server.kill().and_then(|()| server.wait())?;
    if is_mounted(&point) {
        umount2(&point, MntFlags::MNT_DETACH)?;
    }
    Ok(Report { system: "floor".into(), cold_by: "not needed".into(), round_trip_ms: None, figures: figures? })
}

/// Serves the mount until the process is killed.
pub(crate) fn run_inside(work: &Path) -> anyhow::Result<()> {
    let leader = replicas::start(work)?;
    device::serve(&work.join(MOUNT), || replicas::commit(&leader))
}

fn measure(point: &Path, options: &Options) -> io::Result<Vec<(String, Outcome)>> {
    let count = options.files / 2;
    let paths: Vec<_> = (0..2 * count).map(|name| point.join(name.to_string())).collect();
    let rate = |change: &dyn Fn(usize) -> io::Result<()>| -> io::Result<Outcome> {
        let began = Instant::now();
        (0..count).try_for_each(change)?;
        let value = count as f64 / began.elapsed().as_secs_f64();
        Ok(Outcome::Measured(Figure::new(value, Unit::OperationsPerSecond)))
    };
    paths[..count].iter().try_for_each(|path| fs::File::create_new(path).map(drop))?;
    let figures = [
        ("unlink_1t", rate(&|index| fs::remove_file(&paths[index]))?),
        ("mkdir_1t", rate(&|index| fs::create_dir(&paths[index]))?),
        ("rename_1t", rate(&|index| fs::rename(&paths[index], &paths[count + index]))?),
    ];
    let wanted = figures.into_iter().filter(|(name, _)| options.wants(name));
    Ok(wanted.map(|(name, outcome)| (name.to_owned(), outcome)).collect())
}
