//! `holdfast warmup`: loads files into the disk cache of their mount.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use holdfast_client_fuse::source::Source;
use holdfast_client_fuse::warmup::{Failure, Warmed, files, load_all, open, warm};
use serde_json::json;

use crate::common::admin::print;
use crate::common::output::{show_path, show_size};
use crate::common::progress::{Progress, bar};

const WARMUP_HELP: &str = "\
The mount needs the option cache_dir. Data that is already cached is verified, and not fetched again.
In a cache group, each member loads its share.
Below a directory, symbolic links and other mounts are skipped.

The exit status is 1 if a file cannot be read, the cache is unusable, or the data does not fit.

Examples:
  holdfast mount node1/data /mnt/data -o cache_dir=/ssd/data,cache_size=200G
  holdfast warmup /mnt/data/train /mnt/data/labels.csv";

#[derive(Args, Debug)]
#[command(after_help = WARMUP_HELP)]
pub(crate) struct WarmupArgs {
    /// Files or directories on one mount
    #[arg(value_name = "PATH", required = true)]
    pub(crate) paths: Vec<PathBuf>,
    /// Concurrent requests, of up to 4 MiB each
    #[arg(long, value_name = "COUNT", default_value_t = 8, value_parser = clap::value_parser!(u8).range(1..=32))]
    pub(crate) jobs: u8,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

pub(crate) fn run(args: &WarmupArgs) -> Result<()> {
    let roots = args.paths.iter().map(|path| resolve(path).with_context(|| show_path(path)));
    let (roots, devices): (Vec<_>, Vec<_>) = roots.collect::<Result<_>>()?;
    ensure!(devices.iter().all(|it| *it == devices[0]), "the paths are on different mounts; warm up one at a time");
    let first = open(&roots[0]).and_then(|file| warm(&file, None)).with_context(|| show_path(&roots[0]))?;
    let first = first.with_context(|| {
        format!(
            "the mount of {} has no disk cache; mount it with -o cache_dir=DIR,cache_size=SIZE",
            show_path(&roots[0])
        )
    })?;
    let (mut tally, mut progress) = (Tally::new(first), Progress::begin(args.json));
    for (_, found) in files(&roots, devices[0]).flatten() {
        tally.files_count += 1;
        tally.total_bytes = tally.total_bytes.saturating_add(found.len());
        progress.show(|_| format!("scanning: {} files, {}", tally.files_count, show_size(tally.total_bytes)));
    }
    load_all(&roots, devices[0], args.jobs.into(), |outcome| {
        tally.add(outcome, &mut progress);
        tally.fits() && tally.last.fetched_bytes.is_ok()
    });
    drop(progress);
    tally.report(args.json)
}

/// The path without symbolic links, and its device.
fn resolve(path: &Path) -> Result<(PathBuf, u64)> {
    let found = path.metadata()?;
    ensure!(Source::of_device(found.dev())?.is_some(), "not on a mounted Holdfast volume");
    ensure!(found.is_file() || found.is_dir(), "not a regular file or directory");
    Ok((path.canonicalize()?, found.dev()))
}

struct Tally {
    /// The cache's clock at the start.
    first_clock: u64,
    last: Warmed,
    files_count: u64,
    total_bytes: u64,
    done_bytes: u64,
    fetched_bytes: u64,
    failed: BTreeSet<PathBuf>,
}

impl Tally {
    fn new(last: Warmed) -> Self {
        let (first_clock, failed) = (last.status.clock, BTreeSet::new());
        Self { first_clock, last, files_count: 0, total_bytes: 0, done_bytes: 0, fetched_bytes: 0, failed }
    }

    /// File sizes cannot tell: data may be compressed, shared or sparse.
    fn fits(&self) -> bool {
        self.last.status.evicted_use <= self.first_clock
    }

    fn add(&mut self, outcome: Result<(u64, Warmed), Failure>, progress: &mut Progress) {
        match outcome {
            Ok((length_bytes, warmed)) => {
                self.done_bytes = self.done_bytes.saturating_add(warmed.fetched_bytes.map_or(0, |_| length_bytes));
                self.fetched_bytes += warmed.fetched_bytes.unwrap_or(0);
                // Answers arrive in any order.
                let status = std::cmp::max_by_key(self.last.status, warmed.status, |it| it.clock);
                self.last = Warmed { status, ..warmed };
            }
            Err((path, error)) if error.kind() == ErrorKind::NotFound || self.failed.contains(&path) => {}
            Err((path, error)) => {
                progress.clear();
                eprintln!("holdfast: {}: {error}", show_path(&path));
                self.failed.insert(path);
            }
        }
        progress.show(|elapsed| {
            let [done, total, rate] =
                [self.done_bytes, self.total_bytes, self.fetched_bytes / elapsed.as_secs().max(1)].map(show_size);
            format!("{} {done} of {total}, fetching {rate}/s", bar(self.done_bytes, self.total_bytes))
        });
    }

    fn report(&self, json: bool) -> Result<()> {
        let status = self.last.status;
        let value = json!({
            "files": self.files_count, "failed": self.failed.len(), "fits": self.fits(),
            "total_bytes": self.total_bytes, "loaded_bytes": self.done_bytes, "fetched_bytes": self.fetched_bytes,
            "cache_used_bytes": status.used_bytes, "cache_size_bytes": status.capacity_bytes,
            "cache_error": self.last.fetched_bytes.err().map(|reason| reason.to_string()),
        });
        let [done, total, fetched, used, capacity] =
            [self.done_bytes, self.total_bytes, self.fetched_bytes, status.used_bytes, status.capacity_bytes]
                .map(show_size);
        print(
            json,
            value,
            format!("loaded {done} of {total} ({fetched} fetched); the cache uses {used} of {capacity}"),
        )?;
        if let Err(reason) = self.last.fetched_bytes {
            bail!("the mount cannot write to its disk cache: {reason}");
        }
        ensure!(
            self.fits(),
            "the data does not fit in the cache; raise cache_size, free space on its disk, or choose fewer files"
        );
        ensure!(self.failed.is_empty(), "{} of the paths could not be read", self.failed.len());
        Ok(())
    }
}
