//! The command line: its commands and their help. The man pages, the shell completions and docs/reference/commands.md are generated
//! from these definitions.

mod omitted;
mod overview;
#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use holdfast_client_fuse::source::FUSE_PREFIX;
use holdfast_host::config::UpArgs;

use crate::common::admin::{AdminArgs, Administer};
use crate::roles::datanode::DatanodeCommand;
use crate::roles::metanode::MetanodeCommand;
use crate::roles::serve::ServeArgs;
use crate::roles::volmgr::VolmgrCommand;
use crate::{data, deployment, gateways, integrity, local, maintenance, monitoring, security, volumes};

const EXAMPLES: &str = "\
Examples:
  holdfast up --mount /mnt/demo    # run a local cluster until Ctrl-C
  holdfast volume create photos --code 4+2 --quota 100G
  holdfast mount 127.0.0.1:7400/photos /mnt/photos
  holdfast status
  holdfast snapshot create /mnt/photos/2026
  holdfast fsck 10.0.0.1:/photos

Addresses:
  /PATH, ./PATH                     A path on a mount
  [HOST[:PORT],...]:/VOLUME[/PATH]  A path in a volume; without HOST, in the default cluster
  The help of each command shows its short form, such as VOLUME/PATH.

Environment:
  HOLDFAST_VOLMGR      Volume managers, as HOST[:PORT][,HOST...]; any subset is enough
                       [default: from /etc/holdfast/holdfast.toml, or 127.0.0.1:7400]
  HOLDFAST_CREDENTIAL  Credential file for a secure cluster
  HOLDFAST_INLINE      yes or no: mounts and gateways send small synced writes to the metanodes first
  HOLDFAST_ZONE        Availability zone that mounts and gateways prefer to read from
  HOLDFAST_LOG         Log level: error, warn, info, debug, trace, off or MODULE=LEVEL
                       [default: warnings and cluster events]
  HOLDFAST_LOG_DIR     Write daily log files to this directory instead of standard error
  HOLDFAST_THREADS     Threads for requests and encoding [default: half the cores, at least 2]

Run 'holdfast COMMAND --help' for the options of a command.";

/// A distributed POSIX file system with erasure-coded data and Raft-replicated metadata
#[derive(Debug, Parser)]
#[command(name = "holdfast", version = holdfast_common::build::name(), after_help = EXAMPLES, disable_help_subcommand = true)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
    /// Credential for a secure cluster, or 'none'; see 'holdfast credential --help'
    #[arg(long, global = true, value_name = "FILE", display_order = 900)]
    pub(crate) credential: Option<PathBuf>,
}

