//! The command line: what can be said, and the help that teaches it.

mod care;
mod host;
mod system;
mod volmgr;
mod volume;

pub(crate) use care::{
    AdminArgs, BALANCE, ClusterArgs, ClusterCommand, DiskArgs, DiskCommand, DrainArgs, FsckArgs, GroupArgs,
    GroupCommand, InfoArgs, NewDisk, NodeArgs, NodeCommand, REBUILD, ScrubArgs, ScrubCommand, ScrubWait, StatusArgs,
    TaskArgs, TaskCommand,
};
pub(crate) use host::{ConfigFile, FormatFile, HostArgs, HostCommand, HostFormatArgs, HostServeArgs};
pub(crate) use system::{
    BundleArgs, ClientArgs, ClientCommand, DebugCommand, InstallArgs, LockArgs, LockCommand, ProfileArgs, RequestsArgs,
    StatsArgs, SyncArgs, UmountArgs,
};
pub(crate) use volmgr::{VolmgrChange, VolmgrCommand};
pub(crate) use volume::{FailureDomain, VolumeArgs, VolumeCommand};

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use clap::{Args, Parser, Subcommand};
use holdfast_erasure::CodeMode;

use crate::config::{self, parse_listen};
use crate::output::parse_quota;

/// Address at which commands look for a volume manager unless told.
pub(crate) const VOLMGR_DEFAULT: &str = "127.0.0.1:7400";

const EXAMPLES: &str = "\
Examples:
  holdfast up --mount /mnt/demo            a complete cluster on this machine, mounted; Ctrl-C stops it
  holdfast volume create photos --code 4+2 --quota 100G
  holdfast mount 127.0.0.1:7400/photos /mnt/photos
  umount /mnt/photos
  holdfast volume list
  holdfast status                          is the cluster healthy, and if not, what is wrong?
  holdfast destroy --dir ./holdfast-data   removes the cluster and its data

Environment:
  HOLDFAST_VOLMGR   volume managers to talk to, as HOST[:PORT][,HOST...] (default 127.0.0.1:7400)
  HOLDFAST_LOG      what is logged to stderr, as error, warn, info, debug or module=level
                    (default: warnings and cluster events)
  HOLDFAST_LOG_DIR  directory for log files, one a day, instead of stderr
  HOLDFAST_KEEP_AWAKE   'yes' keeps the idle cores of a virtual machine from halting while holdfast is busy: small
                    requests take less time, the host sees busy cores (default: 'yes' for up, 'no' for single
                    roles and mounts)";

/// A distributed file system: erasure-coded data, Raft-replicated metadata, one binary.
#[derive(Debug, Parser)]
#[command(name = "holdfast", version, after_help = EXAMPLES, disable_help_subcommand = true)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a complete cluster on this machine, and mount a volume of it
    Up(UpArgs),
    /// Make the directories of all roles of this host, as its configuration names them
    Format(HostFormatArgs),
    /// Serve with all roles of this host, as its configuration names them
    Serve(HostServeArgs),
    /// Remove a cluster made by `up`, with all its data
    Destroy(DestroyArgs),
    /// Mount a volume
    Mount(MountArgs),
    /// Unmount a volume; comes back when what was written last is durable
    Umount(UmountArgs),
    /// Make all durable that was written to a mount, which sync(1) cannot
    Sync(SyncArgs),
    /// Show the file locks of a volume
    Lock(LockArgs),
    /// Show what a mount does, a line a second
    Stats(StatsArgs),
    /// Show where the time of a mount goes, by operation
    Profile(ProfileArgs),
    /// Gather what somebody who is to help needs to know
    #[command(subcommand)]
    Debug(DebugCommand),
    /// Put this program where the system finds it, with its manual, completions and the helpers of mount
    Install(InstallArgs),
    /// Create, list, change and delete volumes; back up and restore their metadata
    Volume(VolumeArgs),
    /// Say whether the cluster is healthy, or what is wrong and what is being done about it
    Status(StatusArgs),
    /// Say where the bytes of a mounted file lie: chunks, shards, disks
    Info(InfoArgs),
    /// Look for every shard of a volume, and say which files lack some
    Fsck(FsckArgs),
    /// Have all data verified now, and say how far that is
    Scrub(ScrubArgs),
    /// Show the block groups of a volume, and the disks in their slots
    #[command(name = "blockgroup")]
    BlockGroup(GroupArgs),
    /// Change settings that hold for the whole cluster
    Cluster(ClusterArgs),
    /// List nodes, empty datanodes before they go, give up those that will not come back
    Node(NodeArgs),
    /// List hosts, and empty one of all its roles before it goes
    Host(HostArgs),
    /// List the clients that have a volume mounted, or put one out
    Client(ClientArgs),
    /// List disks, and empty them before they go
    Disk(DiskArgs),
    /// Show how far drains, the rebuild and the balance are, or take drains back
    Task(TaskArgs),
    /// Rebuild nothing until healing is resumed: before work on nodes or the network that takes long
    #[command(after_help = care::PAUSE_HELP)]
    PauseHealing(AdminArgs),
    /// Rebuild what was lost again after a pause
    ResumeHealing(AdminArgs),
    /// The volume manager: format its directory, serve, administer volumes
    #[command(subcommand)]
    Volmgr(VolmgrCommand),
    /// A metanode: format its directory, serve, bring one back that lost its log
    #[command(subcommand)]
    Metanode(MetanodeCommand),
    /// A datanode: format its directory and disks, serve
    #[command(subcommand)]
    Datanode(DatanodeCommand),
}

