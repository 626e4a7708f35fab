//! Arguments of the commands that put Holdfast into a system.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::care::AdminArgs;
use crate::output::parse_duration;

const INSTALL_HELP: &str = "\
Links make the program act by its name: volmgr, metanode and datanode as these roles, /sbin/mount.holdfast,
/sbin/mount.fuse.holdfast and /sbin/umount.fuse.holdfast for mount(8), umount(8) and fstab. A systemd generator
orders fstab mounts after holdfast.service, and lets them wait for the cluster at boot.

Examples:
  holdfast install
  holdfast install --prefix /usr --root ./package     for a package that is made of ./package";

#[derive(Args, Debug)]
#[command(after_help = INSTALL_HELP)]
pub(crate) struct InstallArgs {
    /// Directory for bin and share
    #[arg(long, value_name = "DIR", default_value = "/usr/local")]
    pub(crate) prefix: PathBuf,
    /// Directory to take for the root of the system
    #[arg(long, value_name = "DIR", default_value = "/")]
    pub(crate) root: PathBuf,
    /// Install nothing; write drop-ins for the mounts in fstab to DIR, as the systemd generator does
    #[arg(long, value_name = "DIR", conflicts_with_all = ["prefix", "root"])]
    pub(crate) systemd_drop_ins: Option<PathBuf>,
}

#[derive(Args, Debug)]
pub(crate) struct UmountArgs {
    /// The mount point
    #[arg(value_name = "DIR")]
    pub(crate) target: PathBuf,
    /// Out of the tree at once; it ends when nobody uses it any more
    #[arg(short, long)]
    pub(crate) lazy: bool,
    /// End it although requests wait in it; they fail
    #[arg(short, long)]
    pub(crate) force: bool,
    /// As umount(8) passes it on; without effect
    #[arg(short = 't', hide = true)]
    pub(crate) fs_type: Option<String>,
    /// As umount(8) passes it on; without effect
    #[arg(short = 'n', hide = true)]
    pub(crate) no_mtab: bool,
    /// As umount(8) passes it on; without effect
    #[arg(short = 'r', hide = true)]
    pub(crate) read_only: bool,
    /// As umount(8) passes it on; without effect
    #[arg(short = 'v', hide = true)]
    pub(crate) verbose: bool,
}

const CLIENT_EXAMPLES: &str = "\
Examples:
  holdfast client list photos
  holdfast client evict photos 17    its host is gone, or it is to write no more";

#[derive(Args, Debug)]
#[command(after_help = CLIENT_EXAMPLES)]
pub(crate) struct ClientArgs {
    #[command(subcommand)]
    pub(crate) command: ClientCommand,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ClientCommand {
    /// List the clients that have a volume mounted
    List {
        /// Name of the volume
        volume: String,
    },
    /// Put one out at once: what it had not written yet is lost. One that lives mounts anew by itself
    Evict {
        /// Name of the volume
        volume: String,
        /// Its number, as 'holdfast client list' shows it
        client: u64,
    },
}

#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  holdfast lock list photos\n  find /mnt/photos -inum 4711    the path of a file in that list"
)]
pub(crate) struct LockArgs {
    #[command(subcommand)]
    pub(crate) command: LockCommand,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}

#[derive(Debug, Subcommand)]
pub(crate) enum LockCommand {
    /// List the locks of flock(2) and fcntl(2) that all mounts hold
    List {
        /// Name of the volume
        volume: String,
    },
}

#[derive(Args, Debug)]
#[command(after_help = "Examples:\n  cp -r photos /mnt/photos && holdfast sync /mnt/photos")]
pub(crate) struct SyncArgs {
    /// Any directory of the mount
    #[arg(value_name = "DIR")]
    pub(crate) path: PathBuf,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum DebugCommand {
    /// Write how the cluster and this host are into one file, without data and secrets
    Bundle(BundleArgs),
    /// List the system calls that wait for a mount, the oldest first
    Requests(RequestsArgs),
}

#[derive(Args, Debug)]
pub(crate) struct RequestsArgs {
    /// The mount point; it answers while the cluster does not
    #[arg(value_name = "DIR")]
    pub(crate) path: PathBuf,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Args, Debug)]
pub(crate) struct BundleArgs {
    /// The file
    #[arg(value_name = "FILE.tar.gz", default_value = "holdfast-bundle.tar.gz")]
    pub(crate) output: PathBuf,
    /// Volume managers, any of them [default: as other commands]
    #[arg(long, value_name = "HOST[:PORT],...")]
    pub(crate) volmgr: Option<String>,
}

#[derive(Args, Debug)]
pub(crate) struct StatsArgs {
    /// The mount, or anything in it
    #[arg(value_name = "DIR")]
    pub(crate) path: PathBuf,
    /// End after so many lines [default: when interrupted]
    #[arg(long, value_name = "COUNT")]
    pub(crate) lines: Option<u64>,
    /// Print a line of JSON each
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Args, Debug)]
pub(crate) struct ProfileArgs {
    /// The mount, or anything in it
    #[arg(value_name = "DIR")]
    pub(crate) path: PathBuf,
    /// Sampling time: seconds, or a duration such as 2min
    #[arg(long, value_name = "SECONDS", default_value = "5", value_parser = parse_seconds)]
    pub(crate) seconds: u64,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

fn parse_seconds(text: &str) -> Result<u64, &'static str> {
    let seconds = text.parse().ok().or_else(|| Some(parse_duration(text).ok()?.as_secs()));
    seconds.filter(|seconds| (1..=3600).contains(seconds)).ok_or("expected a time from 1s to 1h")
}
