//! A cluster of eight datanodes that is filled, and loses some for good.

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Context;
use serde_json::Value;

use super::MIB;
use crate::host::wait_for;
use crate::interrupt;
use crate::systems::holdfast::{Environment, Holdfast};
use crate::workloads::sequential::{BLOCK_BYTES, write_file};
use crate::workloads::{Aligned, System, drop_caches};

const DATANODES: u64 = 8;
/// Shards of a chunk that are enough to read it.
pub(super) const DATA_SHARDS: u64 = 4;
const PARITY_SHARDS: u64 = 2;
/// Size of the files that the cluster is filled with.
const FILE_MIB: u64 = 256;
/// Longest wait for a rebuild.
const REBUILD_TIMEOUT: Duration = Duration::from_secs(3000);
/// Longest wait for the balance after it.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(600);
/// Time without a move after which none is to come: they are looked for every two seconds.
const CALM: Duration = Duration::from_secs(5);
/// Pause between two looks at the cluster, each of which takes time of its processors, too.
const LOOK_PAUSE: Duration = Duration::from_millis(250);
/// Pause between two lines of progress.
const TELL_PAUSE: Duration = Duration::from_secs(10);

const _: () = assert!(BLOCK_BYTES as u64 == MIB, "files are counted in blocks");

/// A running cluster, and the files that it was filled with.
pub(super) struct Cluster {
    pub(super) holdfast: Holdfast,
    pub(super) files: Vec<PathBuf>,
}

/// A loss, and the end of it.
pub(super) struct Rebuilt {
    /// Bytes of shards that the datanode had.
    pub(super) bytes: u64,
    pub(super) died: Instant,
    /// Its places are given up, and the rebuild begins.
    pub(super) noticed: Instant,
    /// Everything that it had is on others.
    pub(super) whole: Instant,
}

impl Rebuilt {
    pub(super) fn seconds(&self) -> f64 {
        (self.whole - self.noticed).as_secs_f64()
    }

    pub(super) fn megabytes_per_s(&self) -> f64 {
        self.bytes as f64 / 1e6 / self.seconds()
    }
}

impl fmt::Display for Rebuilt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (mebibytes, seconds, speed) = (self.bytes / MIB, self.seconds(), self.megabytes_per_s());
        write!(f, "{mebibytes} MiB rebuilt in {seconds:.1} s, {speed:.0} MB/s")
    }
}

/// State of the cluster, as far as it says whether all is rebuilt.
struct Look {
    /// Places in block groups that have no disk.
    open_slots: u64,
    /// Data moves for balance.
    is_balancing: bool,
    nodes: Vec<Value>,
}

impl Cluster {
    /// Starts a cluster that gives up silent datanodes at once.
    pub(super) fn start(
        binary: &Path,
        directory: &Path,
        environment: impl FnOnce(&Path) -> Environment,
    ) -> anyhow::Result<Self> {
        let (datanodes, code) = (DATANODES.to_string(), format!("{DATA_SHARDS}+{PARITY_SHARDS}"));
        let arguments = ["--separate-processes", "--datanodes", &datanodes, "--code", &code].map(str::to_owned);
        let holdfast = Holdfast::start_in(binary, directory, &arguments, environment)?;
        holdfast.ask(&["cluster", "set", "--grace", "0"])?;
        Ok(Self { holdfast, files: Vec::new() })
    }

    /// Writes files until every datanode has so much of their shards.
    pub(super) fn fill(&mut self, mib_each: u64) -> anyhow::Result<()> {
        let mib = (mib_each * DATANODES * DATA_SHARDS).div_ceil(DATA_SHARDS + PARITY_SHARDS);
        let (block, mut told) = (Aligned::new(BLOCK_BYTES), Instant::now());
        let mut written = 0;
        while written < mib {
            interrupt::check()?;
            tell(&mut told, || format!("written: {written} of {mib} MiB"));
            let path = self.holdfast.mount().join(format!("filled-{written}"));
            let length = FILE_MIB.min(mib - written);
            write_file(&path, usize::try_from(length)?, &block)?;
            self.files.push(path);
            written += length;
        }
        eprintln!("  written: {mib} MiB");
        Ok(())
    }

