//! Asks a replica's source before a promotion. A source that still takes writes would diverge from its promoted replica.

use std::time::Duration;

use anyhow::{Result, bail};
use holdfast_client::FileSystem;
use holdfast_host::config::parse_volume;
use holdfast_host::replication::End;
use holdfast_mirror::replication::{is_ahead, was_source_writable};
use holdfast_proto::meta::Reason;

use crate::common::place::Sessions;

/// A source that does not answer within this is taken for lost.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// Covers the wait for a silent mount.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(30);

/// Fails if the source answers, and may have changes that the replica lacks.
pub(super) async fn check(
    sessions: &Sessions,
    (replica, fs): (&End, &FileSystem),
    source: &str,
    credential: Option<&str>,
) -> Result<()> {
    let Ok(address) = parse_volume(source) else { return Ok(()) };
    let end = replica.destination(address, &replica.volmgr, credential);
    let is_denied = |error: &anyhow::Error| {
        error.downcast_ref::<holdfast_client::Error>().is_some_and(|it| it.reason() == Reason::Denied)
    };
    let finding = match tokio::time::timeout(ANSWER_TIMEOUT, Box::pin(end.open(sessions))).await {
        Ok(Ok(opened)) => match tokio::time::timeout(COMPARISON_TIMEOUT, Box::pin(is_ahead(&opened, fs))).await {
            Ok(Ok(false)) => return Ok(()),
            Ok(Ok(true)) => "is writable, and has changes that were not sent",
            _ => "answers, but cannot be compared with the replica",
        },
        Ok(Err(error)) if is_denied(&error) && Box::pin(was_source_writable(fs)).await? => {
            "answers, and was writable in the last round; --source-credential would let this command examine it"
        }
        _ => return Ok(()),
    };
    bail!(
        "its source {source} {finding}. Make the source read-only with 'holdfast volume set --mode read-only', and send the rest with 'holdfast replication run --once'; or give --force to let the two diverge"
    )
}
