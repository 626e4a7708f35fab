//! Cost of volumes that nobody uses (R27), on three metanodes and a volume manager that are processes of their own.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use holdfast_admin::Admin;
use holdfast_proto::control::CreateVolumeRequest;
use tokio::task::JoinSet;

use crate::host::{processor_time, unmount, wait_for};
use crate::interrupt;
use crate::stalls::SEPARATE;
use crate::systems::holdfast::Holdfast;
use crate::table::Table;

/// Time over which the processors' time is counted, in ticks of 10 ms.
const WATCH: Duration = Duration::from_secs(30);
/// Longest wait until all volumes sleep.
const SLEEP_TIMEOUT: Duration = Duration::from_secs(600);
/// Creations whose median is said: the last ones before each line.
const TIMED: usize = 100;
/// Concurrent creations of the volumes before those.
const PARALLEL: usize = 32;
const HEADER: [&str; 6] = [
    "Volumes",
    "Create",
    "CPU, three metanodes",
    "CPU, volume manager",
    "Memory, one metanode",
    "Memory, volume manager",
];

/// Makes more and more volumes, and prints a line of a table at each of these counts.
pub(crate) fn run(binary: &Path, directory: &Path, counts: &[usize], table: &mut Table) -> Result<()> {
    let holdfast = Holdfast::start(binary, directory, &[SEPARATE.to_owned()])?;
    unmount(holdfast.mount())?;
    holdfast.ask(&["volume", "delete", "demo", "--yes", "--force"])?;
    let find = |(role, index)| holdfast.process(role, index).with_context(|| format!("there is no {role} {index}"));
    let pids = [("metanode", 0), ("metanode", 1), ("metanode", 2), ("volmgr", 0)]
        .map(find)
        .into_iter()
        .collect::<Result<Vec<_>>>()?;
    let times = || -> Result<[Duration; 2]> {
        Ok([pids[..3].iter().map(|pid| processor_time(*pid)).sum::<Result<_>>()?, processor_time(pids[3])?])
    };
    table.row(HEADER);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let admin = runtime.block_on(Admin::connect(holdfast.volmgr(), &Default::default()))?;
    let mut created = 0;
    for count in counts {
        let first_timed = count.saturating_sub(TIMED).max(created);
        runtime.block_on(create(&admin, created..first_timed, PARALLEL))?;
        let mut last = runtime.block_on(create(&admin, first_timed..*count, 1))?;
        created = created.max(*count);
        wait_for("all volumes to sleep", SLEEP_TIMEOUT, || {
            std::thread::sleep(Duration::from_secs(10));
            Ok(runtime.block_on(admin.volumes())?.iter().all(|volume| volume.asleep))
        })?;
        let before = times()?;
        std::thread::sleep(WATCH);
        let after = times()?;
        let cpu = [0, 1].map(|at| format!("{:.2}%", 100.0 * (after[at] - before[at]).div_duration_f64(WATCH)));
        last.sort_unstable();
        let creation =
            last.get(last.len() / 2).map_or_else(|| "-".to_owned(), |median| format!("{} ms", median.as_millis()));
        let memory = [resident_kib(pids[0])?, resident_kib(pids[3])?].map(|kib| format!("{} MiB", kib >> 10));
        table.row([[count.to_string(), creation], cpu, memory].concat());
    }
    holdfast.stop()
}

/// Creates the volumes with these numbers, and returns how long each took.
async fn create(admin: &Admin, mut numbers: std::ops::Range<usize>, parallel: usize) -> Result<Vec<Duration>> {
    let (mut running, mut times) = (JoinSet::new(), Vec::new());
    loop {
        interrupt::check()?;
        for number in numbers.by_ref().take(parallel - running.len()) {
            let (admin, name, begun) = (admin.clone(), format!("idle-{number}"), Instant::now());
            let request = CreateVolumeRequest { name, data_shards: 4, parity_shards: 2, ..Default::default() };
            running.spawn(async move { admin.create_volume(request).await.map(|_| begun.elapsed()) });
        }
        let Some(done) = running.join_next().await else { return Ok(times) };
        times.push(done??);
    }
}

pub(crate) fn resident_kib(pid: u32) -> Result<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let kib =
        status.split_whitespace().skip_while(|word| *word != "VmRSS:").nth(1).context("a process has no memory")?;
    Ok(kib.parse()?)
}
