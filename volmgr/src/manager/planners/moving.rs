//! Tables that change their metanodes ([decision 2](../../../../docs/internals/decisions/0002-membership.md)).

use std::collections::{BTreeSet, VecDeque};

use holdfast_common::{LogIndex, NodeId, VolumeId};
use holdfast_proto::cluster::{EndMove, MoveTable};
use holdfast_proto::control::{ReplaceMetanodeRequest, Role, SetReplicasRequest, VolumeState};

use crate::manager::facts::Facts;
use crate::manager::queries::{tables_by_shape, tables_of};
use crate::manager::view::View;
use crate::manager::{Denial, Sabotage};
use crate::placement::{
    Places, TABLE_REPLICAS, TABLE_REPLICAS_MAX, TableCandidate, better_replica, crowding, grow_table, resize_table,
};
use crate::state::{ClusterState, Refusal, VolumeInfo};

/// Most tables that move at once for balance, or to get more replicas: each is read and sent as a whole.
const MOVES_MAX: usize = 4;

/// The planner of the moves that nobody has requested. It remembers when a search found nothing, because there may be a million tables.
#[derive(Debug, Default)]
pub(crate) struct TableMover {
    /// No table was moving, could grow or could be placed better when the state had this entry and no later one.
    still: Option<LogIndex>,
    /// No table was moving at this revision of the state.
    unmoved: Option<u64>,
}

impl TableMover {
    /// A move that has come to its end.
    pub(crate) fn ended_move(&mut self, facts: Facts<'_>) -> Option<EndMove> {
        let state = facts.state;
        if self.unmoved == Some(state.revision()) {
            return None;
        }
        let mut moving = tables_by_shape(state, |info| info.replicas.is_moving()).peekable();
        self.unmoved = moving.peek().is_none().then(|| state.revision());
        let (id, info) = moving.find(|(id, info)| {
            facts.reports.plans.is_over(*id, info) || facts.me.sabotage == Sabotage::FormerDroppedAtOnce
        })?;
        Some(EndMove { volume: id.0, incarnation: info.incarnation.0, plan: info.replicas.plan_number() })
    }

    /// A move that nobody asked for: of a table of which a metanode is lost, or leaves, else of one that has too few replicas, or several in
    /// one failure domain, else one that evens out how many each has. `heard` is the node whose heartbeat came: the leader's own
    /// are one after another, so that no two moves are planned at once.
    pub(crate) fn due_move(&mut self, facts: Facts<'_>, heard: NodeId) -> Option<MoveTable> {
        let state = facts.state;
        if heard != facts.me.node {
            return None;
        }
        let is_lost = |node: NodeId| {
            !facts.is_alive(node)
                && facts.reports.metanode_lost_in_ms(facts.now.ms(), state, node) == Some(0)
                && !(state.nodes().get(&node).is_some_and(|it| it.maintenance.is_some())
                    && View::new(facts).is_excused(node))
        };
        let gone = state.nodes_of(Role::Metanode).filter(|(id, known)| known.leaving || is_lost(*id));
        let gone: BTreeSet<NodeId> = gone.map(|(id, _)| id).collect();
        if gone.is_empty() && self.still == Some(facts.me.applied) {
            return None;
        }
        let view = View::new(facts);
        let (mut candidates, places) = (view.table_candidates(), view.places());
        let can_leave =
            |info: &VolumeInfo| !info.replicas.wanted().is_disjoint(&gone) && may_move(facts, info, &candidates);
        let tables = tables_by_shape(state, can_leave).filter(|(id, _)| !state.is_unconfirmed(*id));
        let mut wounded =
            tables.filter_map(|(id, info)| Some((id, info, *info.replicas.wanted().intersection(&gone).next()?)));
        // One that cannot move must not keep the others.
        let moved =
            wounded.find_map(|(id, info, lost)| plan_move(facts, places, (id, info), lost, &mut candidates).ok());
        let is_paused = state.is_healing_paused() || !state.history().unconfirmed.is_empty();
        if moved.is_some() || self.still == Some(facts.me.applied) || is_paused {
            return moved;
        }
        let due = due_growth(facts, places, &candidates)
            .or_else(|| due_spread(facts, places, &candidates))
            .or_else(|| due_balance(facts, places, &candidates));
        if due.is_none() && is_at_rest(state, places, &candidates) {
            self.still = Some(facts.me.applied);
        }
        due
    }
}

