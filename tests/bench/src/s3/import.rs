//! `holdfast s3 import` beside `mc mirror`. Both copy a bucket without versions from MinIO, because `mc` copies none.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::{Result, ensure};
use bytes::Bytes;

use super::client::{Connection, Endpoint};
use super::{DIRECTORIES_COUNT, SMALL_CONNECTIONS, Store, rate};
use crate::command::{conda_program, utf8};
use crate::host::WorkDirectory;
use crate::systems::holdfast::Holdfast;
use crate::systems::peer;
use crate::table::Table;

const GATEWAY: &str = "127.0.0.1:9002";

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Number of objects.
    #[arg(long, default_value_t = 100_000)]
    keys: u32,
    /// Size of each, in KiB.
    #[arg(long, default_value_t = 4)]
    kib: u32,
    /// This is process 1 of the namespaces.
    #[arg(long, hide = true)]
    inside: bool,
}

pub(crate) fn run(binary: &Path, directory: &Path, options: &Options, table: &mut Table) -> Result<()> {
    let mc = conda_program("minio-client", "mc")?;
    if options.inside {
        return run_inside(binary, &mc, directory, options);
    }
    Store::Minio.install()?;
    let (work, keys, kib) = (WorkDirectory::new(directory, "s3")?, options.keys.to_string(), options.kib.to_string());
    let arguments = [
        "s3-import",
        "--inside",
        "--keys",
        &keys,
        "--kib",
        &kib,
        "--holdfast",
        utf8(binary)?,
        "--dir",
        utf8(work.path())?,
    ];
    let seconds: [f64; 2] = peer::in_namespaces("the import", &arguments.map(str::to_owned))?;
    table.row(["Workload", "holdfast s3 import", "mc mirror"]);
    table.row(std::iter::once(format!("{keys} objects of {kib} KiB (s)")).chain(seconds.map(|it| format!("{it:.1}"))));
    Ok(())
}

fn seconds_of(command: &mut Command) -> Result<f64> {
    nix::unistd::sync();
    let begun = Instant::now();
    ensure!(command.stdout(Stdio::null()).status()?.success(), "{} failed", command.get_program().display());
    Ok(begun.elapsed().as_secs_f64())
}

/// Prints the times as JSON. The import runs first, so that `mc` has any advantage of a warm source.
#[tokio::main(flavor = "current_thread")]
async fn run_inside(binary: &Path, mc: &Path, work: &Path, options: &Options) -> Result<()> {
    crate::network::configure_servers()?;
    let (source, size_bytes) = (Store::Minio.start(binary, work)?.writer, (options.kib as usize) << 10);
    let mut data = vec![0; size_bytes + options.keys as usize];
    blake3::Hasher::new().finalize_xof().fill(&mut data);
    let data = Bytes::from(data);
    let object = |index: u32| {
        (format!("{:02}/{index:08}", index % DIRECTORIES_COUNT), data.slice(index as usize..).slice(..size_bytes))
    };
    Connection::prepare(&source, object(0)).await?;
    rate(&source, SMALL_CONNECTIONS, options.keys, async |to, index| to.put(object(index)).await).await?;

    let cluster = Holdfast::start(binary, work, &["--separate-processes", "--s3", GATEWAY].map(str::to_owned))?;
    let created = cluster.ask(&["s3", "key", "create", "bench", "--buckets", "*"])?;
    let target = Endpoint::of_key(GATEWAY.into(), &created)?;
    Connection::open(&target).await?.with_bucket("mirrored").create_bucket().await?;
    let (mut import, mut mirror) = (Command::new(binary), Command::new(mc));
    import.args(["s3", "import", &format!("http://{}/bench", source.address), "--volmgr", cluster.volmgr()]);
    import.env("HOLDFAST_SOURCE_ACCESS_KEY_ID", &source.key).env("HOLDFAST_SOURCE_SECRET_ACCESS_KEY", &source.secret);
    mirror.args(["mirror", "--quiet", "source/bench", "target/mirrored"]).env("HOME", work).env("MC_UPDATE", "off");
    for (name, it) in [("MC_HOST_source", &source), ("MC_HOST_target", &target)] {
        mirror.env(name, format!("http://{}:{}@{}", it.key, it.secret, it.address));
    }
    let seconds = [seconds_of(&mut import)?, seconds_of(&mut mirror)?];
    rate(&target, SMALL_CONNECTIONS, options.keys, async |to, index| to.verify(object(index)).await).await?;
    super::list(&mut Connection::open(&target).await?.with_bucket("mirrored"), options.keys).await?;
    println!("{seconds:?}");
    Ok(())
}
