//! Arguments of the commands that look after a cluster.

use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand};

use crate::output::parse_duration;

/// Volume manager to ask, and form of the answer.
#[derive(Args, Debug)]
pub(crate) struct AdminArgs {
    /// Volume managers, any of them [default: $HOLDFAST_VOLMGR, else 127.0.0.1:7400]
    #[arg(long, global = true, value_name = "HOST[:PORT],...")]
    pub(crate) volmgr: Option<String>,
    /// Print JSON
    #[arg(long, global = true)]
    pub(crate) json: bool,
}

const STATUS_HELP: &str = "\
The first line says how the cluster is. What is wrong follows, with what is being done about it, or what you
can do; then nodes and volumes.

CODE is K+M: data is spread over K+M disks, a block group, of which any M may fail. SURVIVES says how many may
fail from now on. A file is cut into chunks, and a chunk into shards, one for a disk: the last table counts chunks by the
shards that they lack.

Exit code:
  0  all is as it should be
  1  the volume manager does not answer
  3  something is being mended, or waits for you; no data is in danger
  4  data is in danger or out of reach, or none can be written

Examples:
  holdfast status --watch
  holdfast status --json | jq -r '.problems[].text'
  holdfast status >/tmp/status || mail -s 'the cluster' me </tmp/status";

#[derive(Args, Debug)]
#[command(after_help = STATUS_HELP)]
pub(crate) struct StatusArgs {
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
    /// Show it anew every 2 s, until interrupted
    #[arg(long)]
    pub(crate) watch: bool,
}