/// Entries that give a metanode's tables to others, with the names of their volumes. None if one of them cannot move.
pub(crate) fn plan_replacement(
    facts: Facts<'_>,
    request: ReplaceMetanodeRequest,
) -> Result<VecDeque<(String, MoveTable)>, Denial> {
    let (node, by) = (NodeId(request.node), Some(NodeId(request.by)).filter(|by| by.0 != 0));
    for id in [Some(node), by].into_iter().flatten() {
        let role = facts.state.nodes().get(&id).ok_or(Refusal::UnknownNode(id))?.role;
        if role != Role::Metanode {
            return Err(Denial::forbidden(format!("node {id} is not a metanode")));
        }
    }
    let view = View::new(facts);
    let (mut candidates, places) = (view.table_candidates(), view.places());
    candidates.retain(|candidate| by.is_none_or(|by| by == candidate.node));
    let is_meant = |info: &VolumeInfo| request.volume.is_empty() || info.name == request.volume;
    let tables = tables_of(facts.state).filter(|(_, info)| info.replicas.wanted().contains(&node) && is_meant(info));
    let moves = tables.map(|(id, info)| {
        let entry = plan_move(facts, places, (id, info), node, &mut candidates)?;
        Ok((info.name.clone(), entry))
    });
    moves.collect()
}

/// The entry that changes the number of a table's replicas. Only metanodes that are heard are added, or kept when others go.
pub(crate) fn plan_replicas(facts: Facts<'_>, request: &SetReplicasRequest) -> Result<MoveTable, Denial> {
    let name = &request.name;
    let (id, info) = facts.state.volume_named(name).ok_or_else(|| Refusal::NoSuchVolume(name.clone()))?;
    let view = View::new(facts);
    let mut candidates = view.table_candidates();
    let count = checked_replicas_count(request.replicas_count, &candidates)?;
    if info.state != VolumeState::Active || !facts.is_led(id, info) {
        return Err(Denial::busy(format!(
            "the metadata table of volume '{name}' has no leader; see 'holdfast status'"
        )));
    }
    candidates.retain(|it| facts.is_heard(it.node) && !info.replicas.dropping().contains(&it.node));
    let too_few = || {
        Denial::busy(format!(
            "too few metanodes are online for {count} replicas of volume '{name}'; see 'holdfast metanode list'"
        ))
    };
    Ok(move_to(id, info, resize_table(info.replicas.wanted(), candidates, view.places(), count).ok_or_else(too_few)?))
}

/// Whether a living metanode is about to say that it has dropped a table. It can take that table again then.
pub(crate) fn awaits_drop(facts: Facts<'_>) -> bool {
    tables_by_shape(facts.state, |info| !info.replicas.dropping().is_empty())
        .flat_map(|(_, info)| info.replicas.dropping())
        .any(|node| facts.is_heard(*node))
}

/// Names of the volumes whose tables are on their way from a metanode: it is needed until they have arrived.
pub(crate) fn on_their_way(state: &ClusterState, request: &ReplaceMetanodeRequest) -> Vec<String> {
    let node = NodeId(request.node);
    let leaving = |info: &VolumeInfo| info.replicas.has(node) && !info.replicas.wanted().contains(&node);
    let is_meant = |info: &VolumeInfo| request.volume.is_empty() || info.name == request.volume;
    tables_of(state).filter(|(_, info)| leaving(info) && is_meant(info)).map(|(_, info)| info.name.clone()).collect()
}

/// The entry that gives a table from one metanode to a candidate: as far from the other replicas as possible, then with the fewest tables.
fn plan_move(
    facts: Facts<'_>,
    places: &Places<'_>,
    (id, info): (VolumeId, &VolumeInfo),
    from: NodeId,
    candidates: &mut [TableCandidate],
) -> Result<MoveTable, Denial> {
    // Heard, not only believed alive: right after its start the volume manager believes that of all nodes.
    let is_alive = |id: NodeId| facts.is_heard(id);
    let (name, wanted) = (&info.name, info.replicas.wanted());
    let living_count = wanted.iter().filter(|id| is_alive(**id)).count();
    if 2 * living_count <= wanted.len() && !is_led_alone(facts, id, info) {
        return Err(Denial::busy(format!(
            "only {living_count} of {} metanodes of volume '{name}' are online; nothing was changed, because moving its metadata requires a quorum",
            wanted.len()
        )));
    }
    if info.state == VolumeState::Creating {
        return Err(Denial::busy(format!("volume '{name}' is still being created; try again later")));
    }
    let may = |candidate: &&mut TableCandidate| {
        let has_one = |nodes: &BTreeSet<NodeId>| nodes.contains(&candidate.node);
        is_alive(candidate.node) && !has_one(wanted) && !has_one(info.replicas.dropping())
    };
    let free = candidates.iter_mut().filter(may);
    let Some(next) = free.min_by_key(|candidate| {
        (neighbours(places, info, from, candidate.node), candidate.tables_count, candidate.node)
    }) else {
        return Err(Denial::forbidden(format!(
            "no other online metanode can take the metadata of volume '{name}'; nothing was changed. Add one with 'holdfast metanode format' and 'holdfast metanode serve'"
        )));
    };
    next.tables_count += 1;
    let others = wanted.iter().filter(|id| **id != from).copied();
    Ok(move_to(id, info, others.chain([next.node])))
}

