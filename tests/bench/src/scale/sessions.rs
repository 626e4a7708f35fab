//! Many library sessions work on one volume while its leader is killed.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use futures::{StreamExt, TryStreamExt, future::try_join_all, stream};
use holdfast_client::tree::Tree;
use holdfast_client::{FileSystem, MountConfig};
use nix::sys::signal::Signal;

use super::report::{Context, Method, Row};
use crate::stalls::{SEPARATE, leader};
use crate::systems::holdfast::Holdfast;

const OPENING_AT_ONCE: usize = 32;
const SESSION_MEMORY_BYTES: usize = 16 << 20;
/// The leader dies this long after all sessions have begun a round.
const KILL_AFTER: Duration = Duration::from_millis(10);

pub(super) fn measure(context: &Context) -> Result<Vec<Row>> {
    let count = context.size(20, 1000);
    // Each session has its own connections.
    holdfast_storage::descriptors::raise_limit()?;
    let holdfast = Holdfast::start(&context.binary, &context.dir, &[SEPARATE.to_owned()])?;
    let [before, during, after] = tokio::runtime::Runtime::new()?.block_on(run(&holdfast, count))?;
    holdfast.stop()?;
    Ok(vec![Row::new(
        format!("{count} library sessions on one volume, each writing a file and reading another's"),
        "no error or lost session through a failover",
        format!("none; a round takes {before:.1?} before, {during:.1?} during and {after:.1?} after it"),
        Method::Measured,
        true,
    )])
}

pub(super) async fn open_all(count: usize, open: impl AsyncFn(usize) -> Result<Tree>) -> Result<Vec<Tree>> {
    stream::iter(0..count).map(|number| open(number)).buffered(OPENING_AT_ONCE).try_collect().await
}

async fn run(holdfast: &Holdfast, count: usize) -> Result<[Duration; 3]> {
    let sessions = open_all(count, async |number| open(holdfast.volmgr(), number).await).await?;
    let before = round(&sessions, "before").await?;
    let victim = leader(holdfast, "metanode")?;
    let kill = async {
        tokio::time::sleep(KILL_AFTER).await;
        holdfast.signal("metanode", victim, Signal::SIGKILL)
    };
    let (during, ()) = futures::future::try_join(round(&sessions, "during"), kill).await?;
    let after = round(&sessions, "after").await?;
    try_join_all(sessions.iter().map(|tree| tree.file_system().shutdown())).await?;
    Ok([before, during, after])
}

async fn open(volmgr: &str, number: usize) -> Result<Tree> {
    let config = MountConfig { memory_bytes: SESSION_MEMORY_BYTES, ..MountConfig::new(volmgr, "demo")? };
    let tree = FileSystem::builder(config).tree().await?;
    tree.file_system().stop_on_loss();
    tree.create_dir_all(number.to_string()).await?;
    Ok(tree)
}

/// Every session writes and syncs a file, and then verifies that of the next session.
async fn round(sessions: &[Tree], name: &str) -> Result<Duration> {
    let (begun, path) = (Instant::now(), |number: usize| format!("{}/{name}", number % sessions.len()));
    let writes = sessions.iter().enumerate().map(|(number, tree)| tree.write(path(number), path(number)));
    try_join_all(writes).await.with_context(|| format!("a write {name} the failover failed"))?;
    let reads = sessions.iter().enumerate().map(|(number, tree)| tree.read(path(number + 1)));
    let contents = try_join_all(reads).await.with_context(|| format!("a read {name} the failover failed"))?;
    ensure!(contents.iter().zip(1..).all(|(content, number)| content == path(number).as_bytes()), "a file differs");
    Ok(begun.elapsed())
}
