//! `holdfast rm`: removes trees in batches.

use std::future::ready;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Result, ensure};
use futures::{StreamExt as _, TryStreamExt as _};
use holdfast_admin::text::counted;
use holdfast_client_fuse::questions::Purpose;
use holdfast_common::InodeId;
use holdfast_mirror::bucket::{self, Stored, escaped, is_versioned, outliers};
use holdfast_proto::bucket::Role;
use holdfast_proto::volume::Remover;
use holdfast_volume::trees::{Observer as _, remove};
use nix::errno::Errno;
use serde_json::json;

use crate::common::admin::AdminArgs;
use crate::common::location::Location;
use crate::common::place::Place;
use crate::common::trees::{PATHS, Walks};

const RM_HELP: &str = "\
On a mount, your own permissions apply; with an address, those of the credential.
Names go to the trash if the volume has one. The command never prompts, follows no symbolic link, and enters no other mount.
An address also covers the S3 keys that begin with its path, and their older versions. A path on a mount covers only files.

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
    /// Leave the older versions of S3 objects
    #[arg(long)]
    keep_versions: bool,
    /// Print each removed path
    #[arg(short, long, conflicts_with = "json")]
    verbose: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

pub(crate) async fn run(args: RmArgs) -> Result<ExitCode> {
    let walks = Walks::begin(Purpose::Remove, args.admin.json).verbose(args.verbose);
    let removing = walks.each(&args.admin, &args.paths, async |path, tree, place| {
        let is_key = place.is_some_and(|it| it.found.is_none());
        ensure!(is_key || !ends_with_dots(path), "the path must not end with '.' or '..'");
        let tree = match tree {
            Err(error) if is_missing(&error) => Err(error),
            opened => Ok(opened?),
        };
        ensure!(
            args.recursive || !tree.as_ref().is_ok_and(|it| it.top().listed.is_directory),
            "it is a directory; use -r"
        );
        if let Some(place) =
            place.filter(|it| it.found.is_some() && Location::from(path.as_os_str().to_owned()).split_key().is_some())
        {
            // A repeated command would otherwise remove another key, with all its versions.
            ensure!(
                !is_versioned(&place.fs, InodeId::ROOT).await?,
                "there is no such S3 key; for the path, write :/{place}"
            );
        }
        let had_keys = match place {
            Some(place) => Box::pin(remove_outliers(&args, place, path, &walks)).await?,
            None => false,
        };
        match tree {
            Ok(tree) if had_keys && ends_with_slash(path) && !tree.top().listed.is_directory => Ok(()),
            Ok(tree) => Ok(remove(&*tree, path, &walks).await?),
            Err(_) if args.force || had_keys => Ok(()),
            Err(error) => Err(error),
        }
    });
    removing.await?;
    if args.admin.json {
        println!("{}", json!({ "removed": walks.done_count.get(), "failed": walks.failed_count.get() }));
    }
    Ok(walks.exit_code())
}

/// Removes the versions and escaped keys that are stored outside a place. Returns whether it has any.
async fn remove_outliers(args: &RmArgs, place: &Place, path: &Path, walks: &Walks) -> Result<bool> {
    let (fs, name, mut has_any, mut versions_count) = (&place.fs, place.name(), false, 0);
    let all = if args.keep_versions { escaped(fs, InodeId::ROOT, name) } else { outliers(fs, InodeId::ROOT, name) };
    let is_named = |it: &Stored| match it.role.name(&it.path).len() > name.len() {
        true => args.recursive,
        false => !ends_with_slash(path),
    };
    let remover = Remover { pid: std::process::id(), program: "holdfast".into() };
    let report = |it: &Stored, errno| {
        let rest = it.role.name(&it.path).get(name.len()..).unwrap_or_default();
        let top = path.to_string_lossy();
        let shown = PathBuf::from(format!("{}{}", top.trim_end_matches('/'), String::from_utf8_lossy(rest)));
        has_any = true;
        match Errno::from_raw(errno) {
            _ if errno == 0 => {
                versions_count += u64::from(matches!(it.role, Role::Version(_)));
                walks.advanced(1);
                walks.removed(&|| shown.clone(), false);
            }
            Errno::ENOENT | Errno::ESTALE => {}
            Errno::EPERM if it.inode.is_directory() => {
                walks.failed(&shown, &io::Error::other("Object Lock retains a version"))
            }
            errno => walks.failed(&shown, &errno.into()),
        }
    };
    bucket::remove(fs, all.try_filter(|it| ready(is_named(it))).boxed(), remover, report).await?;
    if versions_count > 0 && !args.admin.json {
        walks.clear();
        eprintln!("holdfast: also removed {} of {place}", counted(versions_count, "older version"));
    }
    Ok(has_any)
}

/// It then does not mean the key of the same name.
fn ends_with_slash(path: &Path) -> bool {
    path.as_os_str().as_encoded_bytes().ends_with(b"/")
}

/// `Path` would drop a final `.`.
fn ends_with_dots(path: &Path) -> bool {
    let last = path.as_os_str().as_encoded_bytes().rsplit(|byte| *byte == b'/').find(|name| !name.is_empty());
    matches!(last, Some(b"." | b".."))
}

fn is_missing(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref().map(io::Error::kind), Some(ErrorKind::NotFound | ErrorKind::NotADirectory))
}
