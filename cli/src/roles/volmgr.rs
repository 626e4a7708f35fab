//! `holdfast volmgr`: formats and runs the role, and administers its nodes.

pub(crate) mod backup;
pub(crate) mod members;

use std::net::SocketAddr;

use anyhow::Result;
use clap::Subcommand;
use holdfast_host::config::{BackupScheduleArgs, KeySourceArgs, VOLMGR_DEFAULT};
use holdfast_host::daemon::serve_role;
use holdfast_host::roles::{RoleConfig, RoleKind};
use holdfast_process::listen::parse_listen;

use self::backup::BackupCommand;
use self::members::VolmgrChange;
use crate::common::admin::{AdminArgs, Administer};
use crate::deployment::host;
use crate::deployment::host::args::{ConfigFile, FormatFile, Founding};
use crate::volumes::volume;
use crate::volumes::volume::args::VolumeCommand;

const FORMAT_HELP: &str = "\
The first volume manager creates the cluster. Others join it to replicate the cluster's state.

Examples:
  holdfast volmgr format --dir /srv/volmgr --join
  holdfast security join --dir /srv/volmgr --volmgr 10.0.0.1:7400
  holdfast volmgr serve --dir /srv/volmgr --listen 10.0.0.2:7400 --volmgr 10.0.0.1:7400
  holdfast volmgr add    # once three are running";

#[derive(Debug, Subcommand)]
pub(crate) enum VolmgrCommand {
    /// Format a directory for a volume manager of a new or existing cluster
    #[command(after_help = FORMAT_HELP)]
    Format {
        #[command(flatten)]
        file: FormatFile,
        #[command(flatten)]
        founding: Founding,
    },
    /// Run in the foreground until SIGINT or SIGTERM
    #[command(mut_group("master_key", |group| group.conflicts_with("config")))]
    Serve {
        #[command(flatten)]
        file: ConfigFile,
        /// Listen address, reachable by all nodes and clients; port 0 picks a free port
        #[arg(long, value_name = "ADDRESS", default_value = VOLMGR_DEFAULT, value_parser = parse_listen)]
        listen: SocketAddr,
        /// Other volume managers; needed when first joining, or after all their addresses have changed
        #[arg(long, value_name = "HOST[:PORT],...")]
        volmgr: Option<String>,
        #[command(flatten)]
        master_key: KeySourceArgs,
        #[command(flatten)]
        backups: BackupScheduleArgs,
        /// Declare an existing open cluster open on purpose; the directory keeps this setting
        #[arg(long, conflicts_with = "config")]
        open: bool,
        /// Print one line of JSON when ready
        #[arg(long)]
        json: bool,
    },
    /// List volume managers
    List(AdminArgs),
    #[command(flatten)]
    Change(VolmgrChange),
    #[command(flatten)]
    Backup(BackupCommand),
    /// The same as 'holdfast volume'
    Volume(Administer<VolumeCommand>),
}

/// Runs `holdfast volmgr ...`, as far as it is about a role.
pub(crate) async fn run(command: VolmgrCommand) -> Result<()> {
    match command {
        VolmgrCommand::Format { file, founding } => {
            host::format_one(RoleKind::Volmgr, file, founding, Vec::new()).await
        }
        VolmgrCommand::Serve {
            file: ConfigFile { dir: Some(dir), .. },
            listen,
            volmgr,
            master_key,
            backups,
            open,
            json,
        } => {
            let role = RoleConfig { is_open: open, ..RoleConfig::new(RoleKind::Volmgr, dir, listen, volmgr) };
            serve_role(RoleConfig { master_key: master_key.into(), backups: backups.schedule()?, ..role }, json).await
        }
        VolmgrCommand::Serve { file, volmgr, json, .. } => host::serve_one(RoleKind::Volmgr, file, volmgr, json).await,
        VolmgrCommand::List(args) => members::list(args).await,
        VolmgrCommand::Change(change) => members::change(change).await,
        VolmgrCommand::Backup(command) => Box::pin(backup::run(command)).await,
        VolmgrCommand::Volume(args) => Box::pin(volume::run(args)).await,
    }
}
