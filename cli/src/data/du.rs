//! `holdfast du`: the space that trees use, in the format of du(1).

mod analysis;
mod keys;
mod lines;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Result;
use holdfast_client_fuse::questions::Purpose;
use holdfast_proto::search::grouping::By;
use holdfast_proto::volume::Usage;
use holdfast_volume::trees::{Counter, Detail};

use self::keys::Keys;
use self::lines::Lines;
use crate::common::admin::AdminArgs;
use crate::common::trees::{PATHS, Walks, resolved};
use crate::common::values::variants;

const DU_HELP: &str = "\
Sizes are those of du(1), in KiB: before compression and parity, and without snapshots and the trash.
A file with several names counts once. Symbolic links are not followed.
Directories have no apparent size, as in coreutils 9.2 and later.
On a mount, your own permissions apply; with an address, those of the credential.
With an address, a path also counts the S3 keys that begin with it, and their older versions.

With --by or --since, the largest figure comes last; ages ascend. An age is the time since a file was last opened.
The exit status is 1 if a directory cannot be read. The rest is still counted.

Examples:
  holdfast du -sh /mnt/data/*
  holdfast du --store -sh /mnt/data/*
  holdfast du -h --by owner /mnt/data
  holdfast du -h -d 2 --since monday /mnt/data
  holdfast du --inodes -d 1 :/data";

#[derive(clap::Args, Debug)]
#[command(after_help = DU_HELP, disable_help_flag = true)]
pub(crate) struct DuArgs {
    #[arg(value_name = "PATH", default_value = ".", help = PATHS)]
    paths: Vec<PathBuf>,
    /// Show only a total for each path
    #[arg(short, long, conflicts_with_all = ["all", "max_depth"])]
    summarize: bool,
    /// Show files too
    #[arg(short, long)]
    all: bool,
    /// Show only this many levels below each path
    #[arg(short = 'd', long, value_name = "COUNT")]
    max_depth: Option<usize>,
    /// Show one line for each owner, group or range of ages, over all paths
    #[arg(long, value_parser = variants(&["owner", "group", "age"], By::from_str_name), conflicts_with_all = ["all", "max_depth"])]
    by: Option<By>,
    /// Show what has grown or shrunk since this snapshot
    #[arg(long, value_name = "SNAPSHOT", value_parser = |text: &str| holdfast_proto::snapshots::check_name(text).map(str::to_owned))]
    since: Option<String>,
    /// Add a grand total
    #[arg(short = 'c', long)]
    total: bool,
    /// Show sizes such as 1.5M
    #[arg(short, long)]
    human_readable: bool,
    /// Show sizes in KiB, the default
    #[arg(short, long, conflicts_with_all = ["human_readable", "bytes", "mebibytes"])]
    kibibytes: bool,
    /// Show sizes in MiB
    #[arg(short, long, conflicts_with_all = ["human_readable", "bytes"])]
    mebibytes: bool,
    /// Count the lengths of files, holes included
    #[arg(long)]
    apparent_size: bool,
    /// Show apparent sizes in bytes
    #[arg(short, long)]
    bytes: bool,
    /// Count inodes instead of space
    #[arg(long)]
    inodes: bool,
    /// Count only the data in object stores; an estimate for a large file that is partly there
    #[arg(long, conflicts_with_all = ["inodes", "apparent_size"])]
    store: bool,
    /// Skip other file systems
    #[arg(short = 'x', long)]
    one_file_system: bool,
    /// End each line with NUL
    #[arg(short = '0', long)]
    null: bool,
    #[command(flatten)]
    admin: AdminArgs,
    /// Print help
    #[arg(long, action = clap::ArgAction::Help)]
    help: Option<bool>,
}

pub(crate) async fn run(args: DuArgs) -> Result<ExitCode> {
    let purpose = if args.one_file_system { Purpose::CountOneFileSystem } else { Purpose::Count };
    let depth_max = if args.summarize { 0 } else { args.max_depth.unwrap_or(usize::MAX) };
    let detail =
        Detail { shows_files: args.all, depth_max, may_overlap: overlap(&args.paths), counts_stores: args.store };
    let (walks, mut lines) = (Walks::begin(purpose, args.admin.json), Lines::new(&args));
    if args.by.is_some() || args.since.is_some() {
        Box::pin(analysis::run(&args, detail, &walks, &mut lines)).await?;
    } else {
        Box::pin(count(&args, detail, &walks, &mut lines)).await?;
    }
    lines.finish()?;
    Ok(walks.exit_code())
}

async fn count(args: &DuArgs, detail: Detail, walks: &Walks, lines: &mut Lines<'_>) -> Result<()> {
    let (mut counter, mut total) = (Counter::new(detail), Usage::default());
    let counting = walks.each(&args.admin, &args.paths, async |path, tree, place| {
        let keys = match place {
            Some(place) => Some(Box::pin(Keys::of(path, place, detail)).await?),
            None => None,
        };
        let outside = keys.as_ref().and_then(Keys::outside);
        let mut line = |path: &Path, is_directory, usage| match &keys {
            Some(keys) => {
                keys.line(path, is_directory, usage).into_iter().for_each(|(path, usage)| lines.add_path(&path, usage))
            }
            None => lines.add_path(path, usage),
        };
        match tree {
            Err(_) if outside.is_some() && place.is_some_and(|it| it.found.is_none()) => {
                line(path, false, Usage::default())
            }
            tree => total.include(counter.count(&*tree?, path, walks, &mut line).await?),
        }
        total.include(outside.unwrap_or_default());
        walks.clear();
        lines.flush()
    });
    counting.await?;
    if args.total {
        lines.add_path(Path::new("total"), total);
    }
    Ok(())
}

/// Whether one path may lead into another.
fn overlap(paths: &[PathBuf]) -> bool {
    let mut resolved: Vec<_> = paths.iter().map(|path| resolved(path).unwrap_or_else(|_| path.clone())).collect();
    resolved.sort();
    resolved.windows(2).any(|pair| pair[1].starts_with(&pair[0]))
}
