//! `holdfast metanode`: formats and runs the role, and administers its nodes.

pub(crate) mod offline_export;
pub(crate) mod recover;

use anyhow::Result;
use clap::{Args, Subcommand};
use holdfast_admin::cluster::nodes_of;
use holdfast_admin::volume::has_replica_on;
use holdfast_host::roles::RoleKind;
use holdfast_proto::control::{Node, ReplaceMetanodeRequest, Role};
use serde_json::json;

use self::offline_export::OfflineExportArgs;
use self::recover::RecoverArgs;
use super::serve::{ServeArgs, serve};
use crate::common::admin::{AdminArgs, print};
use crate::common::location::{Access, Location, VOLUME};
use crate::common::output::{listing, row};
use crate::deployment::host;
use crate::deployment::host::args::FormatFile;

const METANODE_EXAMPLES: &str = "\
Examples:
  holdfast metanode format --dir /srv/metanode
  holdfast metanode serve --dir /srv/metanode --listen 10.0.0.2:7401 --volmgr 10.0.0.1
  holdfast metanode move photos --from 4 --to 12";

#[derive(Debug, Subcommand)]
#[command(after_help = METANODE_EXAMPLES)]
pub(crate) enum MetanodeCommand {
    /// Format a directory for a new metanode
    Format(FormatFile),
    /// Run in the foreground until SIGINT or SIGTERM
    Serve(ServeArgs),
    /// Recover a metanode whose Raft log is lost or damaged
    Recover(RecoverArgs),
    /// Export a volume's metadata from the directory of a stopped metanode
    Export(OfflineExportArgs),
    /// Replace a failed or retiring metanode
    Replace(ReplaceArgs),
    /// List metanodes and the volumes that they hold
    List(AdminArgs),
    /// Move one volume's metadata replica to another metanode
    Move {
        #[arg(help = VOLUME)]
        volume: Location,
        /// ID of the source metanode
        #[arg(long, value_name = "NODE")]
        from: u64,
        /// ID of the destination [default: the metanode with the fewest volumes]
        #[arg(long, value_name = "NODE")]
        to: Option<u64>,
        #[command(flatten)]
        admin: AdminArgs,
    },
}

const REPLACE_HELP: &str = "\
Moves all metadata replicas off a metanode. The volumes stay online; each needs a quorum of its
replicas. 'holdfast volume show' lists the old metanode until its replica is no longer needed.
It receives no new replicas until you run 'holdfast host drain HOST --cancel'.

Examples:
  holdfast metanode replace 4
  holdfast metanode replace 4 --by 12";

#[derive(Args, Debug)]
#[command(after_help = REPLACE_HELP)]
pub(crate) struct ReplaceArgs {
    /// ID of the metanode to replace; see 'holdfast metanode list'
    pub(crate) node: u64,
    /// ID of the replacement [default: the metanodes with the fewest volumes]
    #[arg(long, value_name = "NODE")]
    pub(crate) by: Option<u64>,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}

/// Runs `holdfast metanode ...`.
pub(crate) async fn run(command: MetanodeCommand) -> Result<()> {
    match command {
        MetanodeCommand::Format(file) => {
            host::format_one(RoleKind::Metanode, file, Default::default(), Vec::new()).await
        }
        MetanodeCommand::Serve(args) => serve(RoleKind::Metanode, args, Vec::new()).await,
        MetanodeCommand::Recover(args) => recover::run(args).await,
        MetanodeCommand::Export(args) => tokio::task::spawn_blocking(|| offline_export::run(args)).await?,
        MetanodeCommand::Replace(args) => replace_metanode(args, String::new()).await,
        MetanodeCommand::Move { volume, from, to, admin } => {
            let source = volume.volume(&admin.volmgr(), Access::Change).await?;
            let admin = AdminArgs { volmgr: Some(source.volmgr), ..admin };
            replace_metanode(ReplaceArgs { node: from, by: to, admin }, source.volume).await
        }
        MetanodeCommand::List(args) => list_metanodes(args).await,
    }
}

/// Lists the metanodes, with the volumes that have a replica on each.
pub(crate) async fn list_metanodes(args: AdminArgs) -> Result<()> {
    let admin = args.connect().await?;
    let (cluster, volumes) = (admin.cluster().await?, admin.volumes().await?);
    let entry = |node: &Node| {
        let names: Vec<&str> = volumes.iter().filter(|it| has_replica_on(it, node.node)).map(|it| &*it.name).collect();
        let state = match (node.alive, node.leaving) {
            (false, _) => "offline",
            (true, true) => "draining",
            (true, false) => "online",
        };
        let value = json!({ "id": node.node, "address": node.address, "alive": node.alive, "leaving": node.leaving, "volumes": names });
        (value, row![node.node, node.address, state, names.join(", ")])
    };
    let (values, rows): (Vec<_>, Vec<_>) = nodes_of(&cluster, Role::Metanode).map(entry).unzip();
    print(args.json, values, listing(["NODE", "ADDRESS", "STATE", "VOLUMES"], rows))
}

/// Moves a metanode's replica of one volume, or of all if `volume` is empty.
pub(crate) async fn replace_metanode(ReplaceArgs { node, by, admin }: ReplaceArgs, volume: String) -> Result<()> {
    let request = ReplaceMetanodeRequest { node, by: by.unwrap_or(0), volume };
    let moved = admin.connect().await?.replace_metanode(request).await?;
    let text = match moved.join(", ").as_str() {
        "" => format!("metanode {node} has no metadata replicas"),
        names => format!(
            "moving metadata replicas off metanode {node}: {names}\nif it is online, keep it running until 'holdfast volume show NAME' no longer lists it"
        ),
    };
    print(admin.json, json!({ "node": node, "volumes": moved }), text)
}
