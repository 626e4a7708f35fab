//! `holdfast volume adopt|discard`: volumes that a restored volume manager does not know.

use anyhow::{Context as _, Result, bail, ensure};
use holdfast_admin::Admin;
use holdfast_admin::cluster::nodes_of;
use holdfast_proto::control::{LabelNodeRequest, Role};
use holdfast_proto::meta::Reason;
use holdfast_proto::recovery::AdoptRequest;
use serde_json::json;

use crate::common::admin::print;
use crate::common::confirm;

pub(crate) async fn adopt(admin: &Admin, volume: u64, name: Option<String>, json: bool) -> Result<()> {
    let name = match admin.adopt(AdoptRequest { volume, name: name.unwrap_or_default(), discard: false }).await {
        Err(holdfast_admin::Error::Volmgr(tonic::Code::AlreadyExists, text)) => {
            bail!("{text}; choose another name with --name")
        }
        adopted => adopted?,
    };
    print(json, json!({ "adopted": name, "id": volume }), format!("adopted volume '{name}'"))
}

pub(crate) async fn discard(admin: &Admin, volume: u64, yes: bool, json: bool) -> Result<()> {
    let unknown = admin.cluster().await?.recovery.unwrap_or_default().unknown;
    let found = unknown.iter().find(|it| it.volume == volume);
    let name = &found.with_context(|| format!("no unknown volume has ID {volume}; see 'holdfast status'"))?.name;
    confirm::require(yes, format!("Volume '{name}' and all its data will be deleted, even if it is mounted.")).await?;
    match admin.adopt(AdoptRequest { volume, name: String::new(), discard: true }).await {
        // Only the deletion of a known volume can fence its table, and so confirm that a bucket has no locks.
        Err(holdfast_admin::Error::Volmgr(_, text)) if Reason::of_text(&text) == Reason::Retained => {
            bail!("{text}, or can get them; run 'holdfast volume adopt {volume}', and delete it when it has none")
        }
        discarded => discarded?,
    };
    print_deleted(json, json!({ "deleted": name, "id": volume }), name)
}

/// Marks offline metanodes as leaving, so that a restored volume manager no longer waits for their reports.
pub(super) async fn declare_lost(admin: &Admin, metanodes: &[u64]) -> Result<()> {
    if metanodes.is_empty() {
        return Ok(());
    }
    let cluster = admin.cluster().await?;
    for id in metanodes {
        let is_offline = nodes_of(&cluster, Role::Metanode).any(|it| it.node == *id && !it.alive);
        ensure!(is_offline, "node {id} is not an offline metanode; see 'holdfast metanode list'");
    }
    for node in metanodes {
        admin.label_node(LabelNodeRequest { node: *node, leaving: Some(true), ..Default::default() }).await?;
    }
    Ok(())
}

pub(super) fn print_deleted(json: bool, value: serde_json::Value, name: &str) -> Result<()> {
    print(json, value, format!("deleted volume '{name}'; its space is freed in the background"))
}