/// False if [`plan_move`] would refuse every table of this shape.
fn may_move(facts: Facts<'_>, info: &VolumeInfo, candidates: &[TableCandidate]) -> bool {
    let (wanted, is_heard) = (info.replicas.wanted(), |node: NodeId| facts.is_heard(node));
    let is_free = |node| is_heard(node) && !wanted.contains(&node) && !info.replicas.dropping().contains(&node);
    let has_quorum = 2 * wanted.iter().filter(|node| is_heard(**node)).count() > wanted.len();
    (has_quorum || info.replicas.founders().len() == 1) && candidates.iter().any(|it| is_free(it.node))
}

/// Whether a table grows, and its first replica is still its only voter. It needs none of the others that are wanted.
pub(super) fn is_led_alone(facts: Facts<'_>, id: VolumeId, info: &VolumeInfo) -> bool {
    let voters = info
        .replicas
        .hosts_in_any_order()
        .filter(|node| facts.reports.digests.takes_part(id, info, *node) == Some(true));
    is_growing(facts, id, info) && voters.count() <= 1
}

fn is_growing(facts: Facts<'_>, id: VolumeId, info: &VolumeInfo) -> bool {
    info.replicas.founders().len() == 1 && !facts.reports.plans.is_whole(id, info) && facts.is_led(id, info)
}

/// Two more replicas for a table that was made when there were fewer than three metanodes.
fn due_growth(facts: Facts<'_>, places: &Places<'_>, candidates: &[TableCandidate]) -> Option<MoveTable> {
    let grown = |info: &VolumeInfo| {
        let may = |c: &&TableCandidate| facts.is_heard(c.node) && !info.replicas.dropping().contains(&c.node);
        let free: Vec<TableCandidate> = candidates.iter().filter(may).copied().collect();
        grow_table(*info.replicas.wanted().first()?, &free, places)
    };
    let mut lone = tables_by_shape(facts.state, |info| may_grow(info, candidates) && grown(info).is_some());
    let (id, info) = lone.find(|(id, info)| facts.is_led(*id, info))?;
    let begun_alone = tables_by_shape(facts.state, |info| info.replicas.founders().len() == 1);
    let has_turn = begun_alone.filter(|(id, info)| is_growing(facts, *id, info)).count() < MOVES_MAX;
    grown(info).filter(|_| has_turn).map(|nodes| move_to(id, info, nodes))
}

/// A move that takes a replica out of a failure domain that it shares with another.
fn due_spread(facts: Facts<'_>, places: &Places<'_>, candidates: &[TableCandidate]) -> Option<MoveTable> {
    if moving_count(facts.state) >= MOVES_MAX {
        return None;
    }
    let is_heard = |node: &NodeId| facts.is_heard(*node);
    let heard: Vec<TableCandidate> = candidates.iter().filter(|c| is_heard(&c.node)).copied().collect();
    // One step at a time, and only with all replicas up: a move must not cost the table its majority.
    let better = |info: &VolumeInfo| better_replica(places, info.table_domain(), info.replicas.wanted(), &heard);
    let is_due = |info: &VolumeInfo| {
        !info.replicas.is_moving() && info.replicas.wanted().iter().all(is_heard) && better(info).is_some()
    };
    let mut due = tables_by_shape(facts.state, is_due).filter(|(id, info)| facts.reports.plans.is_whole(*id, info));
    due.find_map(|(id, info)| {
        let (from, to) = better(info)?;
        plan_move(facts, places, (id, info), from, &mut [*heard.iter().find(|c| c.node == to)?]).ok()
    })
}

/// A move from a metanode with many tables to one with few.
fn due_balance(facts: Facts<'_>, places: &Places<'_>, candidates: &[TableCandidate]) -> Option<MoveTable> {
    let are_heard = candidates.iter().all(|candidate| facts.is_heard(candidate.node));
    if !are_heard || moving_count(facts.state) >= MOVES_MAX {
        return None;
    }
    let (table, from, to) = balancing_move(facts.state, places, candidates)?;
    plan_move(facts, places, table, from, &mut [to]).ok()
}

/// Checks a requested number of replicas.
pub(super) fn checked_replicas_count(asked: u32, candidates: &[TableCandidate]) -> Result<usize, Denial> {
    match (asked as usize, candidates.len()) {
        (count @ (TABLE_REPLICAS | TABLE_REPLICAS_MAX), have) if count <= have => Ok(count),
        (TABLE_REPLICAS | TABLE_REPLICAS_MAX, have) => {
            Err(Denial::forbidden(format!("{asked} metadata replicas need {asked} metanodes, the cluster has {have}")))
        }
        _ => Err(Denial::invalid(format!("a volume can have 3 or 5 metadata replicas, not {asked}"))),
    }
}