const INFO_EXAMPLES: &str = "\
Examples:
  holdfast info /mnt/demo/film.mkv
  holdfast info --json /mnt/demo/* | jq '.[] | {path, disks: [.chunks[].shards[].disk] | unique}'";

#[derive(Args, Debug)]
#[command(after_help = INFO_EXAMPLES)]
pub(crate) struct InfoArgs {
    /// Files on mounted volumes
    #[arg(required = true, value_name = "PATH")]
    pub(crate) paths: Vec<std::path::PathBuf>,
    /// Print JSON, a list with an item a path
    #[arg(long)]
    pub(crate) json: bool,
}

const CLUSTER_EXAMPLES: &str = "\
Examples:
  holdfast cluster set --grace 30m    before machines are updated that take long to start
  holdfast cluster set --grace 0      replace what is away at once
  holdfast cluster set --scrub-period 30d    verify less, on disks that are busy";

const LEVELS_HELP: &str = "\
Each build has a protocol level. Builds of different levels work together until a minimum is required.
A level can be required only when every node and every mounted client has reported it.

Examples:
  holdfast cluster levels
  holdfast cluster require-level 1                 after all nodes and mounts were upgraded
  holdfast cluster require-level 1 --nodes-only    while older mounts remain";

#[derive(Args, Debug)]
#[command(after_help = CLUSTER_EXAMPLES)]
pub(crate) struct ClusterArgs {
    #[command(subcommand)]
    pub(crate) command: ClusterCommand,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Change settings; what is not named stays
    #[command(after_help = CLUSTER_EXAMPLES, group(ArgGroup::new("settings").required(true).multiple(true)))]
    Set {
        /// Time for a silent datanode, or a disk that is away, to come back, as 30s, 5m, 2h or 0 [at first: 5m]
        #[arg(long, value_name = "TIME", value_parser = parse_duration, group = "settings")]
        grace: Option<std::time::Duration>,
        /// Time in which all that disks hold is read and verified once, as 30d; 0: never [at first: 7d]
        #[arg(long, value_name = "TIME", value_parser = parse_duration, group = "settings")]
        scrub_period: Option<std::time::Duration>,
        /// Whether data moves to disks that have less than their part [at first: on]
        #[arg(long, value_name = "on|off", value_parser = parse_switch, group = "settings")]
        balance: Option<bool>,
    },
    /// Show the lowest protocol level of each role, and name nodes and clients that run an older build
    #[command(after_help = LEVELS_HELP)]
    Levels,
    /// Refuse nodes and clients below a protocol level from now on; this cannot be undone
    #[command(after_help = LEVELS_HELP)]
    RequireLevel {
        /// The level, as 'holdfast cluster levels' shows it
        #[arg(value_parser = clap::value_parser!(u32).range(1..))]
        level: u32,
        /// Keep admitting older mounts and commands
        #[arg(long)]
        nodes_only: bool,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
}

fn parse_switch(text: &str) -> Result<bool, &'static str> {
    match text {
        "on" => Ok(true),
        "off" => Ok(false),
        _ => Err("it is 'on' or 'off'"),
    }
}

const FSCK_HELP: &str = "\
Compares the volume's table with itself, and looks for every shard of every chunk on its disk, while the volume is
used. With --verify-data the datanodes read and verify all of it. Nothing is changed: what is missing or damaged is
mended by the cluster itself. Of each chunk, sixteen files are named at most.

Exit code:
  0  all is there
  1  the check could not be made
  3  shards are missing or damaged, and all data can be read
  4  data cannot be read, or the table contradicts itself

Examples:
  holdfast fsck photos
  holdfast fsck photos --verify-data --json | jq '.findings[].files'";

#[derive(Args, Debug)]
#[command(after_help = FSCK_HELP)]
pub(crate) struct FsckArgs {
    /// Name of the volume
    pub(crate) volume: String,
    /// Read and verify all data where it is, instead of only looking for it
    #[arg(long)]
    pub(crate) verify_data: bool,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}

const SCRUB_EXAMPLES: &str = "\
Examples:
  holdfast scrub start --wait    after work on machines, or before old disks are trusted with more
  holdfast scrub status";

#[derive(Args, Debug)]
#[command(after_help = SCRUB_EXAMPLES)]
pub(crate) struct ScrubArgs {
    #[command(subcommand)]
    pub(crate) command: ScrubCommand,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ScrubCommand {
    /// Have every disk read and verify all that it holds now, as fast as clients allow
    Start(ScrubWait),
    /// Say how far each disk is
    Status(ScrubWait),
}

#[derive(Args, Debug)]
pub(crate) struct ScrubWait {
    /// Come back when all that is in reach is verified, with a bar on a terminal; fails if something was out of reach
    #[arg(long)]
    pub(crate) wait: bool,
}

const GROUP_EXAMPLES: &str = "\
A block group is K+M disks that keep the shards of chunks together.

Examples:
  holdfast blockgroup list photos
  holdfast blockgroup show photos 3";

#[derive(Args, Debug)]
#[command(after_help = GROUP_EXAMPLES)]
pub(crate) struct GroupArgs {
    #[command(subcommand)]
    pub(crate) command: GroupCommand,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}

#[derive(Debug, Subcommand)]
pub(crate) enum GroupCommand {
    /// List the block groups of a volume, with their disks
    List {
        /// Name of the volume
        volume: String,
    },
    /// Show one: which disk has each slot, had it, or is being filled for it
    Show {
        /// Name of the volume
        volume: String,
        /// Number of the block group
        #[arg(value_name = "GROUP")]
        group: u64,
    },
}

const NODE_EXAMPLES: &str = "\
Examples:
  holdfast node list
  holdfast node drain 7 --wait    datanode 7 is to be given back: what it has moves to others first
  holdfast node remove 7          datanode 7 burnt: what it had is rebuilt on others";

#[derive(Args, Debug)]
#[command(after_help = NODE_EXAMPLES)]
pub(crate) struct NodeArgs {
    #[command(subcommand)]
    pub(crate) command: NodeCommand,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}

#[derive(Debug, Subcommand)]
pub(crate) enum NodeCommand {
    /// List metanodes and datanodes, with their numbers
    List,
    /// Show one, with its disks
    Show {
        /// Its number
        #[arg(value_name = "NODE")]
        node: u64,
    },
    /// Empty a datanode that works: what it has moves to others, and nothing is missing meanwhile
    #[command(after_help = DRAIN_HELP)]
    Drain {
        /// Its number
        #[arg(value_name = "NODE")]
        node: u64,
        #[command(flatten)]
        drain: DrainArgs,
    },
    /// Say where a node stands: volumes keep shards in different zones, racks or hosts
    #[command(after_help = LABEL_HELP, group(ArgGroup::new("labels").required(true).multiple(true)))]
    Label {
        /// Its number
        #[arg(value_name = "NODE")]
        node: u64,
        /// Zone: nodes that share power, network or a building
        #[arg(long, group = "labels")]
        zone: Option<String>,
        /// Rack in the zone
        #[arg(long, group = "labels")]
        rack: Option<String>,
        /// Host in the rack [default: the host of the node's address]
        #[arg(long, group = "labels")]
        host: Option<String>,
    },
    /// Give up a node that will not come back: what a datanode had is rebuilt on others at once
    #[command(after_help = REMOVE_HELP)]
    Remove {
        /// Its number
        #[arg(value_name = "NODE")]
        node: u64,
    },
}

#[derive(Args, Debug)]
pub(crate) struct DrainArgs {
    /// Come back when it is empty, with a bar on a terminal
    #[arg(long)]
    pub(crate) wait: bool,
}

const LABEL_HELP: &str = "\
Labels are for volumes that are created later, and for disks that take the place of others. An empty label takes it away.

Examples:
  holdfast node label 7 --zone east --rack r12
  holdfast node label 7 --host ''";

const DRAIN_HELP: &str = "\
It serves until the last of its data has moved. Then 'holdfast status' shows it as drained, nothing depends on it, and it may be
switched off; 'holdfast node remove' takes a datanode off the list. Until then, and after it, 'holdfast task cancel' takes it back
into use.";

const DISK_EXAMPLES: &str = "\
Examples:
  holdfast disk list
  holdfast disk add --dir /srv/data --disk /disks/c           on the datanode's host: one more
  holdfast disk replace 12 --dir /srv/data --disk /disks/c    likewise: in place of disk 12, whether that works or not
  holdfast disk drain 12 --wait                               disk 12 is to be taken away";

#[derive(Args, Debug)]
pub(crate) struct NewDisk {
    /// The datanode's own directory, on this host
    #[arg(long, value_name = "DIR")]
    pub(crate) dir: PathBuf,
    /// A directory on the new disk; made if missing
    #[arg(long, value_name = "DIR")]
    pub(crate) disk: PathBuf,
}

const ADD_HELP: &str = "\
It is in use from the next start of the datanode on, with one more '--disk'. The others notice as little of that start as of any: what is
written meanwhile goes to other datanodes. It needs the volume manager, which gives the disk its number.";

const REPLACE_HELP: &str = "\
A disk that works is emptied while it serves; what one had that is out of service is rebuilt on others. Then the datanode is started with
the new disk, as this command says.";

#[derive(Args, Debug)]
#[command(after_help = DISK_EXAMPLES)]
pub(crate) struct DiskArgs {
    #[command(subcommand)]
    pub(crate) command: DiskCommand,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}

#[derive(Debug, Subcommand)]
pub(crate) enum DiskCommand {
    /// List the disks of all datanodes, with their numbers
    List,
    /// Show one: what it holds, and how fast it is
    Show {
        /// Its number
        #[arg(value_name = "DISK")]
        disk: u64,
    },
    /// Format a directory as one more disk of a datanode of this host
    #[command(after_help = ADD_HELP)]
    Add(NewDisk),
    /// Format a directory that takes the place of a disk, and empty that one or give it up
    #[command(after_help = REPLACE_HELP)]
    Replace {
        /// Number of the old disk
        #[arg(value_name = "NUMBER")]
        old: u64,
        #[command(flatten)]
        new: NewDisk,
    },
    /// Give up a disk that is out of service and will not come back: what it had is rebuilt on others at once
    Remove {
        /// Its number
        #[arg(value_name = "DISK")]
        disk: u64,
    },
    /// Empty a disk that works: what it has moves to others, and nothing is missing meanwhile
    #[command(after_help = DRAIN_HELP)]
    Drain {
        /// Its number
        #[arg(value_name = "DISK")]
        disk: u64,
        #[command(flatten)]
        drain: DrainArgs,
    },
}

const TASK_EXAMPLES: &str = "\
Examples:
  holdfast task list
  holdfast task show 3 --wait
  holdfast task show rebuild --wait
  holdfast task cancel 3          what has moved stays where it is, and the disks are in use again
  holdfast task cancel balance    until 'holdfast cluster set --balance on'";

/// Numbers that stand for the balance and the rebuild among tasks; those of drains begin at 1.
pub(crate) const BALANCE: u64 = 0;
pub(crate) const REBUILD: u64 = u64::MAX;

fn parse_task(text: &str) -> Result<u64, &'static str> {
    let number = text.parse().ok().filter(|number| ![BALANCE, REBUILD].contains(number));
    match text {
        "balance" => Ok(BALANCE),
        "rebuild" => Ok(REBUILD),
        _ => number.ok_or("it is a number from 1 on, 'balance' or 'rebuild'"),
    }
}

#[derive(Args, Debug)]
#[command(after_help = TASK_EXAMPLES)]
pub(crate) struct TaskArgs {
    #[command(subcommand)]
    pub(crate) command: TaskCommand,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}

#[derive(Debug, Subcommand)]
pub(crate) enum TaskCommand {
    /// List tasks: what they do, how far they are, how long they will take
    List,
    /// Show one
    Show {
        /// Its number, 'balance' or 'rebuild'
        #[arg(value_name = "TASK", value_parser = parse_task)]
        task: u64,
        /// Come back when it has ended, with a bar on a terminal
        #[arg(long)]
        wait: bool,
    },
    /// Set how much of a datanode's time healing, drains and balance take while clients are busy there
    #[command(after_help = RATE_HELP)]
    Rate {
        /// 1 to 100 [at first: 25]
        #[arg(value_name = "PERCENT")]
        percent: u32,
    },
    /// Take a drain back, whether it runs or is done: its disks are in use again. Or stop the balance
    Cancel {
        /// Its number, or 'balance'
        #[arg(value_name = "TASK", value_parser = parse_task)]
        task: u64,
    },
}

const RATE_HELP: &str = "\
Without clients they take all of it, and what the next loss would take never waits.

Examples:
  holdfast task rate 80    a weekend: let it be over soon
  holdfast task rate 25";

const REMOVE_HELP: &str = "\
Without this, what a silent datanode had is rebuilt after the grace period, and not at all while more than a third
of them are silent. One that runs is refused; one that is started again later is a datanode of the cluster as before.

A metanode can be given up when no volume needs it: 'holdfast metanode replace' has others take its metadata.";

pub(super) const PAUSE_HELP: &str = "\
Meanwhile 'holdfast status' says so, with exit code 3. Reads and writes go on as long as enough disks are there.

Examples:
  holdfast pause-healing
  holdfast resume-healing";