    /// Takes a datanode away, and waits until what it had is on others.
    pub(super) fn lose(&self, index: u64) -> anyhow::Result<Rebuilt> {
        let bytes = self.bytes_on(&self.disk(&self.look()?, index)?["id"])?;
        let died = Instant::now();
        self.holdfast.lose_datanode(index)?;
        let (mut noticed, mut told) = (None, died);
        wait_for("rebuilding what a datanode had", REBUILD_TIMEOUT, || {
            interrupt::pause(LOOK_PAUSE)?;
            let look = self.look()?;
            if look.open_slots > 0 {
                noticed.get_or_insert_with(Instant::now);
                tell(&mut told, || format!("places without a disk: {}", look.open_slots));
            }
            Ok(look.open_slots == 0 && self.disk(&look, index)?["holds_data"] == false)
        })?;
        let whole = Instant::now();
        let noticed = noticed.context("so little was rebuilt that nothing was seen of it: choose larger --amounts")?;
        Ok(Rebuilt { bytes, died, noticed, whole })
    }

    /// Waits until no data moves.
    pub(super) fn settle(&self) -> anyhow::Result<()> {
        let mut moved = Instant::now();
        wait_for("balancing the datanodes that are left", SETTLE_TIMEOUT, || {
            interrupt::pause(LOOK_PAUSE)?;
            let look = self.look()?;
            if look.is_balancing || look.open_slots > 0 {
                moved = Instant::now();
            }
            Ok(moved.elapsed() >= CALM)
        })
    }

    /// Has the client and the kernel forget what they cached.
    pub(super) fn forget(&mut self) -> anyhow::Result<()> {
        self.holdfast.forget()?;
        drop_caches()
    }

    pub(super) fn stop(self) -> anyhow::Result<()> {
        self.holdfast.stop()
    }

    fn look(&self) -> anyhow::Result<Look> {
        let status = self.holdfast.ask(&["status"])?;
        Ok(Look {
            open_slots: status["volumes"][0]["open_slots"].as_u64().context("status names no volume")?,
            is_balancing: status["healing"]["balancing"] == true,
            nodes: status["nodes"].as_array().cloned().unwrap_or_default(),
        })
    }

    /// The disk of a datanode, as status shows it.
    fn disk<'a>(&self, look: &'a Look, index: u64) -> anyhow::Result<&'a Value> {
        let address = self.holdfast.address("datanode", index).context("there are not as many datanodes")?;
        let node = look.nodes.iter().find(|node| node["address"] == address);
        Ok(&node.with_context(|| format!("status shows no node at {address}"))?["disks"][0])
    }

    /// Bytes of the files' shards on a disk.
    fn bytes_on(&self, disk: &Value) -> anyhow::Result<u64> {
        let mut arguments = vec!["info"];
        for file in &self.files {
            arguments.push(file.to_str().context("the directory's name is no text")?);
        }
        let files = self.holdfast.ask(&arguments)?;
        let chunks = files.as_array().into_iter().flatten().filter_map(|file| file["chunks"].as_array()).flatten();
        let bytes_of = |chunk: &Value| {
            let shards = chunk["shards"].as_array().into_iter().flatten();
            shards.filter(|shard| shard["disk"] == *disk).count() as u64 * chunk["shard_bytes"].as_u64().unwrap_or(0)
        };
        Ok(chunks.map(bytes_of).sum())
    }
}

/// Says how far something is, now and then.
fn tell(told: &mut Instant, what: impl FnOnce() -> String) {
    if told.elapsed() >= TELL_PAUSE {
        eprintln!("  {}", what());
        *told = Instant::now();
    }
}