fn moving_count(state: &ClusterState) -> usize {
    tables_by_shape(state, |info| info.replicas.is_moving()).count()
}

/// Whether no table is due to move until the state changes, whichever metanodes are heard.
fn is_at_rest(state: &ClusterState, places: &Places<'_>, candidates: &[TableCandidate]) -> bool {
    let is_due = |info: &VolumeInfo| {
        info.replicas.is_moving()
            || may_grow(info, candidates)
            || better_replica(places, info.table_domain(), info.replicas.wanted(), candidates).is_some()
    };
    tables_by_shape(state, is_due).next().is_none() && balancing_move(state, places, candidates).is_none()
}

/// A table, the metanode that gives it and the one that takes it. The fullest gives first, to the emptiest; replicas never get
/// closer. A metanode that is alone in its rack may thus keep more tables than the others.
fn balancing_move<'a>(
    state: &'a ClusterState,
    places: &Places<'_>,
    candidates: &[TableCandidate],
) -> Option<((VolumeId, &'a VolumeInfo), NodeId, TableCandidate)> {
    let mut ascending = candidates.to_vec();
    ascending.sort_by_key(|candidate| (candidate.tables_count, candidate.node));
    let moves = |info: &VolumeInfo, from: NodeId, to: NodeId| {
        let replicas = &info.replicas;
        info.state == VolumeState::Active
            && replicas.wanted().contains(&from)
            && !may_grow(info, candidates)
            && !replicas.has(to)
            && !replicas.dropping().contains(&to)
            && neighbours(places, info, from, to)
                .iter()
                .zip(neighbours(places, info, from, from))
                .all(|(new, old)| *new <= old)
    };
    ascending.iter().rev().find_map(|from| {
        // One less than the other is even enough, and so nothing goes back and forth.
        let mut takers = ascending.iter().take_while(|to| to.tables_count + 2 <= from.tables_count);
        takers.find_map(|to| {
            Some((tables_by_shape(state, |info| moves(info, from.node, to.node)).next()?, from.node, *to))
        })
    })
}

/// Whether a table has one replica, and there are metanodes for three.
fn may_grow(info: &VolumeInfo, candidates: &[TableCandidate]) -> bool {
    info.state == VolumeState::Active && info.replicas.wanted().len() == 1 && candidates.len() >= TABLE_REPLICAS
}

/// The entry that wants a table on these metanodes.
fn move_to(id: VolumeId, info: &VolumeInfo, nodes: impl IntoIterator<Item = NodeId>) -> MoveTable {
    let replicas = nodes.into_iter().map(|node| node.0).collect();
    MoveTable { volume: id.0, incarnation: info.incarnation.0, plan: info.replicas.plan_number(), replicas }
}

/// Replicas of a table, but for the one that leaves, in the zone, in the rack and on the host of a metanode.
fn neighbours(places: &Places<'_>, info: &VolumeInfo, leaving: NodeId, of: NodeId) -> [usize; 3] {
    let others: Vec<NodeId> = info.replicas.wanted().iter().copied().filter(|node| *node != leaving).collect();
    crowding(places, &others, of)
}

#[cfg(test)]
mod tests {
    use holdfast_proto::cluster::LabelNode;
    use holdfast_proto::cluster::cluster_command::Op;
    use holdfast_proto::control::TableReport;

    use super::*;
    use crate::manager::fixture::Fixture;

    #[test]
    fn a_table_moves_off_a_leaving_metanode_and_the_move_ends_when_a_majority_confirms() {
        let (mut it, mut mover) = (Fixture::new(), TableMover::default());
        let volume = it.add_volume(0);
        it.add_node(Role::Metanode, 9);
        assert_eq!(mover.due_move(it.facts(), it.me.node), None);
        it.apply(Op::LabelNode(LabelNode { node: 4, leaving: Some(true), ..LabelNode::default() }));
        assert_eq!(mover.due_move(it.facts(), NodeId(2)), None, "only the leader's own heartbeat plans a move");
        let entry = mover.due_move(it.facts(), it.me.node).unwrap();
        assert_eq!(entry.replicas, [2, 3, 9]);
        it.apply(Op::MoveTable(entry));
        let has_ended_after = |node| {
            it.report(node, volume, TableReport { plan: 1, ..TableReport::default() });
            mover.ended_move(it.facts()).is_some()
        };
        assert_eq!([2, 9].map(has_ended_after), [false, true]);
    }
}
