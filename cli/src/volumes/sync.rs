//! `holdfast sync`: flushes a mount's pending writes.

use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use serde_json::json;

#[derive(Args, Debug)]
#[command(
    after_help = "Closed files are committed already, except with asyncdirs. Unlike sync(1), this works on every kernel, and names the files that lost data.\n\nExamples:\n  holdfast sync /mnt/photos"
)]
pub(crate) struct SyncArgs {
    /// Any directory in the mount
    #[arg(value_name = "DIR")]
    pub(crate) path: PathBuf,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

/// Runs the command.
pub(crate) fn run(args: &SyncArgs) -> Result<()> {
    let lost = holdfast_client_fuse::sync(&args.path).with_context(|| args.path.display().to_string())?;
    if args.json {
        let paths: Vec<_> = lost.paths.values().collect();
        println!(
            "{}",
            json!({ "lost_inodes": lost.data, "lost_paths": paths, "lost_operations": lost.operations.is_some() })
        );
    }
    ensure!(lost.is_empty(), "{}: {lost}", args.path.display());
    Ok(())
}
