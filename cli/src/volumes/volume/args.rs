//! Arguments of `holdfast volume`.

use std::path::PathBuf;

use clap::builder::TypedValueParser;
use clap::{ArgGroup, Args, Subcommand};
use holdfast_erasure::CodeMode;
use holdfast_proto::control::FailureDomain;
use holdfast_proto::settings;
use holdfast_proto::storage::Compression;
use holdfast_proto::volume::Mode;

use super::settings::SettingArgs;
use crate::common::layout::{LayoutArgs, counts, domains};
use crate::common::location::{Location, VOLUME, VOLUME_OR_ALL};
use crate::common::output::parse_quota;
use crate::common::values::{is_off, on_or_off, parse_period, variants};
use crate::volumes::rates::RateArgs;

const EXPORT_HELP: &str = "\
The export is a consistent snapshot of names, attributes and data locations. It does not back up file
data. The volume stays online. If all its metanodes are lost, restore it with 'import-metadata'.

Repacking moves the data of unchanged files. The export's hold retains the old copies until it
expires, so that these files stay restorable. Deleted or overwritten data is not retained.

Examples:
  holdfast volume export-metadata photos photos.metadata
  holdfast volume export-metadata photos photos.metadata --hold 2d";

const ADOPT_HELP: &str = "\
A volume that was created after the backup keeps its data, settings and key, and 'holdfast status'
reports it until it is adopted or discarded.

Examples:
  holdfast volume adopt 17
  holdfast volume adopt 18 --name photos-2
  holdfast volume discard 19";

const DELETE_HELP: &str = "\
A volume is not deleted while Object Lock retains a version in it. After a restore of the volume
managers, only its metanodes can tell. If they are permanently lost, name them with --lost-metanodes.";

const IMPORT_HELP: &str = "\
Everything written after the export is deleted. A file cannot be restored if its data has since been
deleted or overwritten, or was repacked after the export's hold ended. The command counts these files
before it changes anything, and 'holdfast fsck' lists them afterwards.

Clients must mount the volume again. If the import is interrupted, run it again.

Examples:
  holdfast volume import-metadata photos photos.metadata --dry-run
  holdfast volume import-metadata photos photos.metadata";

const RELEASE_HELP: &str = "\
The export can then no longer restore files that have been repacked.

Examples:
  holdfast volume release-hold photos 3f9c01d27be4a856
  holdfast volume release-hold photos --all";

const RECOVER_HELP: &str = "\
Use this only if the lost metanodes cannot be restarted. The command shows the age of the surviving
replica, saves it to a file, and imports that file. Start new metanodes first: the volume needs as
many as it had before. Clients must mount the volume again.

Examples:
  holdfast volume recover photos --from 4";

const VOLUME_EXAMPLES: &str = "\
Examples:
  holdfast volume create photos                        # a code that fits the hosts, no quota
  holdfast volume create scratch --code 2+1 --quota 500G
  holdfast volume create copies --code 1+2             # three copies
  holdfast volume create safe --failure-domain rack    # survives two racks; see 'holdfast node label'
  holdfast volume create builds --asyncdirs            # faster with many small files
  holdfast volume create logs --label hdd --compression zstd
  holdfast volume create wide --code 6+6 --zones 3 --replicas 5
  holdfast volume create home --trash 7d --change-feed on
  holdfast volume list --json
  holdfast volume set photos --quota 2T
  holdfast volume set photos --code 8+4                # while it stays mounted
  holdfast volume set /mnt/photos --trash 7d --trash-size 100G
  holdfast volume set logs --mode append-only
  holdfast volume set builds --asyncdirs off
  holdfast volume delete scratch --volmgr 10.0.0.1:7400";

