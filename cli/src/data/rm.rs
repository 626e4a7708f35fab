//! `holdfast rm`: removes trees in batches.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Result, ensure};
use holdfast_client_fuse::questions::Purpose;
use holdfast_volume::trees::remove;
use serde_json::json;

use crate::common::admin::AdminArgs;
use crate::common::trees::{PATHS, Walks};

const RM_HELP: &str = "\
On a mount, your own permissions apply; with an address, those of the credential.
Names go to the trash if the volume has one. The command never prompts, follows no symbolic link, and enters no other mount.

The exit status is 1 if anything cannot be removed. The rest is still removed.

Examples:
  holdfast rm -r /mnt/data/build
  holdfast rm -rf :/data/scratch";

#[derive(clap::Args, Debug)]
#[command(after_help = RM_HELP)]
pub(crate) struct RmArgs {
    #[arg(value_name = "PATH", required_unless_present = "force", help = PATHS)]
    paths: Vec<PathBuf>,
    /// Remove directories and their contents
    #[arg(short, short_alias = 'R', long)]
    recursive: bool,
    /// Ignore paths that do not exist
    #[arg(short, long)]
    force: bool,
    /// Print each removed path
    #[arg(short, long, conflicts_with = "json")]
    verbose: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

pub(crate) async fn run(args: RmArgs) -> Result<ExitCode> {
    let walks = Walks::begin(Purpose::Remove, args.admin.json).verbose(args.verbose);
    let removing = walks.each(&args.admin, &args.paths, async |path, tree| {
        ensure!(!ends_with_dots(path), "the path must not end with '.' or '..'");
        let tree = match tree {
            Err(error) if args.force && is_missing(&error) => return Ok(()),
            opened => opened?,
        };
        ensure!(args.recursive || !tree.top().listed.is_directory, "it is a directory; use -r");
        Ok(remove(&*tree, path, &walks).await?)
    });
    removing.await?;
    if args.admin.json {
        println!("{}", json!({ "removed": walks.done_count.get(), "failed": walks.failed_count.get() }));
    }
    Ok(walks.exit_code())
}

/// `Path` would drop a final `.`.
fn ends_with_dots(path: &Path) -> bool {
    let last = path.as_os_str().as_encoded_bytes().rsplit(|byte| *byte == b'/').find(|name| !name.is_empty());
    matches!(last, Some(b"." | b".."))
}

fn is_missing(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref().map(io::Error::kind), Some(ErrorKind::NotFound | ErrorKind::NotADirectory))
}
