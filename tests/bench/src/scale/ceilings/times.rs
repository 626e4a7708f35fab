//! Reads the time that processes have spent under each lock and in each thread.

use std::collections::BTreeMap;
use std::fs::{read_dir, read_to_string};
use std::path::Path;

use anyhow::{Context as _, Result};
use holdfast_metanode::LEASE_STRIPES;
use holdfast_metrics::serial::{PUBLISH_INTERVAL, PUBLISHER};

/// A lock, task or thread, or all of one kind.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Part {
    /// How many work at once. `None` if that grows with the cores or the peers.
    pub(super) width: Option<u32>,
    pub(super) name: String,
}

/// In seconds.
pub(super) type Times = BTreeMap<Part, f64>;

pub(super) struct Probe<'a> {
    /// The value of `HOLDFAST_SERIAL_TIMES`.
    pub(super) directory: &'a Path,
    pub(super) processes: Vec<(&'static str, u32)>,
}

impl Probe<'_> {
    /// The times for one unit of the work. A thread that ends meanwhile is left out.
    pub(super) fn during(&self, units: f64, work: impl FnOnce() -> Result<()>) -> Result<Times> {
        let before = self.totals()?;
        work()?;
        let mut times = Times::new();
        for (key, total_ns) in self.totals()? {
            let spent_ns = total_ns - before.get(&key).unwrap_or(&0.0);
            *times.entry(key.0).or_default() += spent_ns / 1e9 / units;
        }
        Ok(times)
    }

    /// Nanoseconds by part and source.
    fn totals(&self) -> Result<BTreeMap<(Part, String), f64>> {
        std::thread::sleep(3 * PUBLISH_INTERVAL);
        let mut totals = BTreeMap::new();
        for (role, pid) in &self.processes {
            let sections = read_to_string(self.directory.join(pid.to_string()));
            let sections = sections.with_context(|| format!("the {role} does not time its locks"))?;
            for (time_ns, name) in sections.lines().filter_map(|line| line.split_once(' ')) {
                totals.insert((section(role, name)?, name.to_owned()), time_ns.parse()?);
            }
            for task in read_dir(format!("/proc/{pid}/task"))? {
                let path = task?.path();
                if let [Ok(name), Ok(stat)] = ["comm", "schedstat"].map(|file| read_to_string(path.join(file)))
                    && let Some((time_ns, _)) = stat.split_once(' ')
                    && name.trim() != PUBLISHER
                {
                    totals.insert((thread(role, name.trim()), path.display().to_string()), time_ns.parse()?);
                }
            }
        }
        Ok(totals)
    }
}

fn section(role: &str, name: &str) -> Result<Part> {
    if name.ends_with("connections") {
        return Ok(Part { width: None, name: format!("{role}, {name}") });
    }
    let width = if name.ends_with("lease_records::Stripe") { LEASE_STRIPES.try_into()? } else { 1 };
    Ok(Part { width: Some(width), name: format!("{role}, lock `{}`", name.replace("holdfast_", "")) })
}

fn thread(role: &str, name: &str) -> Part {
    match name.split_once('-') {
        Some(("tokio", _)) => Part { width: None, name: format!("{role}, runtime threads") },
        Some(("fuse", index)) if index.parse::<u32>().is_ok() => {
            Part { width: None, name: format!("{role}, FUSE threads") }
        }
        _ => Part { width: Some(1), name: format!("{role}, thread `{name}`") },
    }
}