impl Command {
    /// The host's configuration, if this command serves by one.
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

const UP_EXAMPLES: &str = "\
Examples:
  holdfast up --mount /mnt/demo
      1 volume manager, 3 metanodes, 6 datanodes in one process, data in ./holdfast-data, volume 'demo'
      with code 4+2. Run again, it finds everything as it was.
  holdfast up --dir /srv/hf --mount /mnt/a --volume a --code 2+1 --datanodes 3
  holdfast up --no-mount --separate-processes
      only the cluster, every role in a process of its own; one that dies is started again.
  holdfast up --no-mount --listen 10.0.0.1:7400 --remote-clients
      a cluster that other hosts can mount as 10.0.0.1/demo.

Ctrl-C flushes, unmounts and stops. A second Ctrl-C does not wait.";

#[derive(Args, Clone, Debug)]
#[command(after_help = UP_EXAMPLES)]
pub(crate) struct UpArgs {
    /// Where the cluster's data is; made if missing
    #[arg(long, value_name = "DIR", default_value = "./holdfast-data")]
    pub(crate) dir: PathBuf,
    /// Where to mount the volume; made if missing
    #[arg(long, value_name = "DIR", required_unless_present = "no_mount", conflicts_with = "no_mount")]
    pub(crate) mount: Option<PathBuf>,
    /// Run the cluster, create the volume, mount nothing
    #[arg(long)]
    pub(crate) no_mount: bool,
    /// Where the volume manager listens; port 0 takes a free one
    #[arg(long, value_name = "ADDRESS", default_value = VOLMGR_DEFAULT, value_parser = parse_listen)]
    pub(crate) listen: SocketAddr,
    /// Let other hosts mount: all roles listen on the IP address of --listen, not on 127.0.0.1 (unauthenticated)
    #[arg(long)]
    pub(crate) remote_clients: bool,
    /// The volume to mount; created unless it is there
    #[arg(long, value_name = "NAME", default_value = "demo")]
    pub(crate) volume: String,
    /// Data and parity shards of the volume, if it is created
    #[arg(long, value_name = "K+M", default_value = "4+2")]
    pub(crate) code: CodeMode,
    /// Quota of the volume, if it is created
    #[arg(long, value_name = "SIZE", value_parser = parse_quota)]
    pub(crate) quota: Option<u64>,
    /// Volume managers to run: 1, 3 or 5 [default: 1, or as many as there were]
    #[arg(long, value_name = "COUNT", value_parser = volmgr::parse_count)]
    pub(crate) volmgrs: Option<u32>,
    /// Metanodes to run [default: 3, or as many as there were]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=64))]
    pub(crate) metanodes: Option<u32>,
    /// Datanodes to run [default: 6, or as many as there were]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=64))]
    pub(crate) datanodes: Option<u32>,
    /// Let Prometheus read http://ADDRESS/metrics
    #[arg(long, value_name = "ADDRESS", value_parser = parse_listen)]
    pub(crate) metrics: Option<SocketAddr>,
    /// Run every role as a process of its own; one that dies is started again
    #[arg(long)]
    pub(crate) separate_processes: bool,
    /// Print one line of JSON when ready, and one for each event after it
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Args, Debug)]
pub(crate) struct DestroyArgs {
    /// The cluster's directory, as given to `up`
    #[arg(long, value_name = "DIR")]
    pub(crate) dir: PathBuf,
    /// Do not ask
    #[arg(long)]
    pub(crate) yes: bool,
}

const MOUNT_EXAMPLES: &str = "\
Examples:
  holdfast mount 127.0.0.1:7400/demo /mnt/demo
  holdfast mount 127.0.0.1:7400/demo /mnt/demo -o ro,memory=256M
  umount /mnt/demo

After 'holdfast install' it serves mount(8) and fstab, as the type holdfast or fuse.holdfast:
  127.0.0.1:/demo  /mnt/demo  holdfast  _netdev,nofail  0 0

In the background it logs to syslog as holdfast-mount, or without one to /var/log/holdfast-mount.