#[derive(Args, Debug)]
pub(crate) struct CreateVolumeArgs {
    /// Volume name: lowercase letters, digits, '.', '_' and '-'; or HOST:/NAME
    pub(crate) name: String,
    /// Erasure code: needs K+M disks and tolerates the loss of any M [default: 4+2, or 3+2 or 2+1 if only that survives a host]
    #[arg(long, value_name = "K+M")]
    pub(crate) code: Option<CodeMode>,
    /// Maximum amount of data, such as 500M, 10G or 2T
    #[arg(long, value_name = "SIZE", value_parser = parse_quota)]
    pub(crate) quota: Option<u64>,
    /// Put each shard of a chunk in a different domain [default: the widest possible]
    #[arg(long, value_name = "KIND", value_parser = domains())]
    pub(crate) failure_domain: Option<FailureDomain>,
    /// Batch directory changes: faster, but a client's crash can lose those not yet synced
    #[arg(long, value_name = "STATE", value_parser = on_or_off())]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "on")]
    pub(crate) asyncdirs: Option<bool>,
    #[command(flatten)]
    pub(crate) layout: LayoutArgs,
    /// Compress file data [default: none]
    #[arg(long, value_name = "METHOD", value_parser = compressions())]
    pub(crate) compression: Option<Compression>,
    /// Encrypt file data; needs a secure cluster with a master key, and cannot be changed later
    #[arg(long)]
    pub(crate) encrypt: bool,
    /// Number of metadata replicas [default: 3, or 1 with fewer metanodes]
    #[arg(long, value_name = "COUNT", value_parser = counts(&["3", "5"]))]
    pub(crate) replicas: Option<u32>,
    #[command(flatten)]
    pub(crate) policy: PolicyArgs,
    /// The word after --asyncdirs, which takes a value only after '=' because NAME may follow it
    #[arg(hide = true, requires = "asyncdirs")]
    state: Option<String>,
}

impl CreateVolumeArgs {
    /// Accepts `--asyncdirs on|off`, as `volume set` does, before or after the name.
    pub(crate) fn name_and_asyncdirs(&self) -> anyhow::Result<(&str, bool)> {
        let Some(second) = &self.state else { return Ok((&self.name, self.asyncdirs == Some(true))) };
        match (self.name.as_str(), second.as_str()) {
            (name, state) | (state, name) if state == "on" || is_off(state) => Ok((name, state == "on")),
            _ => anyhow::bail!("unexpected argument '{second}'; --asyncdirs takes 'on' or 'off'"),
        }
    }
}

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("settings").args(["label", "zones", "mode"]).args(settings::ALL.iter().map(|it| it.option)).args(["read_limit", "write_limit", "ops_limit"]).required(true).multiple(true)))]
pub(crate) struct SetVolumeArgs {
    #[arg(help = VOLUME)]
    pub(crate) name: Location,
    /// New name; existing mounts are not affected
    #[arg(long, value_name = "NAME", group = "settings")]
    pub(crate) rename: Option<String>,
    /// Maximum amount of data, such as 500M, 10G or 2T; 0 or 'none' removes the quota
    #[arg(long, value_name = "SIZE", value_parser = parse_quota, group = "settings")]
    pub(crate) quota: Option<u64>,
    /// Failure domain for shards that are placed from now on
    #[arg(long, value_name = "KIND", value_parser = domains(), group = "settings")]
    pub(crate) failure_domain: Option<FailureDomain>,
    /// Whether new mounts batch directory changes; existing mounts are not affected
    #[arg(long, value_name = "STATE", value_parser = on_or_off(), group = "settings")]
    pub(crate) asyncdirs: Option<bool>,
    /// Erasure code; existing data is converted in the background
    #[arg(long, value_name = "K+M", group = "settings")]
    pub(crate) code: Option<CodeMode>,
    #[command(flatten)]
    pub(crate) layout: LayoutArgs,
    /// Compression of file data; existing data is converted in the background
    #[arg(long, value_name = "METHOD", value_parser = compressions(), group = "settings")]
    pub(crate) compression: Option<Compression>,
    /// Number of metadata replicas
    #[arg(long, value_name = "COUNT", value_parser = counts(&["3", "5"]), group = "settings")]
    pub(crate) replicas: Option<u32>,
    #[command(flatten)]
    pub(crate) policy: PolicyArgs,
    /// Do not ask for confirmation if --trash or --trash-size deletes entries
    #[arg(long)]
    pub(crate) yes: bool,
}

