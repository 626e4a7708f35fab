//! `holdfast destroy`: removes a cluster that `up` made.

use std::path::PathBuf;

use anyhow::{Context as _, Result, bail};
use clap::Args;
use holdfast_host::up::layout::Layout;
use holdfast_storage::DirectoryLock;
use serde_json::json;

use crate::common::admin::print;
use crate::common::confirm;

#[derive(Args, Debug)]
#[command(after_help = "Examples:\n  holdfast destroy --dir ./holdfast-data")]
pub(crate) struct DestroyArgs {
    /// Cluster directory, as given to 'holdfast up'
    #[arg(long, value_name = "DIR")]
    pub(crate) dir: PathBuf,
    /// Do not ask for confirmation
    #[arg(long)]
    pub(crate) yes: bool,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

pub(crate) fn run(args: &DestroyArgs) -> Result<()> {
    let dir = args.dir.canonicalize().with_context(|| format!("cannot find {}", args.dir.display()))?;
    let layout = Layout::new(dir.clone());
    let Some(record) = layout.read_remains()? else {
        bail!("no cluster in {}: the directory is empty", dir.display());
    };
    // Held until the end, so that nobody starts what is being removed.
    let _lock = DirectoryLock::acquire(&dir).context("the cluster is running; stop it first")?;
    layout.check_unlocked(&record)?;
    let name =
        record.cluster.map_or_else(|| "the incomplete cluster".to_owned(), |cluster| format!("cluster {cluster}"));
    if !args.yes && !confirm::is_typed(&format!("Remove {name} in {} and all its data?", dir.display()), "yes")? {
        bail!("cancelled; nothing was removed");
    }
    let is_empty = layout.remove_contents(&record)?;
    let text = if is_empty {
        std::fs::remove_dir(&dir).with_context(|| format!("cannot remove {}", dir.display()))?;
        format!("removed {name}")
    } else {
        format!("removed {name}; kept {}, which contains other files", dir.display())
    };
    print(args.json, json!({ "removed": record.cluster.map(|it| it.to_string()), "kept_directory": !is_empty }), text)
}
