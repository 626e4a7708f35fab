//! Reports the Raft log of a metanode or volume manager as duties.

use std::convert::Infallible;
use std::time::Duration;

use holdfast_consensus::LogHealth;
use holdfast_control::Duties;
use holdfast_proto::duties::{Duty, RAFT_LOG};

const CHECKPOINT: Duty = Duty::new("raft_checkpoint", "writing Raft checkpoints");
const FREE_SPACE: &str = "free space on the file system of the node's directory; see 'df'";
const REPAIR: &str = "repair the node's directory, then run 'systemctl restart holdfast'";
const INTERVAL: Duration = Duration::from_secs(1);

/// Follows the log's health until the future is dropped.
pub async fn report_log(duties: &Duties, health: impl Fn() -> LogHealth) -> Infallible {
    let mut reported_count = 0;
    loop {
        let LogHealth { shortage, is_full, checkpoints_count, failed_checkpoints } = health();
        let remedy = if shortage.is_some() { FREE_SPACE } else { REPAIR };
        let (of_log, of_checkpoint) = if is_full { (shortage, None) } else { (None, shortage) };
        duties.record(RAFT_LOG, &of_log.map_or(Ok(()), Err), FREE_SPACE);
        match of_checkpoint.as_ref().or(failed_checkpoints.values().next()) {
            Some(error) => duties.failed(CHECKPOINT, error, remedy),
            None if checkpoints_count > reported_count => duties.succeeded(CHECKPOINT),
            None => duties.idle(CHECKPOINT),
        }
        reported_count = checkpoints_count;
        tokio::time::sleep(INTERVAL).await;
    }
}
