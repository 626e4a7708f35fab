//! Cost of volumes that nobody uses (R27), on three metanodes and a volume manager that are processes of their own.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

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
    let mut creations = Vec::new();
    for count in counts {
        while creations.len() < *count {
            interrupt::check()?;
            let begun = Instant::now();
            holdfast.ask(&["volume", "create", &format!("idle-{}", creations.len())])?;
            creations.push(begun.elapsed());
        }
        wait_for("all volumes to sleep", SLEEP_TIMEOUT, || {
            std::thread::sleep(Duration::from_secs(2));
            Ok(holdfast
                .ask(&["volume", "list"])?
                .as_array()
                .into_iter()
                .flatten()
                .all(|volume| volume["asleep"] == true))
        })?;
        let before = times()?;
        std::thread::sleep(WATCH);
        let after = times()?;
        let cpu = [0, 1].map(|at| format!("{:.2}%", 100.0 * (after[at] - before[at]).div_duration_f64(WATCH)));
        let mut last = creations[creations.len().saturating_sub(TIMED)..].to_vec();
        last.sort_unstable();
        let creation =
            last.get(last.len() / 2).map_or_else(|| "-".to_owned(), |median| format!("{} ms", median.as_millis()));
        let memory = [resident_mib(pids[0])?, resident_mib(pids[3])?].map(|mib| format!("{mib} MiB"));
        table.row([[count.to_string(), creation], cpu, memory].concat());
    }
    holdfast.stop()
}

fn resident_mib(pid: u32) -> Result<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let kib =
        status.split_whitespace().skip_while(|word| *word != "VmRSS:").nth(1).context("a process has no memory")?;
    Ok(kib.parse::<u64>()? >> 10)
}
