//! Protocol levels of nodes and clients, and the minimum that the cluster admits
//! ([decision 9](../../../docs/internals/decisions/0009-compatibility.md)).

use holdfast_common::limits::{PROTOCOL_LEVEL, PROTOCOL_LEVEL_MIN};
use holdfast_common::{NodeId, VolumeId};
use holdfast_proto::cluster::MinimumLevels;
use holdfast_proto::control::{ClientLevels, Levels, OlderClient, RequireLevelRequest, Role, VolumeState};
use holdfast_proto::stores::OWNERS_PROTOCOL_LEVEL;

use super::Denial;
use super::facts::Facts;
use crate::state::{ClusterState, NodeState, VolumeInfo};

/// The protocol level of volume managers that record whether a code was chosen.
pub(super) const RECODING_LEVEL: u32 = 8;
/// Most participants that an answer names. A refusal travels in an HTTP/2 header, which holds 16 KiB.
const NAMED_MAX: usize = 12;

/// The lowest levels that are admitted: the recorded ones, and no lower than this build supports.
fn minimum(state: &ClusterState) -> MinimumLevels {
    let MinimumLevels { nodes, clients } = state.minimum_levels();
    MinimumLevels { nodes: nodes.max(PROTOCOL_LEVEL_MIN), clients: clients.max(PROTOCOL_LEVEL_MIN) }
}

/// Refuses a node whose build is below the minimum. The denial is final: the node exits with it.
pub(super) fn admit(state: &ClusterState, level: u32) -> Result<(), Denial> {
    let minimum = minimum(state).nodes;
    if level >= minimum {
        return Ok(());
    }
    Err(Denial::forbidden(format!(
        "this build has protocol level {level}, and the cluster requires level {minimum} of its nodes; upgrade holdfast on this host"
    )))
}

/// A datanode that has not reported counts as current. Otherwise each election would open a gap in the protection.
pub(super) fn datanodes_read_excerpts(facts: Facts<'_>) -> bool {
    let mut levels =
        facts.state.nodes_of(Role::Datanode).filter_map(|(id, node)| facts.reports.builds.protocol_level_of(id, node));
    levels.all(|level| level >= holdfast_proto::EXCERPTS_PROTOCOL_LEVEL)
}

/// The volume managers that keep the state, and have not reported this level. The leader reports by heartbeat too.
pub(super) fn volmgrs_below(facts: Facts<'_>, level: u32) -> impl Iterator<Item = NodeId> {
    let members = facts.state.nodes_of(Role::Volmgr).filter(move |(id, _)| facts.state.volmgrs().has(*id));
    members.filter(move |(id, node)| facts.reports.builds.protocol_level_of(*id, node) < Some(level)).map(|(id, _)| id)
}

/// Whether all other volume managers that keep the state are known to have this level.
pub(super) fn volmgrs_have(facts: Facts<'_>, level: u32) -> bool {
    // The first directory is recorded only when all have that level, so a member that is offline need not report it.
    (level <= OWNERS_PROTOCOL_LEVEL && !facts.state.history().record.homes.is_empty())
        || volmgrs_below(facts, level).all(|id| id == facts.me.node)
}

pub(super) fn levels(facts: Facts<'_>) -> Levels {
    let lowest = |role| {
        let members = facts.state.nodes_of(role).filter(|(_, node)| !node.removed);
        members.filter_map(|(id, node)| facts.reports.builds.protocol_level_of(id, node)).min()
    };
    let (minimum, clients) = (minimum(facts.state), clients(facts));
    Levels {
        minimum_nodes: minimum.nodes,
        minimum_clients: minimum.clients,
        volmgrs: lowest(Role::Volmgr),
        metanodes: lowest(Role::Metanode),
        datanodes: lowest(Role::Datanode),
        clients: clients.iter().filter_map(|(_, levels)| levels.as_ref()?.lowest).min(),
        current: PROTOCOL_LEVEL,
        older: abridged([nodes_below(facts, PROTOCOL_LEVEL), clients_below(&clients, PROTOCOL_LEVEL)].concat()),
        older_clients: listed_clients(&clients, |it| &it.older),
        older_mounts: listed_clients(&clients, |it| &it.older_mounts),
        troubled_members: listed_clients(&clients, |it| &it.troubled_members),
    }
}

