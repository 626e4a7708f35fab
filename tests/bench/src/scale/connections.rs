//! Many busy library sessions share a datanode. With the smallest code, each of the two gets every write.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use holdfast_client::tree::Tree;
use holdfast_client::{FileSystem, MountConfig};
use holdfast_common::Random;
use holdfast_tests::processes::open_files;

use super::report::{Context, Method, Row};
use super::sessions::open_all;
use crate::stalls::SEPARATE;
use crate::systems::holdfast::Holdfast;

/// One file goes over a session's connection for calls, and one over that for bulk data.
const FILE_BYTES: [usize; 2] = [16 << 10, 1 << 20];
const ROUNDS: usize = 2;
const SESSION_MEMORY_BYTES: usize = 16 << 20;

pub(super) fn measure(context: &Context) -> Result<Vec<Row>> {
    let count = context.size(20, 1000);
    holdfast_storage::descriptors::raise_limit()?;
    let arguments = [SEPARATE, "--datanodes=2", "--code=1+1"].map(str::to_owned);
    let holdfast = Holdfast::start(&context.binary, &context.dir, &arguments)?;
    let (time, sockets_count) = tokio::runtime::Runtime::new()?.block_on(run(&holdfast, count))?;
    let refused_count = holdfast.log()?.matches("refused a connection").count();
    holdfast.stop()?;
    Ok(vec![Row::new(
        format!("{count} busy library sessions on one datanode"),
        "no error or refused connection",
        format!("{refused_count} of {sockets_count} connections refused; a round takes {time:.1?}"),
        Method::Measured,
        refused_count == 0,
    )])
}

async fn run(holdfast: &Holdfast, count: usize) -> Result<(Duration, usize)> {
    let sessions = open_all(count, async |_| {
        let config = MountConfig { memory_bytes: SESSION_MEMORY_BYTES, ..MountConfig::new(holdfast.volmgr(), "demo")? };
        Ok(FileSystem::builder(config).inline_writes(false).tree().await?)
    });
    let (sessions, begun) = (sessions.await?, Instant::now());
    for number in 0..ROUNDS {
        round(&sessions, number).await?;
    }
    let time = begun.elapsed().div_f64(ROUNDS as f64);
    let descriptors = holdfast.process("datanode", 0).map(open_files).unwrap_or_default();
    let sockets_count = descriptors.iter().filter(|it| it.to_string_lossy().starts_with("socket:")).count();
    try_join_all(sessions.iter().map(|tree| tree.file_system().shutdown())).await?;
    Ok((time, sockets_count))
}

/// All sessions at once write their files, and then verify those of the next session.
async fn round(sessions: &[Tree], round: usize) -> Result<()> {
    let contents = FILE_BYTES.map(|length| bytes::Bytes::from(Random::new(round as u64).bytes(length)));
    let path = |number: usize, content: &[u8]| format!("{round}-{}-{}", number % sessions.len(), content.len());
    let files = || sessions.iter().enumerate().flat_map(|session| contents.iter().map(move |it| (session, it)));
    try_join_all(files().map(|((number, tree), content)| tree.write(path(number, content), content.clone()))).await?;
    let verify = async |((number, tree), content): ((usize, &Tree), &bytes::Bytes)| {
        ensure!(tree.read(path(number + 1, content)).await? == content[..], "a file differs");
        Ok(())
    };
    try_join_all(files().map(verify)).await.map(drop)
}
