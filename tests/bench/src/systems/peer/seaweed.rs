//! SeaweedFS: a master, a filer and three volume servers, each with a copy of every file.

use std::fs::{self, File};
use std::io::Write;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::Context;

use super::{ADDRESS, Recipe, START_TIMEOUT};
use crate::command::conda_program;
use crate::host::{is_mounted, wait_for};

const MASTER_PORT: u16 = 9333;
const FILER_PORT: u16 = 8888;
const VOLUME_PORTS: [u16; 3] = [8081, 8082, 8083];

pub(super) const RECIPE: Recipe =
    Recipe { name: "seaweed", install, start: |work| start_with(work, ADDRESS, &[]), mount };

pub(crate) fn install() -> anyhow::Result<()> {
    conda_program("seaweedfs", "weed").map(drop)
}

pub(crate) fn start_with(work: &Path, host: &str, filer_settings: &[&str]) -> anyhow::Result<()> {
    let settings = ["-mdir=.", "-peers=none", "-defaultReplication=002", "-volumeSizeLimitMB=1024", "-telemetry=false"];
    serve(work, host, "master", MASTER_PORT, &settings)?;
    let master = format!("-master={host}:{MASTER_PORT}");
    for port in VOLUME_PORTS {
        serve(work, host, "volume", port, &[&master, "-dir=.", "-max=100"])?;
    }
    serve(
        work,
        host,
        "filer",
        FILER_PORT,
        &[&[&master, "-defaultStoreDir=.", "-localSocket=socket"], filer_settings].concat(),
    )
}

fn serve(work: &Path, host: &str, role: &str, port: u16, settings: &[&str]) -> anyhow::Result<()> {
    let address = [role, &format!("-ip={host}"), &format!("-ip.bind={host}"), &format!("-port={port}")];
    let is_listening = || TcpStream::connect((host, port)).is_ok();
    spawn(&work.join(format!("{role}-{port}")), &[&address, settings].concat(), is_listening)
}

/// Ends when a file can be written: the master may not know all volume servers yet.
fn mount(point: &str) -> anyhow::Result<()> {
    // A new directory each time, so that no cache survives a remount.
    let mut homes = (0..u32::MAX).map(|index| PathBuf::from(format!("{point}-client{index}")));
    let home = homes.find(|home| !home.exists()).context("too many mounts")?;
    let (filer, directory) = (format!("-filer={ADDRESS}:{FILER_PORT}"), format!("-dir={point}"));
    spawn(&home, &["mount", &filer, &directory, "-cacheDir=.", "-localSocket=socket"], || is_mounted(point.as_ref()))?;
    let probe = format!("{point}/probe");
    wait_for("the volume servers", START_TIMEOUT, || {
        Ok(File::create(&probe).and_then(|mut file| file.write_all(b"probe").and_then(|()| file.sync_all())).is_ok())
    })?;
    Ok(fs::remove_file(probe)?)
}

/// Starts `weed` in a new directory. It ends with the process namespace at the latest.
fn spawn(home: &Path, arguments: &[&str], is_ready: impl Fn() -> bool) -> anyhow::Result<()> {
    fs::create_dir(home)?;
    let log = home.join("log");
    let mut command = Command::new(conda_program("seaweedfs", "weed")?);
    command.args(arguments).current_dir(home).env("TMPDIR", home);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(File::create(&log)?);
    let mut child = command.spawn().context("cannot run weed")?;
    wait_for("starting", START_TIMEOUT, || match child.try_wait()? {
        Some(status) => anyhow::bail!("it ended with {status}"),
        None => Ok(is_ready()),
    })
    .with_context(|| format!("weed {}: {}", arguments.join(" "), crate::host::tail(&log)))
}
