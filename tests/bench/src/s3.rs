//! The S3 gateway beside MinIO and SeaweedFS. Each system runs alone, in namespaces of its own.

pub(crate) mod client;
pub(crate) mod crowd;
pub(crate) mod identities;
pub(crate) mod import;
mod servers;
pub(crate) mod stores;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use futures::future::try_join_all;

use crate::command::utf8;
use crate::figures::baseline_heading;
use crate::host::{self, CpuClock, WorkDirectory};
use crate::systems::peer;
use crate::table::Table;
use client::{Connection, Endpoint};
pub(crate) use servers::Store;

const SMALL_CONNECTIONS: u32 = 32;

/// Objects of one size.
struct Shape {
    title: &'static str,
    bytes: usize,
    connections: u32,
    /// `None` stands for the option `--keys`.
    count: Option<u32>,
}

const SHAPES: [Shape; 3] = [
    Shape { title: "4 KiB", bytes: 4 << 10, connections: SMALL_CONNECTIONS, count: None },
    Shape { title: "256 KiB", bytes: 256 << 10, connections: 16, count: Some(3000) },
    Shape { title: "16 MiB", bytes: 16 << 20, connections: 4, count: Some(96) },
];
const DIRECTORIES_COUNT: u32 = 100;
/// A prime, so its multiples visit every key once.
const STRIDE: u64 = 2_654_435_761;

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The systems to measure.
    #[arg(long, value_delimiter = ',', default_value = "holdfast,secure,minio,seaweed")]
    stores: Vec<Store>,
    /// Number of small objects.
    #[arg(long, default_value_t = 100_000)]
    keys: u32,
    /// Measure this other build of Holdfast too. Its file name heads the column.
    #[arg(long, value_name = "PROGRAM")]
    baseline: Option<PathBuf>,
}

pub(crate) fn run(
    binary: &Path,
    directory: &Path,
    Options { stores, keys, baseline }: &Options,
    table: &mut Table,
) -> Result<()> {
    let (_awake, mut columns) = (host::keep_cores_awake(), Vec::<Vec<[f64; 2]>>::new());
    let mut systems: Vec<_> = stores.iter().map(|store| (store.title().to_owned(), *store, binary)).collect();
    systems.extend(baseline.as_deref().map(|binary| (baseline_heading(binary), Store::Holdfast, binary)));
    for (heading, store, binary) in &systems {
        store.install()?;
        let (work, name) = (WorkDirectory::new(directory, "s3")?, format!("{store:?}").to_lowercase());
        nix::unistd::sync();
        let arguments =
            ["inside-s3", &name, &keys.to_string(), "--holdfast", utf8(binary)?, "--dir", utf8(work.path())?];
        columns.push(peer::in_namespaces(heading, &arguments.map(str::to_owned))?);
    }
    let transfers = SHAPES.iter().flat_map(|Shape { title, connections, .. }| {
        ["PUT", "GET"].map(|method| format!("{method}, {title}, {connections} connections (objects/s)"))
    });
    table.row(std::iter::once("Workload").chain(systems.iter().map(|(heading, ..)| heading.as_str())));
    for (index, title) in transfers.chain([format!("List {keys} keys (keys/s)")]).enumerate() {
        let cells =
            columns.iter().map(|rates| rates[index]).map(|[rate, cpu_us]| format!("{rate:.0} ({cpu_us:.0} µs)"));
        table.row(std::iter::once(title).chain(cells));
    }
    Ok(())
}

/// Runs as process 1 of the namespaces, and prints the rates as JSON.
#[tokio::main(flavor = "current_thread")]
pub(crate) async fn run_inside(store: Store, keys: u32, binary: &Path, work: &Path) -> Result<()> {
    crate::network::configure_servers()?;
    let servers = store.start(binary, work)?;
    let (writer, reader) = (&servers.writer, &servers.reader);
    let mut data = vec![0; 17 << 20];
    blake3::Hasher::new().finalize_xof().fill(&mut data);
    let data = Bytes::from(data);
    let object = |bytes: usize, index: u32| {
        let key = format!("{:02}/{bytes}-{index:08}", index % DIRECTORIES_COUNT);
        (key, data.slice(index as usize % (1 << 20)..).slice(..bytes))
    };
    Connection::prepare(writer, object(SHAPES[0].bytes, 0)).await?;
    Connection::prepare(reader, object(SHAPES[0].bytes, 0)).await?;
    let (mut rates, mut listing) = (Vec::new(), None);
    for Shape { bytes, connections, count, .. } in SHAPES {
        let count = count.unwrap_or(keys);
        let shuffled = |index| object(bytes, u32::try_from(u64::from(index) * STRIDE % u64::from(count)).unwrap_or(0));
        rates.push(rate(writer, connections, count, async |to, index| to.put(object(bytes, index)).await).await?);
        rates.push(rate(reader, connections, count, async |to, index| to.verify(shuffled(index)).await).await?);
        if listing.is_none() {
            let [rate, cpu_us] = rate(reader, 1, 1, async |to, _| list(to, keys).await).await?;
            listing = Some([rate * f64::from(keys), cpu_us / f64::from(keys)]);
        }
    }
    rates.extend(listing);
    println!("{rates:?}");
    Ok(())
}

/// Operations per second, and the machine's CPU time for each in microseconds.
async fn rate(
    endpoint: &Endpoint,
    connections: u32,
    count: u32,
    operation: impl AsyncFn(&mut Connection, u32) -> Result<()>,
) -> Result<[f64; 2]> {
    // Dirty pages of the previous workload are not charged to this one.
    nix::unistd::sync();
    let (next, clock, begun) = (AtomicU32::new(0), CpuClock::start()?, Instant::now());
    let work = async |_| {
        let mut connection = Connection::open(endpoint).await?;
        while let Some(index) = Some(next.fetch_add(1, Ordering::Relaxed)).filter(|index| *index < count) {
            operation(&mut connection, index).await?;
        }
        anyhow::Ok(())
    };
    try_join_all((0..connections).map(work)).await?;
    eprintln!("{count} operations in {:.2?}", begun.elapsed());
    Ok([f64::from(count) / begun.elapsed().as_secs_f64(), clock.each_us(count as usize)?])
}

async fn list(connection: &mut Connection, keys: u32) -> Result<()> {
    let (mut query, mut listed) = (String::new(), 0);
    loop {
        let page = connection.list(&(query + "list-type=2&max-keys=1000")).await?;
        listed += page.matches("<Key>").count();
        if !page.contains("<IsTruncated>true") {
            ensure!(listed == keys as usize, "{listed} of {keys} keys were listed");
            return Ok(());
        }
        let token = page.split_once("<NextContinuationToken>").and_then(|(_, rest)| rest.split('<').next());
        query = format!("continuation-token={}&", urlencoding::encode(token.context("no continuation token")?));
    }
}
