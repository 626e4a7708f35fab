//! `holdfast cluster shutdown` (decision 11).

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use holdfast_host::daemon::{POLL_INTERVAL, REPORT_DELAY};
use serde_json::json;

use crate::common::admin::{AdminArgs, print};
use crate::common::progress::Progress;

pub(crate) async fn prepare(args: AdminArgs, timeout: Duration) -> Result<()> {
    let (admin, mut line) = (args.connect().await?, Progress::begin(args.json));
    let begun = Instant::now();
    let progress = loop {
        let progress = admin.shutdown(false).await?;
        let is_done = !progress.incomplete && progress.unflushed.is_empty();
        if begun.elapsed() >= REPORT_DELAY && (is_done || begun.elapsed() >= timeout) {
            break progress;
        }
        line.show(|_| format!("waiting for the clients of {} volume(s) to flush", progress.unflushed.len()));
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    line.clear();
    let unflushed = [progress.unflushed, progress.unavailable].concat();
    let (is_flushed, clients) = (unflushed.is_empty() && !progress.incomplete, progress.clients_count);
    let text = match is_flushed {
        true => format!(
            "{clients} client(s) flushed, and healing is paused until the next start; the hosts can be powered off"
        ),
        false => "healing is paused until the next start, or 'holdfast cluster shutdown --cancel'".to_owned(),
    };
    print(
        args.json,
        json!({ "prepared": true, "flushed": is_flushed, "clients": clients, "unflushed_volumes": unflushed }),
        text,
    )?;
    ensure!(!progress.incomplete, "not all metanodes have reported their clients; repeat this command");
    ensure!(
        is_flushed,
        "clients of these volumes have not flushed: {}; see 'holdfast status' and 'holdfast client list VOLUME', and repeat this command",
        unflushed.join(", ")
    );
    Ok(())
}

pub(crate) async fn cancel(args: AdminArgs) -> Result<()> {
    args.connect().await?.shutdown(true).await?;
    print(args.json, json!({ "prepared": false }), "the cluster is not prepared for a shutdown any more")
}
