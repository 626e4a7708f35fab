//! `holdfast sync`: makes durable what a mount holds back.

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
        "written data of the inodes {lost:?} was lost; the mount's log says why, and an fsync of each clears this"
    );
    Ok(())
}
