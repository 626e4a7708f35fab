//! fio over a Unix socket against `holdfast nbd serve`, and against qemu-nbd on a file of the same cluster's mount.

use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::command::{self, utf8};
use crate::host::{self, MOUNT_TIMEOUT, WorkDirectory, wait_for};
use crate::interrupt;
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

/// Stopped when it is dropped.
struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = kill(Pid::from_raw(self.0.id().cast_signed()), Signal::SIGTERM);
        let _ = self.0.wait();
    }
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
    let server = Server(command.arg("--socket").arg(socket).stdout(Stdio::null()).spawn()?);
    wait_for(title, MOUNT_TIMEOUT, || Ok(UnixStream::connect(socket).is_ok()))?;
    Ok(server)
}

/// Requests per second. The time of writes includes a final flush by another client, which is certain to wait for the reply.
fn measure(socket: &Path, job: &str, Options { size_mb, runtime }: &Options) -> Result<f64> {
    let (uri, is_write) = (format!("nbd+unix:///?socket={}", utf8(socket)?), job.contains("write"));
    let runtime = if job.contains("rand") { *runtime } else { 0 };
    let line = format!(
        "--name=job --ioengine=nbd --uri={uri} --output-format=json --size={size_mb}M --runtime={runtime} {job}"
    );
    let begun = std::time::Instant::now();
    let output = command::run("fio", &line.split(' ').collect::<Vec<_>>())?;
    if is_write {
        command::run("qemu-io", &["-f", "raw", "-c", "write 0 4k", "-c", "flush", &uri])?;
    }
    let elapsed_s = begun.elapsed().as_secs_f64();
    let report: serde_json::Value = serde_json::from_str(&output[output.find('{').context("fio printed no JSON")?..])?;
    let job = &report["jobs"][0];
    ensure!(job["error"] == 0, "fio failed: {output}");
    let rate = if is_write {
        job["write"]["total_ios"].as_f64().map(|count| count / elapsed_s)
    } else {
        job["read"]["iops"].as_f64()
    };
    rate.context("fio reported no rate")
}