/// The entry that raises the minimum. Nodes are always included: they are the ones that refuse clients.
pub(super) fn plan_minimum(
    facts: Facts<'_>,
    RequireLevelRequest { level, nodes_only }: RequireLevelRequest,
) -> Result<MinimumLevels, Denial> {
    if !(1..=PROTOCOL_LEVEL).contains(&level) {
        return Err(Denial::invalid(format!(
            "invalid protocol level {level}: the lowest that can be required is 1, the highest that the volume manager supports is {PROTOCOL_LEVEL}"
        )));
    }
    let minimum = minimum(facts.state);
    let mut older = if level > minimum.nodes { nodes_below(facts, level) } else { Vec::new() };
    if !nodes_only && level > minimum.clients {
        older.extend(clients_below(&clients(facts), level));
    }
    if !older.is_empty() {
        return Err(Denial::forbidden(format!(
            "protocol level {level} cannot be required yet, and nothing was changed; upgrade, start or remove: {}",
            abridged(older).join(", ")
        )));
    }
    Ok(MinimumLevels { nodes: level, clients: if nodes_only { 0 } else { level } })
}

/// Refuses a setting until the volume's table has the feature level that stores it.
pub(super) fn require_feature_level(
    facts: Facts<'_>,
    id: VolumeId,
    info: &VolumeInfo,
    level: u32,
) -> Result<(), Denial> {
    if facts.leader_report(id, info).is_some_and(|report| report.feature_level >= level) {
        return Ok(());
    }
    Err(Denial::busy(format!(
        "the metadata table of volume '{}' has no leader, or has not been upgraded yet; start all its metanodes and try again",
        info.name
    )))
}

/// Refuses an entry at which a node below this protocol level would stop.
pub(super) fn require_level(facts: Facts<'_>, level: u32, what: &str) -> Result<(), Denial> {
    let older = abridged(nodes_below(facts, level)).join(", ");
    if minimum(facts.state).nodes < level && !older.is_empty() {
        return Err(Denial::busy(format!("{what} need protocol level {level}; upgrade, start or remove: {older}")));
    }
    Ok(())
}

/// Names the nodes that are not known to have this level.
pub(super) fn nodes_below(facts: Facts<'_>, wanted: u32) -> Vec<String> {
    let name = |(id, node): (&NodeId, &NodeState)| {
        let level = match facts.reports.builds.protocol_level_of(*id, node) {
            Some(level) if level >= wanted => return None,
            Some(level) => format!("level {level}"),
            None => "level not reported".to_owned(),
        };
        Some(format!("{} {id} at {} ({level})", node.role.title(), node.address))
    };
    facts.state.nodes().iter().filter(|(_, node)| !node.removed).filter_map(name).collect()
}

/// The name of each volume that may have clients, with its leader's report of its clients.
pub(super) fn clients(facts: Facts<'_>) -> Vec<(&str, Option<ClientLevels>)> {
    let active = facts.state.volumes().iter().filter(|(_, info)| info.state == VolumeState::Active);
    let reports = active.filter_map(|(id, info)| {
        let last = facts.reports.leaders.get(&(*id, info.incarnation));
        let last = last.filter(|it| it.is_leader && facts.is_heard(it.node));
        last.is_none_or(|it| !it.is_unused).then(|| (info.name.as_str(), last.and_then(|it| it.report().clients)))
    });
    reports.collect()
}

/// Names the clients that are not known to have this level.
fn clients_below(volumes: &[(&str, Option<ClientLevels>)], wanted: u32) -> Vec<String> {
    let mut names = Vec::new();
    for (volume, levels) in volumes {
        let older = levels.iter().flat_map(|levels| &levels.older).filter(|client| client.level < wanted);
        let before = names.len();
        names.extend(older.map(|client| client_name(volume, client)));
        // A leader names only those below its own level.
        let is_proven =
            levels.as_ref().is_some_and(|levels| !levels.incomplete && levels.lowest.is_none_or(|at| at >= wanted));
        if !is_proven && names.len() == before {
            names.push(format!("clients of volume '{volume}' (level not reported)"));
        }
    }
    names
}

/// Names the clients in one list of each volume's report.
fn listed_clients(volumes: &[(&str, Option<ClientLevels>)], list: fn(&ClientLevels) -> &[OlderClient]) -> Vec<String> {
    let mut names = Vec::new();
    for (volume, levels) in volumes {
        names.extend(levels.iter().flat_map(list).map(|client| client_name(volume, client)));
    }
    abridged(names)
}

fn client_name(volume: &str, client: &OlderClient) -> String {
    format!("client {} of volume '{volume}' ({}, level {})", client.session, client.description, client.level)
}

pub(super) fn abridged(mut names: Vec<String>) -> Vec<String> {
    if names.len() > NAMED_MAX {
        let rest = names.split_off(NAMED_MAX);
        names.push(format!("{} more", rest.len()));
    }
    names
}
