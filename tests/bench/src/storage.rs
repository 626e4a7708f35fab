//! The space and speed of compression, encryption, deduplication and the disk cache. Each part has a new secure cluster.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use holdfast_common::Random;
use holdfast_proto::method;

use crate::command::{self, utf8};
use crate::figures::median;
use crate::host::{self, WorkDirectory, wait_for};
use crate::interrupt;
use crate::snapshots::timed;
use crate::systems::holdfast::Holdfast;
use crate::table::Table;
use crate::workloads::sequential::{BLOCK_BYTES, read_file, write_file};
use crate::workloads::{Aligned, System as _, drop_caches};

const MIB: f64 = (1 << 20) as f64;
const FRAME_BYTES: usize = 64 << 10;
const SYNCS: usize = 200;
const COPIES: u64 = 5;
const CHANGED_PERCENT: usize = 5;
/// Longer than a heartbeat.
const REPORT_DELAY: Duration = Duration::from_secs(3);
/// Longer than any pause of the repacker.
const REPACK_DELAY: Duration = Duration::from_secs(90);
const SETTLE_TIMEOUT: Duration = Duration::from_secs(900);

/// The name of a volume, its option, and the target for its relative write speed.
const VARIANTS: [(&str, &[&str], &str); 4] = [
    ("plain", &[], ""),
    ("lz4", &["--compression=lz4"], "at least 0.9"),
    ("zstd", &["--compression=zstd"], "at least 0.9"),
    ("encrypted", &["--encrypt"], "at least 0.8"),
];

#[derive(Clone, Copy, clap::ValueEnum)]
enum Part {
    Tree,
    Speed,
    Dedupe,
    Cache,
}

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Parts to measure, separated by commas.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "tree,speed,dedupe,cache")]
    only: Vec<Part>,
    /// Source tree to compress.
    #[arg(long, default_value = "/usr/include")]
    tree: PathBuf,
    /// Size of the file that is written and read, in MiB.
    #[arg(long, default_value_t = 256)]
    size_mb: usize,
    /// Rounds of writing and reading, of which the medians are shown.
    #[arg(long, default_value_t = 7, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    /// Size of the deduplicated image in MiB.
    #[arg(long, default_value_t = 1024)]
    image_mb: usize,
    /// Memory of the caching client in MiB; its data set is four times as large.
    #[arg(long, default_value_t = 512)]
    memory_mb: usize,
}

pub(crate) fn run(binary: &Path, directory: &Path, options: &Options, table: &mut Table) -> Result<()> {
    let (_awake, keys) = (host::keep_cores_awake(), WorkDirectory::new(directory, "key")?);
    let key = keys.path().join("master.key");
    command::run(utf8(binary)?, &["key", "generate", utf8(&key)?])?;
    let arguments = ["--secure", "--master-key-file", utf8(&key)?].map(str::to_owned);
    table.row(["Measurement", "Result", "Target"]);
    for part in &options.only {
        let mut bench = Bench { holdfast: Holdfast::start(binary, directory, &arguments)?, table };
        match part {
            Part::Tree => bench.tree(&options.tree),
            Part::Speed => bench.speed(options.size_mb, options.rounds.into()),
            Part::Dedupe => bench.dedupe(options.image_mb),
            Part::Cache => bench.cache(options.memory_mb),
        }?;
        bench.holdfast.stop()?;
    }
    Ok(())
}

struct Bench<'a> {
    holdfast: Holdfast,
    table: &'a mut Table,
}

