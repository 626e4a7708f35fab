//! `holdfast datanode`: formats and runs the role.

use std::path::PathBuf;

use anyhow::Result;
use clap::Subcommand;
use holdfast_host::roles::RoleKind;

use super::serve::{ServeArgs, serve};
use crate::deployment::host;
use crate::deployment::host::args::FormatFile;

const DATANODE_EXAMPLES: &str = "\
Examples:
  holdfast datanode format --dir /srv/datanode --disk /disks/a
  holdfast datanode serve --dir /srv/datanode --disk /disks/a --listen 10.0.0.2:7402 --volmgr 10.0.0.1";

#[derive(Debug, Subcommand)]
#[command(after_help = DATANODE_EXAMPLES)]
pub(crate) enum DatanodeCommand {
    /// Format a directory and disks for a new datanode
    Format {
        #[command(flatten)]
        file: FormatFile,
        /// Data directory, created if missing; repeat for each disk
        #[arg(long = "disk", value_name = "DIR", required_unless_present = "config", conflicts_with = "config")]
        disks: Vec<PathBuf>,
    },
    /// Run in the foreground until SIGINT or SIGTERM
    Serve {
        #[command(flatten)]
        serve: ServeArgs,
        /// Data directory, already formatted; repeat for each disk
        #[arg(long = "disk", value_name = "DIR", required_unless_present = "config", conflicts_with = "config")]
        disks: Vec<PathBuf>,
    },
}

/// Runs `holdfast datanode ...`.
pub(crate) async fn run(command: DatanodeCommand) -> Result<()> {
    match command {
        DatanodeCommand::Format { file, disks } => {
            host::format_one(RoleKind::Datanode, file, Default::default(), disks).await
        }
        DatanodeCommand::Serve { serve: args, disks } => serve(RoleKind::Datanode, args, disks).await,
    }
}
