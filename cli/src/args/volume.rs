//! Arguments of the commands for volumes.

use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand};
use holdfast_erasure::CodeMode;

use crate::output::parse_quota;

const EXPORT_HELP: &str = "\
The file has all names, attributes and data locations as of one moment; it has no data. The volume stays in use.
It is for the loss of all metanodes of the volume: see 'holdfast volume import-metadata --help'.

Repacking moves the data of unchanged files. The export's hold keeps the old copies until it expires, so that these
files can still be restored. Data that is deleted or overwritten is not kept.

Examples:
  holdfast volume export-metadata photos photos.metadata
  holdfast volume export-metadata photos photos.metadata --hold 2d
  holdfast volume holds photos                         the holds, and the disk space that they take";

const IMPORT_HELP: &str = "\
Everything that was written since the export is deleted. Files whose data was deleted or overwritten since, or was
repacked after the export's hold ended, cannot be restored. The command counts them before it changes anything, and
'holdfast fsck' names them afterwards. Mounts have to be made anew. An import that was interrupted is run again.

Examples:
  holdfast volume import-metadata photos photos.metadata --dry-run
  holdfast volume import-metadata photos photos.metadata";

const RELEASE_HELP: &str = "\
The export can then no longer restore files that have been repacked.

Examples:
  holdfast volume release-hold photos 3f9c01d27be4a856
  holdfast volume release-hold photos --all";

const RECOVER_HELP: &str = "\
For a volume that has lost more than half of its metanodes for good. If they can be started again, do that instead.
The command says how old the state of the one that is left is, keeps a copy of it in a file, and imports that.
As many metanodes must run as the volume had: start new ones first. Mounts have to be made anew.

Example:
  holdfast volume recover photos --from 4";

const VOLUME_EXAMPLES: &str = "\
Examples:
  holdfast volume create photos                        code 4+2, no quota
  holdfast volume create scratch --code 2+1 --quota 500G
  holdfast volume create copies --code 1+2             three copies
  holdfast volume create safe --failure-domain rack    stands the loss of two racks; see 'holdfast node label'
  holdfast volume list --json
  holdfast volume set photos --quota 2T
  holdfast volume delete scratch --volmgr 10.0.0.1:7400";

#[derive(Args, Debug)]
#[command(after_help = VOLUME_EXAMPLES)]
pub(crate) struct VolumeArgs {
    #[command(subcommand)]
    pub(crate) command: VolumeCommand,
    /// Volume managers, any of them [default: $HOLDFAST_VOLMGR, else 127.0.0.1:7400]
    #[arg(long, global = true, value_name = "HOST[:PORT],...")]
    pub(crate) volmgr: Option<String>,
    /// Print JSON
    #[arg(long, global = true)]
    pub(crate) json: bool,
}

#[derive(Args, Debug)]
pub(crate) struct ImportArgs {
    /// Its name
    pub(crate) name: String,
    /// The file that 'export-metadata' wrote
    pub(crate) file: PathBuf,
    /// Do not ask
    #[arg(long)]
    pub(crate) yes: bool,
    /// Although somebody has it mounted
    #[arg(long)]
    pub(crate) force: bool,
    /// Only count the files that cannot be restored; change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Import even if that destroys unchanged files that are readable now
    #[arg(long)]
    pub(crate) discard_unchanged_files: bool,
}

/// Kind of a failure domain: what fails as a whole.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(crate) enum FailureDomain {
    Disk,
    Host,
    Rack,
    Zone,
}

#[derive(Debug, Subcommand)]
pub(crate) enum VolumeCommand {
    /// Create a volume; returns when it can be mounted
    Create {
        /// Its name: small letters, digits, '.', '_' and '-'
        name: String,
        /// Data and parity shards: any M disks may fail; needs K+M disks
        #[arg(long, value_name = "K+M", default_value = "4+2")]
        code: CodeMode,
        /// Most data it may hold, as 500M, 10G, 2T
        #[arg(long, value_name = "SIZE", value_parser = parse_quota)]
        quota: Option<u64>,
        /// Failure domain: each shard of a chunk is in another one [default: the widest of which there are enough]
        #[arg(long, value_name = "KIND")]
        failure_domain: Option<FailureDomain>,
    },
    /// List all volumes
    List,
    /// Show one volume
    Show {
        /// Its name
        name: String,
    },
    /// Rename a volume, or change what holds for it; what is not named stays
    #[command(group(ArgGroup::new("settings").required(true).multiple(true)))]
    Set {
        /// Its name
        name: String,
        /// Another name; mounts of it stay as they are
        #[arg(long, value_name = "NAME", group = "settings")]
        rename: Option<String>,
        /// Most data it may hold, as 500M, 10G, 2T; 0 or none: as much as fits
        #[arg(long, value_name = "SIZE", value_parser = parse_quota, group = "settings")]
        quota: Option<u64>,
        /// Failure domain, for shards that are placed from now on
        #[arg(long, value_name = "KIND", group = "settings")]
        failure_domain: Option<FailureDomain>,
    },
    /// Write a volume's metadata to a file
    #[command(after_help = EXPORT_HELP)]
    ExportMetadata {
        /// Its name
        name: String,
        /// The file; one that is there is replaced when the new one is whole
        file: PathBuf,
        /// How long unchanged files stay restorable, as 12h, 30d; 0: no hold [default: 7d]
        #[arg(long, value_name = "DURATION", value_parser = crate::output::parse_duration)]
        hold: Option<std::time::Duration>,
    },
    /// List a volume's export holds and the disk space that they take
    Holds {
        /// Its name
        name: String,
    },
    /// End an export's hold early, to free its disk space
    #[command(after_help = RELEASE_HELP)]
    ReleaseHold {
        /// The volume's name
        name: String,
        /// The hold, as 'holdfast volume holds' lists it
        #[arg(required_unless_present = "all")]
        hold: Option<String>,
        /// All holds of the volume
        #[arg(long, conflicts_with = "hold")]
        all: bool,
    },
    /// Take a volume back to the metadata that was exported of it
    #[command(after_help = IMPORT_HELP)]
    ImportMetadata(ImportArgs),
    /// Go on with the metadata of one metanode, when the others are lost for good
    #[command(after_help = RECOVER_HELP)]
    Recover {
        /// Its name
        name: String,
        /// Number of the metanode that is left, as 'holdfast volume show' has it
        #[arg(long, value_name = "NODE")]
        from: u64,
        /// File for the copy of its metadata [default: NAME.recovered in this directory]
        #[arg(long, value_name = "FILE")]
        keep: Option<PathBuf>,
        /// Do not ask
        #[arg(long)]
        yes: bool,
    },
    /// Delete a volume and everything in it
    Delete {
        /// Its name
        name: String,
        /// Do not ask
        #[arg(long)]
        yes: bool,
        /// Although somebody has it mounted
        #[arg(long)]
        force: bool,
    },
}