impl Bench<'_> {
    fn note(&mut self, title: &str, value: f64, target: &str) {
        let digits = if value < 10.0 && value != 0.0 { 2 } else { 0 };
        self.table.row([title, &format!("{value:.digits$}"), target]);
    }

    /// The size of a volume's chunks before parity, once it is at most `goal_bytes` or has not changed for `rest`.
    fn settled_bytes(&self, volume: &str, goal_bytes: f64, rest: Duration) -> Result<f64> {
        let (mut last, mut changed) = (0.0, Instant::now());
        wait_for("measuring the volume", SETTLE_TIMEOUT, || {
            interrupt::pause(REPORT_DELAY)?;
            let bytes = self.holdfast.ask(&["volume", "show", volume])?["encoded_bytes"]
                .as_f64()
                .context("no encoded_bytes")?;
            if std::mem::replace(&mut last, bytes) != bytes {
                changed = Instant::now();
            }
            Ok(bytes > 0.0 && (bytes <= goal_bytes || changed.elapsed() >= rest))
        })?;
        Ok(last)
    }

    fn tree(&mut self, tree: &Path) -> Result<()> {
        let archive = self.holdfast.work().join("tree.tar");
        command::run("tar", &["cf", utf8(&archive)?, "--sort=name", "-C", utf8(tree)?, "."])?;
        let (content, mut reference_bytes) = (fs::read(&archive)?, 0.0);
        for frame in content.chunks(FRAME_BYTES) {
            reference_bytes += zstd::bulk::compress(frame, zstd::DEFAULT_COMPRESSION_LEVEL)?.len() as f64;
        }
        self.note("Source tree: its tar (MiB)", content.len() as f64 / MIB, "");
        self.note("Source tree: its tar after zstd in 64 KiB blocks (MiB)", reference_bytes / MIB, "");
        for (name, target) in [("zstd", "at most 1.15"), ("lz4", "")] {
            self.holdfast.ask(&["volume", "create", name, "--compression", name])?;
            self.holdfast.switch_to(name, &[])?;
            command::run("tar", &["xf", utf8(&archive)?, "-C", utf8(self.holdfast.mount())?])?;
            self.holdfast.flush()?;
            let ratio = self.settled_bytes(name, 0.0, REPORT_DELAY)? / reference_bytes;
            self.note(&format!("Source tree: stored with {name}, relative to that"), ratio, target);
        }
        Ok(())
    }

    /// Each round measures all volumes, and starts with the next one. Files are kept, because deletion would disturb later rounds.
    fn speed(&mut self, size_mb: usize, rounds_count: usize) -> Result<()> {
        for (name, options, _) in VARIANTS {
            self.holdfast.ask(&[&["volume", "create", name], options].concat())?;
        }
        let mut rounds = vec![[[0.0; 3]; VARIANTS.len()]; rounds_count];
        for (number, round) in rounds.iter_mut().enumerate() {
            for index in (0..VARIANTS.len()).map(|turn| (number + turn) % VARIANTS.len()) {
                self.holdfast.switch_to(VARIANTS[index].0, &[])?;
                round[index] = self.timings(&self.holdfast.mount().join(number.to_string()), size_mb)?;
            }
            eprintln!("  seconds to write, read and sync: {round:.4?}");
        }
        for (kind, verb) in ["Write", "Read"].into_iter().enumerate() {
            let plain_s = median(rounds.iter().map(|round| round[0][kind]).collect()).context("no rounds")?;
            self.note(&format!("{verb} random data: plain (MiB/s)"), size_mb as f64 / plain_s, "");
            for (index, (name, _, target)) in VARIANTS.into_iter().enumerate().skip(1) {
                let ratio = median(rounds.iter().map(|round| round[0][kind] / round[index][kind]).collect())
                    .context("no rounds")?;
                self.note(&format!("{verb} random data: {name}, relative"), ratio, if kind == 0 { target } else { "" });
            }
        }
        for (index, (name, ..)) in VARIANTS.into_iter().enumerate() {
            let sync_s = median(rounds.iter().map(|round| round[index][2]).collect()).context("no rounds")?;
            self.note(&format!("Append 4 KiB and fsync: {name} (ms)"), sync_s * 1e3, "");
        }
        Ok(())
    }

    /// The seconds to write a file, to read it with cold caches, and to sync a small append.
    fn timings(&mut self, path: &Path, size_mb: usize) -> Result<[f64; 3]> {
        let block = Aligned::new(BLOCK_BYTES);
        let write_s = timed(|| write_file(path, size_mb, &block))?;
        self.holdfast.forget()?;
        let (read_s, mut log) = (cold_read(path, size_mb)?, File::create(path.with_extension("log"))?);
        let records = block.bytes().chunks(4096).take(SYNCS);
        let syncs = records.map(|record| timed(|| Ok(log.write_all(record).and_then(|()| log.sync_all())?)));
        Ok([write_s, read_s, median(syncs.collect::<Result<_>>()?).context("no syncs")?])
    }

    fn dedupe(&mut self, image_mb: usize) -> Result<()> {
        let mount = self.holdfast.mount().to_owned();
        let path = |copy: u64| mount.join(format!("image-{copy}"));
        for copy in 1..=COPIES {
            interrupt::check()?;
            let mut file = File::create(path(copy))?;
            image(copy, image_mb).try_for_each(|block| file.write_all(&block))?;
            file.sync_all()?;
        }
        self.holdfast.forget()?;
        let (before_s, begun) = (cold_read(&path(COPIES), image_mb)?, Instant::now());
        let totals = self.holdfast.ask(&["dedupe", "run", "demo"])?;
        self.note(&format!("Five images of {image_mb} MiB: `dedupe run` (s)"), begun.elapsed().as_secs_f64(), "");
        let bytes = |field: &str| totals[field].as_f64().with_context(|| format!("no {field}"));
        let stored_bytes =
            self.settled_bytes("demo", (bytes("scanned_bytes")? - bytes("duplicate_bytes")?) * 1.01, REPACK_DELAY)?;
        self.note(
            "Five images: stored after repacking, in images",
            stored_bytes / MIB / image_mb as f64,
            "at most 1.4",
        );
        self.holdfast.forget()?;
        self.note(
            "Five images: read speed of the last, relative to before",
            before_s / cold_read(&path(COPIES), image_mb)?,
            "",
        );
        for copy in 1..=COPIES {
            ensure!(image(copy, image_mb).eq(fs::read(path(copy))?.chunks(BLOCK_BYTES)), "image {copy} has changed");
        }
        Ok(())
    }

    fn cache(&mut self, memory_mb: usize) -> Result<()> {
        let (path, size_mb, directory) =
            (self.holdfast.mount().join("data"), 4 * memory_mb, self.holdfast.work().join("cache"));
        write_file(&path, size_mb, &Aligned::new(BLOCK_BYTES))?;
        fs::create_dir(&directory)?;
        let options = format!("memory={memory_mb}M,cache_dir={},cache_size={}M", utf8(&directory)?, 2 * size_mb);
        for (pass, remounts, target) in
            [("first pass", true, ""), ("second pass", false, "0"), ("after a remount", true, "")]
        {
            if remounts {
                self.holdfast.switch_to("demo", &["-o".to_owned(), options.clone()])?;
            }
            let (former_count, read_s) = (self.datanode_reads()?, cold_read(&path, size_mb)?);
            let reads_count = self.datanode_reads()? - former_count;
            ensure!(reads_count > 0.0 || pass != "first pass", "the mount does not count its requests");
            self.note(&format!("Disk cache, {size_mb} MiB: {pass} (MiB/s)"), size_mb as f64 / read_s, "");
            self.note(&format!("Disk cache, {size_mb} MiB: {pass}, datanode requests"), reads_count, target);
        }
        Ok(())
    }

    /// Since the mount began.
    fn datanode_reads(&self) -> Result<f64> {
        let series = format!(r#"_count{{layer="shards",operation="{}"}} "#, method::name(method::DATA_READ));
        let metrics = holdfast_client_fuse::measured(self.holdfast.mount())?;
        Ok(metrics.lines().find_map(|line| line.split_once(&series)).map_or(Ok(0.0), |(_, count)| count.parse())?)
    }
}

/// In seconds.
fn cold_read(path: &Path, size_mb: usize) -> Result<f64> {
    drop_caches()?;
    timed(|| read_file(path, size_mb, 0))
}

/// The blocks of a random image, in which each copy has its own changes.
fn image(copy: u64, size_mb: usize) -> impl Iterator<Item = Vec<u8>> {
    let (mut random, mut left_count) = (Random::new(copy), (size_mb * CHANGED_PERCENT).div_ceil(100));
    (0..size_mb).map(move |index| {
        let is_changed = random.index(size_mb - index) < left_count;
        left_count -= usize::from(is_changed);
        Random::stream(if is_changed { copy } else { 0 }, "image", &[index as u64]).bytes(BLOCK_BYTES)
    })
}