#[derive(Args, Debug)]
pub(crate) struct ImportArgs {
    #[arg(help = VOLUME)]
    pub(crate) name: Location,
    /// File written by 'holdfast volume export-metadata'
    pub(crate) file: PathBuf,
    /// Do not ask for confirmation
    #[arg(long)]
    pub(crate) yes: bool,
    /// Proceed even if the volume is mounted
    #[arg(long)]
    pub(crate) force: bool,
    /// Only count the files that cannot be restored; change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Import even if that destroys unchanged files that are readable now
    #[arg(long)]
    pub(crate) discard_unchanged_files: bool,
}

#[derive(Args, Debug)]
pub(crate) struct PolicyArgs {
    /// Which changes mounts and gateways may make
    #[arg(long, value_parser = variants(&["read-write", "append-only", "read-only"], Mode::from_str_name))]
    pub(crate) mode: Option<Mode>,
    #[command(flatten)]
    pub(crate) settings: SettingArgs,
    #[command(flatten)]
    pub(crate) rates: RateArgs,
}

fn compressions() -> impl TypedValueParser<Value = Compression> {
    variants(&["none", "lz4", "zstd"], Compression::from_str_name)
}

#[derive(Debug, Subcommand)]
#[command(after_help = VOLUME_EXAMPLES)]
pub(crate) enum VolumeCommand {
    /// Create a volume and wait until it can be mounted
    Create(CreateVolumeArgs),
    /// List volumes
    List,
    /// Show a volume's settings and usage
    Show {
        #[arg(help = VOLUME)]
        name: Location,
    },
    /// Rename a volume or change its settings
    Set(SetVolumeArgs),
    /// Back up a volume's metadata to a file
    #[command(after_help = EXPORT_HELP)]
    ExportMetadata {
        #[arg(help = VOLUME)]
        name: Location,
        /// Output file; an existing file is replaced atomically
        file: PathBuf,
        /// How long unchanged files stay restorable, such as 12h or 30d; 'none' for no hold [default: 7d]
        #[arg(long, value_name = "DURATION", value_parser = parse_period)]
        hold: Option<std::time::Duration>,
    },
    /// List a volume's export holds and the space that they retain
    Holds {
        #[arg(help = VOLUME_OR_ALL)]
        name: Option<Location>,
    },
    /// Release an export hold early to free its space
    #[command(after_help = RELEASE_HELP)]
    ReleaseHold {
        #[arg(help = VOLUME)]
        name: Location,
        /// Hold ID; see 'holdfast volume holds'
        #[arg(required_unless_present = "all")]
        hold: Option<String>,
        /// Release all holds of the volume
        #[arg(long, conflicts_with = "hold")]
        all: bool,
    },
    /// Restore a volume's metadata from an export
    #[command(after_help = IMPORT_HELP)]
    ImportMetadata(ImportArgs),
    /// Recover a volume from one surviving metanode after quorum is permanently lost
    #[command(after_help = RECOVER_HELP)]
    Recover {
        #[arg(help = VOLUME)]
        name: Location,
        /// ID of the surviving metanode; see 'holdfast volume show'
        #[arg(long, value_name = "NODE")]
        from: u64,
        /// Where to save a copy of the metadata [default: ./NAME.recovered]
        #[arg(long, value_name = "FILE")]
        keep: Option<PathBuf>,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
    /// Take back a volume that a restored volume manager does not know
    #[command(after_help = ADOPT_HELP)]
    Adopt {
        /// Volume ID; see 'holdfast status'
        id: u64,
        /// New name, if the former one is taken
        #[arg(long)]
        name: Option<String>,
    },
    /// Delete a volume that a restored volume manager does not know
    #[command(after_help = ADOPT_HELP)]
    Discard {
        /// Volume ID; see 'holdfast status'
        id: u64,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
    /// Delete a volume and all its data
    #[command(alias = "remove", after_help = DELETE_HELP)]
    Delete {
        #[arg(help = VOLUME)]
        name: Location,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
        /// Proceed even if the volume is mounted
        #[arg(long)]
        force: bool,
        /// Declare these offline metanodes permanently lost
        #[arg(long, value_name = "NODE,...", value_delimiter = ',')]
        lost_metanodes: Vec<u64>,
    },
}
