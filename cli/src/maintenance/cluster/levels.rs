//! `holdfast cluster levels` and `require-level`: the protocol levels of nodes and clients.

use anyhow::{Context as _, Result, bail};
use holdfast_proto::control::{Cluster, Levels, RequireLevelRequest};
use serde_json::{Value, json};

use crate::common::admin::{AdminArgs, cell, print};
use crate::common::confirm;
use crate::common::output::{listing, row};

/// Shows the lowest level of each role, and the minimum.
pub(crate) async fn show(args: AdminArgs) -> Result<()> {
    print_levels(&args.connect().await?.cluster().await?, args.json)
}

/// Raises the minimum.
pub(crate) async fn require(args: AdminArgs, request: RequireLevelRequest, yes: bool) -> Result<()> {
    let admin = args.connect().await?;
    let whom = if request.nodes_only { "Nodes" } else { "Nodes, mounts and commands" };
    let question = format!("{whom} below protocol level {} will be refused. This cannot be undone.", request.level);
    if !yes && !confirm::is_typed(&question, "yes")? {
        bail!("cancelled; nothing was changed");
    }
    print_levels(&admin.require_level(request).await?, args.json)
}

fn print_levels(cluster: &Cluster, json: bool) -> Result<()> {
    let levels = cluster.levels.as_ref().context("the volume manager did not report protocol levels")?;
    print(json, json_of(levels), text_of(levels))
}

fn text_of(levels: &Levels) -> String {
    let roles = [
        ("volume managers", levels.volmgrs, levels.minimum_nodes),
        ("metanodes", levels.metanodes, levels.minimum_nodes),
        ("datanodes", levels.datanodes, levels.minimum_nodes),
        ("clients", levels.clients, levels.minimum_clients),
    ];
    let rows = roles.map(|(role, lowest, minimum)| row![role, cell(lowest), minimum]);
    let table = listing(["ROLE", "LOWEST", "REQUIRED"], rows);
    match &levels.older[..] {
        [] => table,
        older => format!("{table}\nNot known to support level {}:\n- {}\n", levels.current, older.join("\n- ")),
    }
}

pub(crate) fn json_of(levels: &Levels) -> Value {
    json!({
        "current": levels.current,
        "lowest": {
            "volmgrs": levels.volmgrs,
            "metanodes": levels.metanodes,
            "datanodes": levels.datanodes,
            "clients": levels.clients,
        },
        "required": { "nodes": levels.minimum_nodes, "clients": levels.minimum_clients },
        "older": levels.older,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn older_builds_are_shown_by_role_and_named() {
        let current =
            Levels { current: 1, volmgrs: Some(1), metanodes: Some(1), minimum_nodes: 1, ..Levels::default() };
        let mixed = Levels { clients: Some(0), older: vec!["client 7 of volume 'demo'".to_owned()], ..current };
        let text = "\
ROLE             LOWEST  REQUIRED
volume managers  1       1
metanodes        1       1
datanodes        -       1
clients          0       0

Not known to support level 1:
- client 7 of volume 'demo'
";
        assert_eq!(text_of(&mixed), text);
    }
}
