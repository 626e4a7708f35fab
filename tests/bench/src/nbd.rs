//! fio over a Unix socket against `holdfast nbd serve`, and against qemu-nbd on a file of the same cluster's mount.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result};

use crate::command;
use crate::host::{self, WorkDirectory};
use crate::interrupt;
use crate::nbd_tools::{Server, fio, uri};
use crate::systems::holdfast::Holdfast;
use crate::table::Table;
use crate::workloads::System as _;

/// Titles, and the cache mode of qemu-nbd. All of them honor flushes.
const SERVERS: [(&str, Option<&str>); 3] =
    [("Holdfast", None), ("qemu-nbd", Some("writeback")), ("qemu-nbd --cache=none", Some("none"))];

/// Titles and fio options. The first workload fills the image.
const WORKLOADS: [(&str, &str); 6] = [
    ("Sequential write, 1 MiB, depth 8 (MiB/s)", "--rw=write --bs=1M --iodepth=8"),
    ("Sequential read, 1 MiB, depth 8 (MiB/s)", "--rw=read --bs=1M --iodepth=8"),
    ("Random read, 4 KiB, depth 1 (IOPS)", "--rw=randread --bs=4k"),
    ("Random read, 4 KiB, depth 32 (IOPS)", "--rw=randread --bs=4k --iodepth=32"),
    ("Random write and flush, 4 KiB, depth 1 (IOPS)", "--rw=randwrite --bs=4k --fsync=1"),
    ("Random write, 4 KiB, depth 32 (IOPS)", "--rw=randwrite --bs=4k --iodepth=32"),
];

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Size of each image in MiB.
    #[arg(long, default_value_t = 1024)]
    size_mb: u32,
    /// Time limit of each random workload in seconds.
    #[arg(long, default_value_t = 10)]
    runtime: u32,
}

pub(crate) fn run(binary: &Path, directory: &Path, options: &Options, table: &mut Table) -> Result<()> {
    command::install(&["fio", "qemu-utils"])?;
    let (_awake, work) = (host::keep_cores_awake(), WorkDirectory::temporary("nbd")?);
    let (mut holdfast, socket) = (Holdfast::start(binary, directory, &[])?, work.path().join("socket"));
    for index in 0..SERVERS.len() {
        holdfast.ask(&["image", "create", &format!("demo/{index}"), &format!("--size={}M", options.size_mb)])?;
    }
    table.row(std::iter::once("Workload").chain(SERVERS.map(|(title, _)| title)));
    for (title, job) in WORKLOADS {
        let mut row = vec![title.to_owned()];
        for index in 0..SERVERS.len() {
            interrupt::check()?;
            holdfast.forget()?;
            let _server = start(binary, &holdfast, index, &socket)?;
            row.push(format!("{:.0}", measure(&socket, job, options)?));
        }
        table.row(row);
    }
    holdfast.stop()
}

fn start(binary: &Path, holdfast: &Holdfast, index: usize, socket: &Path) -> Result<Server> {
    let (title, cache) = SERVERS[index];
    let mut command = Command::new(if cache.is_some() { Path::new("qemu-nbd") } else { binary });
    match cache {
        Some(cache) => {
            let file = holdfast.mount().join(index.to_string());
            command.args(["--persistent", "--format=raw", "--cache", cache]).arg(file).stderr(Stdio::null())
        }
        None => command.args(["nbd", "serve", &format!("demo/{index}"), "--volmgr", holdfast.volmgr()]),
    };
    Server::start(title, command, socket)
}

/// Requests per second. The time of writes includes a final flush by another client, which is certain to wait for the reply.
fn measure(socket: &Path, job: &str, Options { size_mb, runtime }: &Options) -> Result<f64> {
    let is_write = job.contains("write");
    let runtime = if job.contains("rand") { *runtime } else { 0 };
    let begun = std::time::Instant::now();
    let job = fio(socket, &format!("--size={size_mb}M --runtime={runtime} {job}"))?;
    if is_write {
        command::run("qemu-io", &["-f", "raw", "-c", "write 0 4k", "-c", "flush", &uri(socket)?])?;
    }
    let elapsed_s = begun.elapsed().as_secs_f64();
    let rate = if is_write {
        job["write"]["total_ios"].as_f64().map(|count| count / elapsed_s)
    } else {
        job["read"]["iops"].as_f64()
    };
    rate.context("fio reported no rate")
}
