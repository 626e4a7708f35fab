//! `holdfast volmgr list|add|remove|replace`: the volume managers that replicate the cluster state.

use anyhow::{Context as _, Result, ensure};
use clap::Subcommand;
use holdfast_admin::Event;
use holdfast_admin::cluster::{nodes_of, spare_volmgrs};
use holdfast_admin::hosts::wait_for_spares;
use holdfast_proto::control::{ChangeVolmgrsRequest, Cluster, Node, Role, VolmgrPart};
use serde_json::json;

use crate::common::admin::{AdminArgs, observer, print};
use crate::common::output::{listing, row};
use crate::maintenance::inventory::node_state;

const CHANGE_HELP: &str = "\
A cluster has 1, 3 or 5 volume managers, and tolerates the loss of 0, 1 or 2. Any of them accepts any
request. Without a quorum, existing mounts keep working, but new mounts, rebuilds and volume changes
do not.

Examples:
  holdfast volmgr add                  # grow from 1 to 3, after starting two more
  holdfast volmgr replace 1 --by 14
  holdfast volmgr remove 12 13         # shrink from 3 to 1";

#[derive(Debug, Subcommand)]
pub(crate) enum VolmgrChange {
    /// Add running volume managers to the quorum
    #[command(after_help = CHANGE_HELP)]
    Add {
        /// Node IDs; see 'holdfast volmgr list' [default: all that are waiting to join]
        #[arg(value_name = "NODE")]
        nodes: Vec<u64>,
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Remove volume managers from the cluster; they then stop
    #[command(after_help = CHANGE_HELP)]
    #[command(alias = "delete")]
    Remove {
        /// Node IDs; see 'holdfast volmgr list'
        #[arg(value_name = "NODE", required = true)]
        nodes: Vec<u64>,
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Replace a failed or retiring volume manager
    #[command(after_help = CHANGE_HELP)]
    Replace {
        /// ID of the volume manager to replace; see 'holdfast volmgr list'
        node: u64,
        /// ID of the replacement
        #[arg(long, value_name = "NODE")]
        by: u64,
        #[command(flatten)]
        admin: AdminArgs,
    },
}

pub(crate) async fn list(args: AdminArgs) -> Result<()> {
    show(&args.connect().await?.cluster().await?, args.json)
}

/// Changes the membership, and waits until that is done.
pub(crate) async fn change(change: VolmgrChange) -> Result<()> {
    let (args, mut add, remove) = match change {
        VolmgrChange::Add { nodes, admin } => (admin, nodes, Vec::new()),
        VolmgrChange::Remove { nodes, admin } => (admin, Vec::new(), nodes),
        VolmgrChange::Replace { node, by, admin } => (admin, vec![by], vec![node]),
    };
    let (admin, removes) = (args.connect().await?, !remove.is_empty());
    if add.is_empty() && !removes {
        add = spare_volmgrs(&wait_for_spares(&admin).await?).map(|node| node.node).collect();
        ensure!(
            !add.is_empty(),
            "no spare volume manager to add; on another host, run 'holdfast volmgr format --join' and 'holdfast volmgr serve'"
        );
    }
    if removes {
        admin.announce_removal(&remove).await?;
    }
    let cluster = admin.change_volmgrs(ChangeVolmgrsRequest { add, remove: remove.clone() }).await?;
    show(&cluster, args.json)?;
    if removes {
        observer(args.json)(Event::VolmgrRemoved(&cluster));
        let revoked = admin.revoke_former_admins(&cluster, &remove).await;
        for name in revoked.context("the admin credentials of their hosts may still be valid; repeat this command")? {
            eprintln!("revoked the credential '{name}'");
            if admin.keyring().claims().is_some_and(|own| own.name == name) {
                eprintln!(
                    "this command has used it; run further ones as root on the host of a remaining volume manager"
                );
            }
        }
    }
    Ok(())
}

fn show(cluster: &Cluster, json: bool) -> Result<()> {
    let entry = |node: &Node| {
        let part = node.part().as_str_name().to_lowercase();
        let value = json!({ "id": node.node, "address": node.address, "alive": node.alive, "part": part });
        let role = if node.part() == VolmgrPart::Waiting { "spare".to_owned() } else { part };
        (value, row![node.node, node.address, node_state(node), role])
    };
    let (values, rows): (Vec<_>, Vec<_>) = nodes_of(cluster, Role::Volmgr).map(entry).unzip();
    print(json, values, listing(["NODE", "ADDRESS", "STATE", "ROLE"], rows))
}