impl Cli {
    /// Parses the arguments of this process. Exits after a usage error, `--help` or `--version`.
    /// Fails if the command was left out of this build.
    pub(crate) fn from_process() -> anyhow::Result<Self> {
        let root = overview::grouped(omitted::with_stand_ins(Self::command()));
        let matches = root.get_matches_from(words_by_name(std::env::args_os().collect()));
        omitted::refusal(&matches).map_or(Ok(()), Err)?;
        Ok(Self::from_arg_matches(&matches).unwrap_or_else(|error| error.exit()))
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a complete cluster on this machine and mount a volume
    Up(UpArgs),
    /// Set up this host as a server or a client
    Setup(deployment::setup::SetupArgs),
    /// Format the directories of all roles in this host's configuration
    Format(deployment::host::args::HostFormatArgs),
    /// Run all roles and gateways in this host's configuration
    Serve(deployment::host::args::HostServeArgs),
    /// Delete a cluster created by 'holdfast up', with all its data
    Destroy(local::destroy::DestroyArgs),
    /// Mount a volume
    Mount(volumes::mount::MountArgs),
    /// Unmount a volume and wait until its pending writes are durable
    Umount(volumes::mount::UmountArgs),
    /// Switch a mount to another binary while it is in use
    UpgradeMount(volumes::mount::UpgradeMountArgs),
    /// Flush a mount's pending writes
    Sync(volumes::sync::SyncArgs),
    /// Load files into a mount's disk cache
    Warmup(volumes::warmup::WarmupArgs),
    /// List file locks
    Lock(Administer<volumes::locks::LockCommand>),
    /// Show the users, programs and directories that load the cluster most
    Top(monitoring::top::TopArgs),
    /// Show a mount's throughput and latency every second
    Stats(monitoring::stats::StatsArgs),
    /// Show the time that a mount spends in each operation
    Profile(monitoring::stats::ProfileArgs),
    /// Measure a mount and show which layer takes the time
    Bench(monitoring::bench::BenchArgs),
    /// Collect diagnostics
    #[command(subcommand)]
    Debug(monitoring::bundle::DebugCommand),
    /// Estimate the capacity, fault tolerance and durability of a layout
    Plan(deployment::plan::PlanArgs),
    /// Install the binary, mount helpers, man pages and shell completions
    Install(deployment::install::InstallArgs),
    /// Manage volumes; back up and restore their metadata
    Volume(Administer<volumes::volume::args::VolumeCommand>),
    /// Manage a volume's storage classes and tiering
    Class(Administer<data::class::ClassCommand>),
    /// Keep cold data and backups in an object store
    Store(Administer<data::store::StoreCommand>),
    /// Manage snapshots of volumes and directories
    Snapshot(Administer<data::snapshot::SnapshotCommand>),
    /// Make a writable copy of a file or directory that shares its data
    Clone(data::clone::CloneArgs),
    /// Back up volumes on a schedule or as archives; restore and verify them
    #[cfg(feature = "backup")]
    Backup(Administer<data::backup::BackupCommand>),
    /// Replicate volumes to another cluster; promote replicas
    #[cfg(feature = "replication")]
    Replication(Administer<data::replication::ReplicationCommand>),
    /// Store identical data of a volume only once
    Dedupe(Administer<data::dedupe::DedupeCommand>),
    /// Show the space that directory trees use
    Du(data::du::DuArgs),
    /// Search directory trees by name, owner, size, age or storage class
    Find(data::find::FindArgs),
    /// Remove files and directory trees in batches
    Rm(data::rm::RmArgs),
    /// List, restore or purge deleted files
    Trash(Administer<data::trash::TrashCommand>),
    /// Limit the space and inodes of directories, users and groups
    Quota(Administer<data::quota::QuotaCommand>),
    /// Set the storage class and compression of files and directories
    Storage(Administer<data::storage::PathStorageCommand>),
    /// Print the changes that all mounts and gateways make
    Watch(data::watch::WatchArgs),
    /// Serve volumes as S3 buckets; manage access keys
    #[cfg(feature = "s3")]
    S3(Administer<gateways::s3::S3Command>),
    /// Store, read or delete blobs
    Blob(gateways::blob::BlobArgs),
    /// Manage disk images
    #[cfg(feature = "nbd")]
    Image(Administer<gateways::image::ImageCommand>),
    /// Export disk images as network block devices
    #[command(subcommand)]
    #[cfg(feature = "nbd")]
    Nbd(gateways::nbd::NbdCommand),
    /// Run the CSI driver for Kubernetes
    #[cfg(feature = "kubernetes")]
    Csi(gateways::csi::CsiArgs),
    /// Run a server in a Kubernetes StatefulSet
    #[command(subcommand)]
    #[cfg(feature = "kubernetes")]
    Pod(deployment::pod::PodCommand),
    /// Secure a cluster, enroll hosts, or rotate the CA
    Security(Administer<security::args::SecurityCommand>),
    /// Create, renew, list or revoke credentials
    Credential(Administer<security::credential::CredentialCommand>),
    /// Manage roles, OIDC issuers, and the policies and groups of S3
    #[cfg(feature = "oidc")]
    Iam(Administer<security::iam::IamCommand>),
    /// Get a short-lived credential by single sign-on
    #[cfg(feature = "oidc")]
    Login(security::login::LoginArgs),
    /// Delete the files of a login
    #[cfg(feature = "oidc")]
    Logout(security::login::LogoutArgs),
    /// Generate, check or rotate the master key of encrypted volumes
    Key(Administer<security::key::MasterKeyCommand>),
    /// Show administrative changes and denied requests
    Audit(security::audit::AuditArgs),
    /// Send the changes of a volume, with their authors, to a file or webhook
    AuditTrail(security::audit_trail::AuditTrailArgs),
    /// Show cluster health
    Status(monitoring::status::StatusArgs),
    /// Test the network paths from this host to all nodes
    Ping(monitoring::ping::PingArgs),
    /// Run the web console; manage its users
    #[cfg(feature = "console")]
    Console(monitoring::console::ConsoleArgs),
    /// Show a file's layout: chunks, shards and disks
    Info(monitoring::info::InfoArgs),
    /// Check a volume for missing or damaged shards
    Fsck(integrity::fsck::FsckArgs),
    /// Start a scrub or show its progress
    Scrub(Administer<integrity::scrub::ScrubCommand>),
    /// List a volume's block groups
    #[command(name = "blockgroup")]
    BlockGroup(Administer<monitoring::blockgroup::GroupCommand>),
    /// Change cluster settings and protocol levels
    Cluster(Administer<maintenance::cluster::ClusterCommand>),
    /// List, label, drain or remove nodes
    Node(Administer<maintenance::nodes::NodeCommand>),
    /// List, check, drain or remove hosts
    Host(Administer<maintenance::hosts::HostCommand>),
    /// List or evict clients
    Client(Administer<volumes::clients::ClientCommand>),
    /// List, label, add, recover, replace, drain or remove disks
    Disk(Administer<maintenance::disks::DiskCommand>),
    /// Monitor, throttle or cancel background tasks
    Task(Administer<maintenance::tasks::TaskCommand>),
    /// Pause automatic rebuilds, for example during maintenance
    #[command(after_help = integrity::healing::PAUSE_HELP)]
    PauseHealing(AdminArgs),
    /// Resume automatic rebuilds
    ResumeHealing(AdminArgs),
    /// Format, run, add, replace or remove volume managers
    #[command(subcommand)]
    Volmgr(VolmgrCommand),
    /// Format, run, recover or replace metanodes
    #[command(subcommand)]
    Metanode(MetanodeCommand),
    /// Format or run a datanode
    #[command(subcommand)]
    Datanode(DatanodeCommand),
}

impl Command {
    /// The configuration file, if this command runs roles from one.
    pub(crate) fn served_config(&self) -> Option<&Path> {
        match self {
            Self::Serve(args) if !args.check_config => Some(&args.config),
            Self::Volmgr(VolmgrCommand::Serve { file, .. })
            | Self::Metanode(MetanodeCommand::Serve(ServeArgs { file, .. }))
            | Self::Datanode(DatanodeCommand::Serve { serve: ServeArgs { file, .. }, .. }) => {
                file.config.as_deref().filter(|_| !file.check_config)
            }
            _ => None,
        }
    }
}

/// Inserts the command that the binary's name stands for, as busybox does.
fn words_by_name(mut words: Vec<OsString>) -> Vec<OsString> {
    let called = words.first().map(PathBuf::from).unwrap_or_default();
    let role = match called.file_name().and_then(|name| name.to_str()) {
        Some(role @ ("volmgr" | "metanode" | "datanode")) => role,
        Some("mount.fuse.holdfast" | "mount.holdfast") => "mount",
        Some("umount.fuse.holdfast" | "umount.fuseblk.holdfast" | "umount.holdfast") => "umount",
        _ if is_from_mount_fuse(&words) => {
            // The program is named as in the source.
            let is_in_source = called.is_absolute() && called.ends_with("holdfast");
            let program = if is_in_source { called.with_file_name(FUSE_PREFIX) } else { FUSE_PREFIX.into() };
            words[1] = [program.as_os_str(), &words[1]].into_iter().collect();
            if let Some(options) = words[4].to_str() {
                words[4] = options_before_mount_fuse(options).into();
            }
            "mount"
        }
        _ => return words,
    };
    ["holdfast", role].into_iter().map(Into::into).chain(words.into_iter().skip(1)).collect()
}

/// mount.fuse appends `dev` and then `suid`, each unless the options have its opposite. Nobody has asked for those.
fn options_before_mount_fuse(options: &str) -> String {
    let mut list = Vec::from_iter(options.split(','));
    for (added, opposite) in [("suid", "nosuid"), ("dev", "nodev")] {
        if list.last() == Some(&added) && !list.contains(&opposite) {
            list.pop();
        }
    }
    list.join(",")
}

/// For `mount -t fuse holdfast#SOURCE DIR`, mount.fuse of libfuse 2 and 3 runs `holdfast SOURCE DIR -o OPTIONS`.
fn is_from_mount_fuse(words: &[OsString]) -> bool {
    let [_, source, _, flag, _] = words else { return false };
    let source = source.to_string_lossy();
    flag == "-o" && !source.starts_with('-') && !Command::has_subcommand(&source)
}
