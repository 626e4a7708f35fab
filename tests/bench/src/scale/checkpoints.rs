//! The bytes that checkpoints write under the real schedule, and the time to load both formats.

pub(super) mod replica;

use std::path::Path;

use anyhow::{Result, ensure};
use bytes::Bytes;
use holdfast_common::{LogIndex, NodeId, RaftGroupId, Random, ReplicaId};
use holdfast_consensus::{ExpectedLog, NodeConfig, Plan, StateMachine, read_groups, seed_log};
use holdfast_metanode::TableMachine;
use holdfast_table::{Generator, Table};

use super::report::{Context, Method, Row};
use crate::host::processor_time;
use replica::{Files, Replica};

/// The log's header of an entry.
const ENTRY_BYTES: u64 = 13;
/// The files of eight directories that were filled together.
const PROJECT_FILES: u64 = 800;

/// Makes the changes of one round.
type Trace = fn(&mut Generator, u64);

pub(super) fn measure(context: &Context) -> Result<Vec<Row>> {
    let files_count = context.size(80_000, 10_000_000);
    let rounds = context.size(4, 400);
    let tenth = Generator::new(files_count / 10);
    let (smaller, _) = amplification(context, tenth.clone(), mixed, rounds)?;
    let (worst, entry_bytes) = amplification(context, tenth, scattered, context.size(8, 200))?;
    ensure!(entry_bytes > 0, "scattered changes caused only one checkpoint");
    let generator = Generator::new(files_count);
    let (larger, _) = amplification(context, generator.clone(), mixed, rounds)?;
    let (paged_mb, paged_s) = load(context, &generator.table, paged_bytes_min(context))?;
    let (whole_mb, whole_s) = load(context, &generator.table, u64::MAX)?;
    Ok(vec![
        Row::new(
            "Checkpoint bytes per byte of log: directories copied, touched and deleted, and 1% scattered changes",
            "below 3",
            format!("{smaller:.1} at {} files, {larger:.1} at {files_count}", files_count / 10),
            Method::Measured,
            smaller.max(larger) < 3.0,
        ),
        Row::new(
            "The same with only scattered changes",
            "at most 512 bytes a change, apart from the latest checkpoint",
            format!("{worst:.1} at {} files; {entry_bytes} bytes a change", files_count / 10),
            Method::Measured,
            entry_bytes <= 512,
        ),
        Row::new(
            format!("CPU time to load {files_count} files"),
            "10 times faster than records",
            format!("{paged_s:.2} s from pages ({paged_mb} MB), {whole_s:.2} s from records ({whole_mb} MB)"),
            Method::Measured,
            context.small || whole_s >= 10.0 * paged_s,
        ),
    ])
}

/// Projects are visited in strides. Even ones are touched, and odd ones deleted.
fn mixed(generator: &mut Generator, round: u64) {
    let (pairs_count, mut random) = (generator.files_count / PROJECT_FILES / 2, Random::new(round));
    let first = round * 7919 % pairs_count * 2 * PROJECT_FILES;
    (0..8).for_each(|_| generator.copy_directory(100));
    let any = (0..32).map(|_| random.below(pairs_count) * 2 * PROJECT_FILES + random.below(PROJECT_FILES));
    for index in (first..first + PROJECT_FILES).chain(any) {
        generator.apply(generator.file(index).touch());
    }
    generator.remove(first + PROJECT_FILES..first + 2 * PROJECT_FILES);
}

/// The shortest command that changes a leaf, on files chosen uniformly.
fn scattered(generator: &mut Generator, round: u64) {
    let mut random = Random::new(round);
    for _ in 0..3200 {
        generator.apply(generator.file(random.below(generator.files_count)).touch());
    }
}

fn paged_bytes_min(context: &Context) -> u64 {
    context.size(64 << 10, 4 << 20)
}

fn seed(directory: &Path, table: &Table, paged_bytes_min: u64) -> Result<()> {
    let machine = TableMachine::from(table.clone()).paged_from(paged_bytes_min);
    std::fs::create_dir(directory)?;
    seed_log(directory, RaftGroupId(1), Plan { number: 1, voters: vec![ReplicaId(1)] }, &*machine.snapshot())?;
    Ok(())
}

/// The bytes of all checkpoints, cleaning included, over those of the log up to the last one.
/// Also the bytes of all but the last, for each entry of that log.
fn amplification(context: &Context, mut generator: Generator, trace: Trace, rounds: u64) -> Result<(f64, u64)> {
    let (directory, mut config) = (context.dir.join("replica"), NodeConfig::new(NodeId(1)));
    if context.small {
        (config.segment_bytes, config.snapshot_log_bytes) = (1 << 20, 200 << 10);
    }
    seed(&directory, &generator.table, paged_bytes_min(context))?;
    let mut replica = Replica::open(&directory, config, paged_bytes_min(context))?;
    let (mut files, mut written_bytes, mut log_bytes, mut covered_bytes) = (Files::of(&directory)?, 0, 0, 0);
    let (mut entries_count, mut entry_bytes) = (0, 0);
    for round in 0..rounds {
        crate::interrupt::check()?;
        generator.recorded = Some(Vec::new());
        trace(&mut generator, round);
        let commands: Vec<Bytes> = generator.recorded.take().unwrap_or_default();
        log_bytes += commands.iter().map(|command| command.len() as u64 + ENTRY_BYTES).sum::<u64>();
        entries_count += commands.len() as u64;
        replica.run(commands)?;
        let before = std::mem::replace(&mut files, Files::of(&directory)?);
        if let bytes @ 1.. = files.bytes_beyond(&before) {
            entry_bytes = written_bytes / entries_count;
            (written_bytes, covered_bytes) = (written_bytes + bytes, log_bytes);
        }
    }
    ensure!(covered_bytes > 0, "no checkpoint was written");
    drop(replica);
    let mut restarted = Replica::open(&directory, config, paged_bytes_min(context))?;
    ensure!(*restarted.machine()?.table() == generator.table, "the table differs after a restart");
    std::fs::remove_dir_all(directory)?;
    Ok((written_bytes as f64 / covered_bytes as f64, entry_bytes))
}

/// A checkpoint's size in MB, and the seconds to load it from the page cache.
fn load(context: &Context, table: &Table, paged_bytes_min: u64) -> Result<(u64, f64)> {
    let directory = context.dir.join("load");
    seed(&directory, table, paged_bytes_min)?;
    release_memory();
    let (groups, before) = (read_groups(&directory, ExpectedLog::Any)?, processor_time(std::process::id())?);
    let loaded = groups[0].replay(LogIndex(1), TableMachine::default)?;
    let (time, bytes) = (processor_time(std::process::id())? - before, Files::of(&directory)?.bytes());
    ensure!(loaded.state.table() == table, "the loaded table differs");
    std::fs::remove_dir_all(directory)?;
    Ok((bytes / 1_000_000, time.as_secs_f64()))
}

/// Returns the memory of dropped tables to the system.
pub(super) fn release_memory() {
    #[cfg(target_env = "gnu")]
    // SAFETY: it has no preconditions.
    unsafe {
        libc::malloc_trim(0);
    }
}
