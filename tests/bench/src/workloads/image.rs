//! The large file as a disk image: qemu-nbd serves it from the mount, and fio sends random requests of 4 KiB at depth 8.

use std::process::{Command, Stdio};

use anyhow::Context;

use super::Bench;
use super::sequential::require_large_file;
use crate::figures::{Figure, Unit};
use crate::host::WorkDirectory;
use crate::nbd_tools::{Server, fio};

pub(super) fn read(bench: &mut Bench<'_>) -> anyhow::Result<Figure> {
    measure(bench, "read")
}

pub(super) fn write(bench: &mut Bench<'_>) -> anyhow::Result<Figure> {
    measure(bench, "write")
}

fn measure(bench: &mut Bench<'_>, direction: &str) -> anyhow::Result<Figure> {
    require_large_file(bench)?;
    bench.make_cold()?;
    let work = WorkDirectory::temporary("nbd")?;
    let socket = work.path().join("socket");
    // `directsync` opens the file with O_DIRECT, and syncs each write before its reply.
    let mut command = Command::new("qemu-nbd");
    command.args(["--persistent", "--format=raw", "--cache=directsync"]).arg(bench.path("big")).stderr(Stdio::null());
    let _server = Server::start("qemu-nbd", command, &socket)?;
    let (size_mb, runtime_ms) = (bench.options.size_mb, bench.runtime().as_millis().max(1));
    let job = format!("--size={size_mb}M --runtime={runtime_ms}ms --rw=rand{direction} --bs=4k --iodepth=8");
    let value = fio(&socket, &job)?[direction]["iops"].as_f64().context("fio reported no rate")?;
    Ok(Figure::new(value, Unit::OperationsPerSecond))
}
