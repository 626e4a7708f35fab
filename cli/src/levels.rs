//! `holdfast cluster levels` and `require-level`: the protocol levels of nodes and clients.

use anyhow::{Context as _, Result, bail};
use holdfast_proto::control::{Cluster, Levels, RequireLevelRequest};
use serde_json::{Value, json};

use crate::admin::{cluster_of, connect, refused};
use crate::args::{AdminArgs, volmgr_address};
use crate::confirm;
use crate::output::listing;

const NO_LEVELS: &str = "the leading volume manager has protocol level 0 and knows no levels; upgrade it first";

/// Shows the lowest level of each role, and the minimum.
pub(crate) async fn show(args: AdminArgs) -> Result<()> {
    print(&cluster_of(&mut connect(&volmgr_address(args.volmgr)).await?).await?, args.json)
}

/// Raises the minimum.
pub(crate) async fn require(args: AdminArgs, request: RequireLevelRequest, yes: bool) -> Result<()> {
    let mut admin = connect(&volmgr_address(args.volmgr)).await?;
    let whom = if request.nodes_only { "Nodes" } else { "Nodes, mounts and commands" };
    let question = format!("{whom} below protocol level {} will be refused. This cannot be undone.", request.level);
    if !yes && !confirm::is_typed(&question, "yes")? {
        bail!("nothing was changed");
    }
    match admin.require_level(request).await {
        Ok(cluster) => print(&cluster.into_inner(), args.json),
        Err(status) if status.code() == tonic::Code::Unimplemented => bail!(NO_LEVELS),
        Err(status) => Err(refused(&status)),
    }
}

fn print(cluster: &Cluster, json: bool) -> Result<()> {
    let levels = cluster.levels.as_ref().context(NO_LEVELS)?;
    print!("{}", if json { format!("{}\n", json_of(levels)) } else { text_of(levels) });
    Ok(())
}

/// A level in a table.
pub(crate) fn cell(level: Option<u32>) -> String {
    level.map_or_else(|| "-".to_owned(), |level| level.to_string())
}

/// Each role with its lowest level and its minimum.
fn roles(levels: &Levels) -> [(&'static str, Option<u32>, u32); 4] {
    [
        ("volume managers", levels.volmgrs, levels.minimum_nodes),
        ("metanodes", levels.metanodes, levels.minimum_nodes),
        ("datanodes", levels.datanodes, levels.minimum_nodes),
        ("clients", levels.clients, levels.minimum_clients),
    ]
}

fn text_of(levels: &Levels) -> String {
    let rows = roles(levels).map(|(role, lowest, minimum)| vec![role.to_owned(), cell(lowest), minimum.to_string()]);
    let table = listing(["ROLE", "LOWEST", "REQUIRED"], rows);
    match &levels.older[..] {
        [] => table,
        older => format!("{table}\nNot known to have level {}:\n- {}\n", levels.current, older.join("\n- ")),
    }
}

/// A sentence for `status`, if some participants run an older build than the volume manager.
pub(crate) fn note_of(levels: &Levels) -> Option<String> {
    let older = roles(levels).into_iter().filter_map(|(role, lowest, _)| {
        lowest.filter(|lowest| *lowest < levels.current).map(|lowest| format!("{role} {lowest}"))
    });
    let older = older.collect::<Vec<_>>().join(", ");
    (!older.is_empty()).then(|| {
        format!(
            "older builds are in use (protocol level {} is current; lowest: {older}); 'holdfast cluster levels' names them",
            levels.current
        )
    })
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
        assert_eq!(note_of(&current), None);
        let mixed = Levels { clients: Some(0), older: vec!["client 7 of volume 'demo'".to_owned()], ..current };
        assert!(note_of(&mixed).unwrap().contains("(protocol level 1 is current; lowest: clients 0)"));
        let text = "\
ROLE             LOWEST  REQUIRED
volume managers  1       1
metanodes        1       1
datanodes        -       1
clients          0       0

Not known to have level 1:
- client 7 of volume 'demo'
";
        assert_eq!(text_of(&mixed), text);
    }
}