Options: ro, rw, memory=SIZE (budget of this mount's caches and unwritten data, default 512M), metrics=ADDRESS (let Prometheus read
http://ADDRESS/metrics), remount (with ro or rw), noatime, relatime, strictatime, transport=auto|dev|uring (the way
of the kernel's requests: /dev/fuse, the default, or io_uring), noinline (small synced writes go to the datanodes at once, and not
to the metanodes first; slower), retry=TIME (wait this long for a cluster that is not up yet).
Options that mount(8) itself handles (defaults, nofail, _netdev, user, x-...) are accepted.
Other users than root mount by fusermount3; only they see the mount, unless allow_other is given.";

#[derive(Args, Debug)]
#[command(after_help = MOUNT_EXAMPLES)]
pub(crate) struct MountArgs {
    /// Volume managers, any of them, the volume, and a directory of it if not all is to be seen
    #[arg(value_name = "HOST[:PORT][,HOST...]/VOLUME[/SUBDIR]")]
    pub(crate) source: String,
    /// The mount point, an empty directory
    #[arg(value_name = "DIR")]
    pub(crate) target: PathBuf,
    /// Options, separated by commas
    #[arg(short = 'o', value_name = "OPTIONS", value_delimiter = ',')]
    pub(crate) options: Vec<String>,
    /// Stay in the foreground until unmounted
    #[arg(long)]
    pub(crate) foreground: bool,
    /// Print one line of JSON when mounted
    #[arg(long)]
    pub(crate) json: bool,
    /// As mount(8) passes it on; without effect
    #[arg(short = 't', hide = true)]
    pub(crate) fs_type: Option<String>,
    /// As mount(8) passes it on: unknown options are ignored
    #[arg(short = 's', hide = true)]
    pub(crate) sloppy: bool,
    /// As mount(8) passes it on; without effect
    #[arg(short = 'n', hide = true)]
    pub(crate) no_mtab: bool,
    /// Check the command line, and mount nothing
    #[arg(short = 'f')]
    pub(crate) fake: bool,
    /// Say what was mounted
    #[arg(short = 'v')]
    pub(crate) verbose: bool,
}

