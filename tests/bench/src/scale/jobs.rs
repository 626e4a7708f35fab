//! The work that deduplication, replication and lifecycle repeat, and the memory of a round, on a real cluster.

mod lifecycle;

use std::fs::{self, File};
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use holdfast_common::Random;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

use super::report::{Context, Method, Row};
use crate::interrupt;
use crate::systems::holdfast::Holdfast;

const MIB: usize = 1 << 20;
const ROUND_TIMEOUT: Duration = Duration::from_secs(1800);
const POLL_PAUSE: Duration = Duration::from_millis(500);
const SENDER_MIB_MAX: u64 = 80;

pub(super) fn measure(context: &Context) -> Result<Vec<Row>> {
    let holdfast =
        Holdfast::start(&context.binary, &context.dir, &["--asyncdirs", "--metanodes=1"].map(str::to_owned))?;
    holdfast.ask(&["volume", "create", "replica"])?;
    let mut rows = Vec::from(replication(&holdfast, context.size(150, 25_000))?);
    rows.push(dedupe(&holdfast, context.size(27, 498))?);
    rows.push(lifecycle::measure(context, &holdfast)?);
    holdfast.stop().map(|()| rows)
}

fn write(path: &Path, data: &[u8]) -> Result<()> {
    fs::write(path, data)?;
    Ok(File::open(path)?.sync_all()?)
}

/// The bytes that a run has scanned, and those of them that it has read.
fn scan(holdfast: &Holdfast) -> Result<(u64, u64)> {
    let mut command = holdfast.command();
    command.args(["dedupe", "run", "demo", "--json", "--volmgr", holdfast.volmgr()]);
    let output =
        command.env("HOLDFAST_DEDUPE_DIR", holdfast.work().join("hashes")).stderr(Stdio::inherit()).output()?;
    let totals: Value = serde_json::from_slice(&output.stdout)?;
    let (scanned, known) = totals["scanned_bytes"].as_u64().zip(totals["known_bytes"].as_u64()).context("no totals")?;
    Ok((scanned, scanned - known))
}

fn dedupe(holdfast: &Holdfast, added_mib: usize) -> Result<Row> {
    let mut random = Random::new(1);
    // Repacked data would be read again.
    holdfast.ask(&["pause-healing"])?;
    write(&holdfast.mount().join("old"), &random.bytes(added_mib * MIB))?;
    let (old_bytes, _) = scan(holdfast)?;
    write(&holdfast.mount().join("new"), &random.bytes(MIB))?;
    let (_, read_bytes) = scan(holdfast)?;
    let subject = format!("A second dedupe, after 1 MiB was added to {} MiB", old_bytes >> 20);
    let result = format!("{} KiB read", read_bytes >> 10);
    Ok(Row::new(subject, "reads only new data", result, Method::Measured, read_bytes == MIB as u64))
}

/// Interrupts a round in its last file, which waits for the rate limit. Long paths make the plan large.
fn replication(holdfast: &Holdfast, files_count: u64) -> Result<[Row; 2]> {
    let set_rate = |rate| holdfast.ask(&["replication", "create", "demo", "replica", "--rate", rate]);
    let round = ["replication", "run", "demo", "--once"];
    let directory = holdfast.mount().join(format!("{files_count:0250}/").repeat(8));
    // New names are sent by depth first, so its file is the last one whatever its inode.
    fs::create_dir_all(directory.join("deeper"))?;
    set_rate("none")?;
    holdfast.ask(&round)?;
    for number in 0..files_count {
        interrupt::check()?;
        File::create(directory.join(number.to_string()))?;
    }
    write(&directory.join("deeper/last"), &Random::new(files_count).bytes(2 * MIB))?;
    set_rate("1K")?;
    let mut sender =
        holdfast.command().args(round).args(["--volmgr", holdfast.volmgr()]).stderr(Stdio::null()).spawn()?;
    let peak_mib = peak_mib_after(holdfast, &mut sender, files_count);
    if sender.try_wait()?.is_none() {
        kill(Pid::from_raw(sender.id().try_into()?), Signal::SIGTERM)?;
    }
    sender.wait()?;
    let peak_mib = peak_mib?;
    set_rate("none")?;
    let again = holdfast.ask(&round)?["files"].as_u64().context("no count of files")?;
    Ok([
        Row::new(
            format!("Memory of a replication round with {files_count} new paths of 2 KB"),
            format!("under {SENDER_MIB_MAX} MiB"),
            format!("{peak_mib} MiB"),
            Method::Measured,
            peak_mib < SENDER_MIB_MAX,
        ),
        Row::new(
            "The same round, resumed in its last file",
            "updates that file and two directories",
            format!("{again} inodes"),
            Method::Measured,
            again == 3,
        ),
    ])
}

fn peak_mib_after(holdfast: &Holdfast, sender: &mut Child, files_count: u64) -> Result<u64> {
    let begun = Instant::now();
    while holdfast.ask(&["replication", "list", "replica"])?[0]["round"]["files"].as_u64() < Some(files_count) {
        ensure!(sender.try_wait()?.is_none() && begun.elapsed() < ROUND_TIMEOUT, "the round has failed or stalled");
        interrupt::check()?;
        std::thread::sleep(POLL_PAUSE);
    }
    let status = fs::read_to_string(format!("/proc/{}/status", sender.id()))?;
    let peak_kib = status.split_whitespace().skip_while(|word| *word != "VmHWM:").nth(1).context("no peak")?;
    Ok(peak_kib.parse::<u64>()? >> 10)
}
