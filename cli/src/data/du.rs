//! `holdfast du`: the space that trees use, in the format of du(1).

mod keys;

use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Result;
use holdfast_client_fuse::questions::Purpose;
use holdfast_proto::volume::Usage;
use holdfast_volume::trees::{Counter, Detail};
use serde_json::json;

use self::keys::Keys;
use crate::common::admin::AdminArgs;
use crate::common::output::show_path;
use crate::common::trees::{PATHS, Walks};
use crate::stdio;

const DU_HELP: &str = "\
Sizes are those of du(1), in KiB: before compression and parity, and without snapshots and the trash.
A file with several names counts once. Symbolic links are not followed.
Directories have no apparent size, as in coreutils 9.2 and later.
On a mount, your own permissions apply; with an address, those of the credential.
With an address, a path also counts the S3 keys that begin with it, and their older versions.

The exit status is 1 if a directory cannot be read. The rest is still counted.

Examples:
  holdfast du -sh /mnt/data/*
  holdfast du --store -sh /mnt/data/*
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
    let mut counter = Counter::new(detail);
    let (walks, mut total) = (Walks::begin(purpose, args.admin.json), Usage::default());
    let mut lines = Lines { args: &args, on_terminal: std::io::stdout().is_terminal(), text: Vec::new() };
    let counting = walks.each(&args.admin, &args.paths, async |path, tree, place| {
        let keys = match place {
            Some(place) => Some(Box::pin(Keys::of(path, place, detail)).await?),
            None => None,
        };
        let outside = keys.as_ref().and_then(Keys::outside);
        let mut line = |path: &Path, is_directory, usage| match &keys {
            Some(keys) => {
                keys.line(path, is_directory, usage).into_iter().for_each(|(path, usage)| lines.add(&path, usage))
            }
            None => lines.add(path, usage),
        };
        match tree {
            Err(_) if outside.is_some() && place.is_some_and(|it| it.found.is_none()) => {
                line(path, false, Usage::default())
            }
            tree => total.include(counter.count(&*tree?, path, &walks, &mut line).await?),
        }
        total.include(outside.unwrap_or_default());
        walks.clear();
        if !args.admin.json {
            stdio::write(std::mem::take(&mut lines.text))?;
        }
        Ok(())
    });
    counting.await?;
    if args.total {
        lines.add(Path::new("total"), total);
    }
    stdio::write(if args.admin.json { [&b"["[..], &lines.text, b"]\n"].concat() } else { lines.text })?;
    Ok(walks.exit_code())
}

/// Whether one path may lead into another.
fn overlap(paths: &[PathBuf]) -> bool {
    let resolve = |path: &PathBuf| match path.file_name().filter(|_| path.is_symlink()) {
        Some(name) => path.with_file_name(".").canonicalize().map(|parent| parent.join(name)),
        None => path.canonicalize(),
    };
    let mut resolved: Vec<_> = paths.iter().map(|path| resolve(path).unwrap_or_else(|_| path.clone())).collect();
    resolved.sort();
    resolved.windows(2).any(|pair| pair[1].starts_with(&pair[0]))
}

/// Unwritten lines, or the elements of a JSON array.
struct Lines<'a> {
    args: &'a DuArgs,
    on_terminal: bool,
    text: Vec<u8>,
}

impl Lines<'_> {
    fn add(&mut self, path: &Path, usage: Usage) {
        let (args, raw) = (self.args, path.as_os_str().as_encoded_bytes());
        if args.admin.json {
            let mut row = json!({
                "path": path.to_string_lossy(), "inodes": usage.inodes_count,
                "allocated_bytes": usage.allocated_bytes, "apparent_bytes": usage.apparent_bytes,
            });
            if args.store {
                row["store_bytes"] = usage.store_bytes.into();
            }
            if path.to_str().is_none() {
                row["path_hex"] = hex::encode(raw).into();
            }
            let separator = if self.text.is_empty() { "" } else { "," };
            return self.text.extend_from_slice(format!("{separator}{row}").as_bytes());
        }
        let bytes = if args.bytes || args.apparent_size { usage.apparent_bytes } else { usage.allocated_bytes };
        let bytes = if args.store { usage.store_bytes } else { bytes };
        let number = if args.inodes { usage.inodes_count } else { bytes };
        let unit = if args.inodes || args.bytes {
            1
        } else if args.mebibytes {
            1 << 20
        } else {
            1024
        };
        let figure = if args.human_readable { abbreviated(number) } else { number.div_ceil(unit).to_string() };
        let escaped = self.on_terminal.then(|| show_path(path));
        self.text.extend_from_slice(figure.as_bytes());
        self.text.push(b'\t');
        self.text.extend_from_slice(escaped.as_ref().map_or(raw, String::as_bytes));
        self.text.push(if args.null { 0 } else { b'\n' });
    }
}

/// Rounds up, in the form that `sort -h` reads.
fn abbreviated(number: u64) -> String {
    let mut units = (1..).zip("KMGTPE".chars()).map(|(power, letter)| (1024_u64.pow(power), letter));
    let fitting = units.find(|(unit, _)| number >= 1024 && number.div_ceil(*unit) < 1024);
    let Some((unit, letter)) = fitting else { return number.to_string() };
    match (u128::from(number) * 10).div_ceil(unit.into()) {
        tenths @ ..100 => format!("{}.{}{letter}", tenths / 10, tenths % 10),
        _ => format!("{}{letter}", number.div_ceil(unit)),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn abbreviated_sizes_round_up() {
        let sizes = [0, 1023, 1024, 1025, 10_239, 10_241, (1 << 20) - 1, u64::MAX];
        assert_eq!(sizes.map(super::abbreviated), ["0", "1023", "1.0K", "1.1K", "10K", "11K", "1.0M", "16E"]);
    }
}