#[derive(Args, Debug)]
pub(crate) struct ServeArgs {
    #[command(flatten)]
    pub(crate) file: ConfigFile,
    /// The formatted directory
    #[arg(long, value_name = "DIR", required_unless_present = "config")]
    pub(crate) dir: Option<PathBuf>,
    /// Where to listen, reachable by the other nodes; port 0 takes a free one
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:0", value_parser = parse_listen)]
    pub(crate) listen: SocketAddr,
    /// Volume managers, any of them [default: $HOLDFAST_VOLMGR, else 127.0.0.1:7400]
    #[arg(long, value_name = "HOST[:PORT],...")]
    pub(crate) volmgr: Option<String>,
    /// Print one line of JSON when ready
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum MetanodeCommand {
    /// Make a directory the home of a new metanode
    Format {
        #[command(flatten)]
        file: FormatFile,
        /// The directory; made if missing
        #[arg(long, value_name = "DIR", required_unless_present = "config")]
        dir: Option<PathBuf>,
    },
    /// Serve until told to stop
    Serve(ServeArgs),
    /// Give a metanode a new log for one that is gone
    Recover(RecoverArgs),
    /// Have other metanodes take the metadata that one has which is lost, or is to go
    Replace(ReplaceArgs),
    /// List metanodes, with the volumes whose metadata they have
    List(AdminArgs),
    /// Have another metanode take the metadata of one volume
    Move {
        /// Name of the volume
        volume: String,
        /// Number of the metanode that has it
        #[arg(long, value_name = "NODE")]
        from: u64,
        /// Number of the one that takes it [default: the one with the fewest volumes]
        #[arg(long, value_name = "NODE")]
        to: Option<u64>,
        #[command(flatten)]
        admin: AdminArgs,
    },
}

const REPLACE_HELP: &str = "\
Each volume has its metadata on three metanodes, and is used meanwhile. More than half of them must be alive.
'holdfast volume show NAME' says which ones they are: the old one is among them until nobody needs it any more.

Examples:
  holdfast metanode replace 4
      the metanodes with the fewest volumes take it
  holdfast metanode replace 4 --by 12

It gets no more of them, until 'holdfast host drain HOST --cancel' takes that back.";

#[derive(Args, Debug)]
#[command(after_help = REPLACE_HELP)]
pub(crate) struct ReplaceArgs {
    /// Number of the one that is to have none, as 'holdfast node list' shows it
    #[arg(value_name = "NODE")]
    pub(crate) node: u64,
    /// Number of the one that takes it [default: those with the fewest volumes]
    #[arg(long, value_name = "NODE")]
    pub(crate) by: Option<u64>,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}

const RECOVER_HELP: &str = "\
A metanode whose log is missing, another's or damaged has forgotten what it voted, and must not serve with it.
It gets a new log by itself when it is started, as soon as all its volumes go on without the old one, and the
other metanodes send it their metadata. This command does the same by hand.

If a volume has lost more than half of its metanodes, that never happens: put the log back if it was only
moved, or give it up with --force and see 'holdfast volume recover --help'.
What is left of the old log is kept in the directory, as consensus-lost-1.

Example:
  holdfast metanode recover --dir /var/lib/holdfast/metanode --force";

#[derive(Args, Debug)]
#[command(after_help = RECOVER_HELP)]
pub(crate) struct RecoverArgs {
    /// The metanode's directory
    #[arg(long, value_name = "DIR")]
    pub(crate) dir: PathBuf,
    /// Volume managers, any of them [default: $HOLDFAST_VOLMGR, else 127.0.0.1:7400]
    #[arg(long, value_name = "HOST[:PORT],...")]
    pub(crate) volmgr: Option<String>,
    /// Give the old log up although a volume does not go on without it
    #[arg(long)]
    pub(crate) force: bool,
    /// Print one line of JSON when it is back
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum DatanodeCommand {
    /// Make a directory the home of a new datanode, and directories its disks
    Format {
        #[command(flatten)]
        file: FormatFile,
        /// The node's directory; made if missing
        #[arg(long, value_name = "DIR", required_unless_present = "config")]
        dir: Option<PathBuf>,
        /// A directory on each disk; made if missing
        #[arg(long = "disk", value_name = "DIR", required_unless_present = "config", conflicts_with = "config")]
        disks: Vec<PathBuf>,
    },
    /// Serve until told to stop
    Serve {
        #[command(flatten)]
        serve: ServeArgs,
        /// The formatted disks
        #[arg(long = "disk", value_name = "DIR", required_unless_present = "config", conflicts_with = "config")]
        disks: Vec<PathBuf>,
    },
}

/// The volume managers to talk to: as told, else from the environment, else those of this host's configuration, else the default.
pub(crate) fn volmgr_address(told: Option<String>) -> String {
    told.or_else(config::volmgrs_of_environment)
        .or_else(config::volmgrs_of_host)
        .unwrap_or_else(|| VOLMGR_DEFAULT.to_owned())
}

/// The words of the command line with the role first that the binary's name stands for, busybox style.
pub(crate) fn words_by_name(words: Vec<std::ffi::OsString>) -> Vec<std::ffi::OsString> {
    let called = words.first().map(PathBuf::from).unwrap_or_default();
    let role = match called.file_name().and_then(|name| name.to_str()) {
        Some(role @ ("volmgr" | "metanode" | "datanode")) => role,
        Some("mount.fuse.holdfast" | "mount.holdfast") => "mount",
        Some("umount.fuse.holdfast" | "umount.holdfast") => "umount",
        _ => return words,
    };
    ["holdfast", role].into_iter().map(Into::into).chain(words.into_iter().skip(1)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    fn parse(line: &str) -> Cli {
        let words = line.split_whitespace().map(Into::into).collect();
        Cli::try_parse_from(words_by_name(words)).unwrap_or_else(|error| panic!("{line}: {error}"))
    }

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn the_names_of_roles_act_as_them() {
        assert!(matches!(parse("/usr/bin/volmgr volume list").command, Command::Volmgr(VolmgrCommand::Volume(_))));
        assert!(matches!(parse("datanode serve --dir d --disk x").command, Command::Datanode(_)));
        let mounted = parse("/sbin/mount.fuse.holdfast h:1/v /mnt -n -o rw,noauto -s");
        let Command::Mount(mount) = mounted.command else { panic!("no mount") };
        assert_eq!((mount.source.as_str(), &mount.options[..]), ("h:1/v", &["rw".to_owned(), "noauto".to_owned()][..]));
        assert!(matches!(parse("holdfast volume create v --code 8+4 --json").command, Command::Volume(_)));
    }

    #[test]
    fn a_metanode_is_recovered_by_its_directory() {
        assert!(Cli::try_parse_from(["holdfast", "metanode", "recover"]).is_err());
        let Command::Metanode(MetanodeCommand::Recover(args)) = parse("metanode recover --dir d --json").command else {
            panic!("no recovery")
        };
        assert!(args.json && args.volmgr.is_none());
    }

    #[test]
    fn up_wants_a_mount_point_or_to_be_told_that_there_is_none() {
        assert!(Cli::try_parse_from(["holdfast", "up"]).is_err());
        assert!(Cli::try_parse_from(["holdfast", "up", "--no-mount"]).is_ok());
        assert!(Cli::try_parse_from(["holdfast", "up", "--no-mount", "--mount", "/m"]).is_err());
    }
}
