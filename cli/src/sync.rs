//! `holdfast sync`: flushes a mount's pending writes.

use anyhow::{Context as _, Result, ensure};
use serde_json::json;

use crate::args::SyncArgs;

/// Runs the command.
pub(crate) fn run(args: &SyncArgs) -> Result<()> {
    let lost = holdfast_client_fuse::sync(&args.path).with_context(|| args.path.display().to_string())?;
    if args.json {
        println!("{}", json!({ "lost_inodes": lost }));
    }
    ensure!(
        lost.is_empty(),
        "data written to inodes {lost:?} was lost; see the mount's log for the cause, and fsync each file to clear the error"
    );
    Ok(())
}
