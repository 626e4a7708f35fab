//! Many busy buckets and connections on one gateway. The run fails after any error, or if the gateway exceeds its memory budget.

use std::cell::{Cell, RefCell};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use futures::future::join_all;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use holdfast_common::Random;

use super::client::{Connection, Endpoint};
use super::servers::start_gateway;
use crate::command::Process;
use crate::interrupt;
use crate::systems::holdfast::Holdfast;
use crate::table::Table;

const CREATIONS_AT_ONCE: usize = 32;
const LARGE_BYTES: usize = 2 << 20;
/// Connections are opened at this interval, so that the kernel's backlog does not overflow.
const CONNECT_INTERVAL: Duration = Duration::from_millis(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(600);
const ERRORS_SHOWN: usize = 10;

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Number of buckets.
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..))]
    buckets: u32,
    /// Number of connections, spread evenly over the buckets.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..))]
    connections: u32,
    /// All connections stay busy until each has written and read so many objects.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// The gateway's budget in MiB.
    #[arg(long, default_value_t = 2048)]
    memory_mb: u64,
}

struct Gateway(Process);

impl Gateway {
    fn peak_mib(&self) -> Result<u64> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.0.0.id()))?;
        let kib = status.split_whitespace().skip_while(|word| *word != "VmHWM:").nth(1);
        Ok(kib.context("the gateway has ended")?.parse::<u64>()?.div_ceil(1024))
    }

    fn descriptors_count(&self) -> usize {
        std::fs::read_dir(format!("/proc/{}/fd", self.0.0.id())).map_or(0, Iterator::count)
    }
}

struct Load<'a> {
    options: &'a Options,
    gateway: &'a Gateway,
    endpoint: Endpoint,
    data: Bytes,
    /// Connections that have neither completed their rounds nor failed.
    unfinished_count: Cell<u32>,
    /// The gateway's, when the last connection has completed its rounds.
    descriptors_count: Cell<usize>,
    latencies: RefCell<Vec<Duration>>,
}

impl Load<'_> {
    async fn connect(&self, index: u32) -> Result<Connection> {
        Ok(Connection::open(&self.endpoint).await?.with_bucket(&format!("crowd-{}", index % self.options.buckets)))
    }

    /// Returns the errors, each of which ends its connection, and the time without the creation of the buckets.
    #[tokio::main(flavor = "current_thread")]
    async fn run(&self) -> Result<(Vec<anyhow::Error>, Duration)> {
        let create = |index| async move { self.connect(index).await?.create_bucket().await };
        stream::iter(0..self.options.buckets)
            .map(create)
            .buffer_unordered(CREATIONS_AT_ONCE)
            .try_collect::<()>()
            .await?;
        eprintln!("created {} buckets", self.options.buckets);
        let begun = Instant::now();
        let outcomes = join_all((0..self.options.connections).map(|index| self.work(index))).await;
        Ok((outcomes.into_iter().filter_map(Result::err).collect(), begun.elapsed()))
    }

    async fn work(&self, index: u32) -> Result<()> {
        tokio::time::sleep(CONNECT_INTERVAL * index).await;
        let outcome = self.required_rounds(index).await;
        self.unfinished_count.update(|count| count - 1);
        if self.unfinished_count.get() == 0 {
            self.descriptors_count.set(self.gateway.descriptors_count());
        }
        let mut connection = outcome?;
        for round in (self.options.rounds..).take_while(|_| self.unfinished_count.get() > 0) {
            self.round(&mut connection, index, round).await?;
        }
        Ok(())
    }

    async fn required_rounds(&self, index: u32) -> Result<Connection> {
        let mut connection = self.connect(index).await?;
        for round in 0..self.options.rounds {
            self.round(&mut connection, index, round).await?;
        }
        Ok(connection)
    }

    /// Writes an object and compares it. Of 101 objects, one is large, and ten are of medium size and are listed too.
    async fn round(&self, connection: &mut Connection, index: u32, round: u32) -> Result<()> {
        interrupt::check()?;
        let number = index as usize + 11 * round as usize;
        let (size_bytes, is_listed) = match number % 101 {
            0 => (LARGE_BYTES, false),
            1..=10 => (128 << 10, true),
            _ => (4 << 10, false),
        };
        let object = (index.to_string(), self.data.slice(number % LARGE_BYTES..).slice(..size_bytes));
        self.timed(connection.put(object.clone())).await?;
        self.timed(connection.verify(object)).await?;
        if is_listed {
            let page = self.timed(connection.list(&format!("list-type=2&prefix={index}"))).await?;
            ensure!(page.contains(&format!("<Key>{index}</Key>")), "{index} is not listed");
        }
        Ok(())
    }

    async fn timed<T>(&self, request: impl Future<Output = Result<T>>) -> Result<T> {
        let begun = Instant::now();
        let outcome = tokio::time::timeout(REQUEST_TIMEOUT, request).await;
        self.latencies.borrow_mut().push(begun.elapsed());
        outcome?
    }
}

pub(crate) fn run(binary: &Path, directory: &Path, options: &Options, table: &mut Table) -> Result<()> {
    holdfast_storage::descriptors::raise_limit()?;
    let cluster = Holdfast::start(binary, directory, &[])?;
    let (process, endpoint) = start_gateway(&cluster, "crowd-*", &[format!("--memory={}M", options.memory_mb)])?;
    let gateway = Gateway(process);
    let load = Load {
        options,
        gateway: &gateway,
        endpoint,
        data: Random::new(1).bytes(2 * LARGE_BYTES).into(),
        unfinished_count: options.connections.into(),
        descriptors_count: Cell::default(),
        latencies: RefCell::default(),
    };
    let (errors, elapsed) = load.run()?;
    errors.iter().take(ERRORS_SHOWN).for_each(|error| eprintln!("{error:#}"));
    let (peak_mib, mut latencies) = (gateway.peak_mib()?, load.latencies.take());
    latencies.sort_unstable();
    let seconds = |time: Option<&Duration>| format!("{:.1}", time.copied().unwrap_or_default().as_secs_f64());
    table.row(["Measurement", "Result", "Target"]);
    for (title, result, target) in [
        ("Buckets", options.buckets.to_string(), ""),
        ("Connections", options.connections.to_string(), ""),
        ("Requests", latencies.len().to_string(), ""),
        ("Errors", errors.len().to_string(), "0"),
        ("Peak memory of the gateway (MiB)", peak_mib.to_string(), options.memory_mb.to_string().as_str()),
        ("Its file descriptors", load.descriptors_count.get().to_string(), ""),
        ("Duration (s)", seconds(Some(&elapsed)), ""),
        ("Median request (s)", seconds(latencies.get(latencies.len() / 2)), ""),
        ("Slowest request (s)", seconds(latencies.last()), ""),
    ] {
        table.row([title, result.as_str(), target]);
    }
    drop(gateway);
    ensure!(errors.is_empty(), "{} connections had an error", errors.len());
    ensure!(peak_mib <= options.memory_mb, "the gateway exceeded its memory budget");
    cluster.stop()
}
