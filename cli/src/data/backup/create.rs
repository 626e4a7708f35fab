//! `holdfast backup create`.

use std::fs::File;
use std::io::IsTerminal as _;
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use futures::TryStreamExt as _;
use holdfast_admin::Admin;
use holdfast_backup::{Backup, Destination, keep_as_base};
use holdfast_common::InodeId;
use holdfast_common::checksum::crc32c;
use holdfast_mirror::bucket::{own_keys, versions};
use holdfast_process::units::parse_bandwidth;
use holdfast_proto::control::ShowVolumeRequest;
use nix::fcntl::{FcntlArg, fcntl};
use serde_json::json;

use super::report::{paced, summary, warn_of_own_key, watch, with_totals};
use crate::common::admin::print;
use crate::common::location::PlaceArg;
use crate::common::output::parse_size;
use crate::common::place::{Place, Sessions};
use crate::common::version::{Named, SNAPSHOT, Version};
use crate::identity::MountIdentity;

const CREATE_HELP: &str = "\
If the archive goes to standard output, the result goes to standard error. In a pipeline, check
this command's exit status, for example with 'set -o pipefail'.

Examples:
  holdfast backup create demo monday > monday.tar
  holdfast backup create demo/project tuesday --since monday | rclone rcat remote:tuesday.tar
  holdfast backup create demo monday --output /backup/monday.tar --split 100G";

/// The largest pipe buffer that Linux grants to all users by default.
const PIPE_BYTES: i32 = 1 << 20;

#[derive(clap::Args, Debug)]
#[command(after_help = CREATE_HELP)]
pub(crate) struct CreateArgs {
    #[command(flatten)]
    at: PlaceArg,
    #[arg(help = SNAPSHOT)]
    snapshot: Option<String>,
    /// Write only the changes since this older snapshot
    #[arg(long, value_name = "SNAPSHOT")]
    since: Option<String>,
    /// Write to this file, or continue it after an interruption [default: standard output]
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Write parts of this size, named FILE.00000000 and so on
    #[arg(long, value_name = "SIZE", value_parser = parse_size, requires = "output")]
    split: Option<u64>,
    /// Most file data to transfer per second, such as 50M
    #[arg(long, value_name = "SIZE", value_parser = parse_bandwidth)]
    rate: Option<u64>,
    /// Tag of the hold that keeps a scheduled snapshot for the next incremental backup
    #[arg(long, value_name = "TAG", default_value = "backup")]
    hold: String,
    /// Neither add nor release such holds
    #[arg(long, conflicts_with = "hold")]
    no_hold: bool,
    /// Back up an encrypted volume, although the archive is not encrypted
    #[arg(long)]
    allow_unencrypted: bool,
    /// Back up the snapshot of a directory, although it lacks the older versions of its S3 objects
    #[arg(long)]
    allow_no_versions: bool,
}

pub(super) async fn run(sessions: &Sessions, args: CreateArgs, json: bool) -> Result<()> {
    let named = Named::of(&args.at.path, args.snapshot.as_deref())?;
    let output = args.output.filter(|path| !["-", "/dev/stdout"].map(Path::new).contains(&path.as_path()));
    let (is_piped, split) = (output.is_none(), args.split);
    // Opening a named pipe blocks.
    let destination = tokio::task::spawn_blocking(move || destination(output, split)).await??;
    let place = sessions.locate(&named.at).await?;
    let (fs, found) = (&place.fs, named.find(sessions, &place).await?);
    let (path, snapshot) = (Bytes::copy_from_slice(found.path_bytes()), found.snapshot);
    fs.stop_on_loss();
    let base = match &args.since {
        Some(name) => Some(Version::nearest(&place, name).await?.snapshot),
        None => None,
    };
    ensure!(
        args.allow_unencrypted || !fs.refresh_storage().await?.is_encrypted,
        "volume '{}' is encrypted, but archives are not; pipe this one to a program that encrypts, and add --allow-unencrypted",
        place.volume
    );
    let async_dirs = async_dirs(&place).await?;
    ensure!(
        args.allow_no_versions
            || snapshot.directory == InodeId::ROOT.0
            || versions(fs, InodeId::ROOT, place.name()).try_next().await?.is_none(),
        "snapshot '{}' lacks the older S3 versions of {place}; use a snapshot of the whole volume, or add --allow-no-versions",
        snapshot.name
    );
    // Each directory that is backed up from a common snapshot needs its own base.
    let hold = if path.is_empty() { args.hold } else { format!("{}-{:08x}", args.hold, crc32c(&path)) };
    for key in own_keys(fs, snapshot.root(), &path).await? {
        warn_of_own_key(&key);
    }
    let backup = Backup { fs, source: place.to_string(), snapshot: &snapshot, path, base: base.as_ref(), async_dirs };
    let done = paced(args.rate);
    watch(&done, json, backup.write(destination, done.clone()))
        .await
        .with_context(|| format!("cannot back up {place}"))?;
    if !args.no_hold
        && let Err(error) = keep_as_base(fs, &snapshot, base.as_ref(), &hold).await
    {
        eprintln!("holdfast: warning: cannot hold '{}' for the next incremental backup: {error}", snapshot.name);
    }
    let value =
        with_totals(json!({ "source": place.to_string(), "snapshot": snapshot.name, "since": args.since }), &done);
    let text = format!("backed up snapshot '{}' of {place}: {}", snapshot.name, summary(&done));
    if is_piped {
        eprintln!("{}", if json { value.to_string() } else { text });
        return Ok(());
    }
    print(json, value, text)
}

/// Asks in a way that a read-only credential of the volume allows.
async fn async_dirs(place: &Place) -> Result<bool> {
    let admin = Admin::connect(&place.volmgr, &MountIdentity::of_command(&place.volume).keyring()?).await?;
    let request = ShowVolumeRequest { volume: place.fs.identity().1.0, ..ShowVolumeRequest::default() };
    Ok(admin.show_volume(request).await?.async_dirs)
}

fn destination(output: Option<PathBuf>, split: Option<u64>) -> Result<Destination> {
    let file = match output {
        Some(path) if path.metadata().is_ok_and(|it| !it.is_file()) => {
            File::options().write(true).open(&path).with_context(|| format!("cannot open {}", path.display()))?
        }
        Some(path) => return Ok(Destination::Files(path, split)),
        None => std::io::stdout().as_fd().try_clone_to_owned().context("standard output is closed")?.into(),
    };
    ensure!(split.is_none(), "--split needs the name of a regular file after --output");
    ensure!(!file.is_terminal(), "the archive would go to a terminal; redirect it, or use --output");
    // It fails for anything but a pipe.
    let _ = fcntl(&file, FcntlArg::F_SETPIPE_SZ(PIPE_BYTES));
    Ok(Destination::Stream(file))
}
