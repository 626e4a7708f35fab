//! Placement of block groups and tables. Pure: the same view gives the same answer.
//!
//! A block group's members are on distinct disks, in failure domains of the volume's kind as distinct as there are, and on as many nodes
//! (D9). Among disks that are equally good for that, and below their limit of open groups ([`shares`]), those with the fewest block groups for
//! their free space come first. Once there are many different sets of disks, new groups use them again ([`copysets`]). A disk that
//! takes the place of a lost one keeps the members as far apart as they were. A layout may limit all of this to a label and to zones ([`pool`]).
//! Before all that, no host gets more slots than the code can lose ([`hosts`]).

mod balance;
mod check;
mod copysets;
mod domain;
mod hosts;
mod pool;
mod replacement;
mod shares;
mod tables;

use std::collections::{BTreeMap, BTreeSet};

pub(crate) use balance::{Move, MoveBudget, Seat, extend_moves};
pub(crate) use check::check_member;
pub(crate) use copysets::CopySets;
use domain::DomainKey;
pub(crate) use domain::{Apart, Place, Spread, widest};
use holdfast_common::{DiskId, GroupId, NodeId};
pub(crate) use hosts::Hosts;
pub(crate) use pool::{Pool, Shortage};
pub(crate) use replacement::{Inflow, OpenSlot, replace_member};
pub(crate) use shares::Counts;
use shares::{Shares, Usage};
pub(crate) use tables::{
    Places, TABLE_REPLICAS, TABLE_REPLICAS_MAX, TableCandidate, better_replica, crowding, grow_table, is_crowded,
    place_table, resize_table,
};

use holdfast_common::limits::SETS_PER_DISK;

use crate::state::Member;

/// A disk that a block group may be placed on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Candidate {
    pub(crate) disk: DiskId,
    pub(crate) node: NodeId,
    /// Free space that is its own, in bytes: its share where several disks use one file system.
    pub(crate) free_bytes: u64,
    /// The size of its shards.
    pub(crate) used_bytes: u64,
    /// Block groups it is a member of already, of all volumes.
    pub(crate) groups_count: u64,
    pub(crate) readiness: Readiness,
}

/// Readiness of a disk for new data, the best first: the worse ones get a new group only when there are not enough better ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Readiness {
    Ready,
    /// It serves, and is to be emptied.
    Leaving,
    /// Its node does not answer heartbeats.
    Silent,
}

/// The candidates cannot give a group of this width.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a block group needs {width} disks, {have} are in service")]
pub(crate) struct TooFew {
    /// Members wanted.
    pub(crate) width: usize,
    /// Distinct disks there are.
    pub(crate) have: usize,
}

impl Candidate {
    pub(crate) fn member(&self) -> Member {
        Member { disk: self.disk, node: self.node }
    }

    fn load(&self) -> Load {
        Load { groups: self.groups_count.saturating_add(1), free_bytes: self.free_bytes }
    }
}

/// Chooses the members of one block group. Their order says nothing.
///
/// # Errors
/// [`TooFew`] distinct disks.
fn place_group<'a>(
    candidates: &[Candidate],
    width: usize,
    group: GroupId,
    spread: &Spread<'a>,
    (shares, sets): (&Shares, &CopySets),
) -> Result<Vec<Member>, TooFew> {
    let distinct: BTreeMap<DiskId, Candidate> = candidates.iter().map(|c| (c.disk, *c)).collect();
    if distinct.len() < width {
        return Err(TooFew { width, have: distinct.len() });
    }
    let left = the_readiest(distinct.into_values().collect(), width, spread);
    let domains_of = |candidate: Candidate| {
        let domain = |apart| spread.domain(apart, candidate.member());
        (candidate, [domain(spread.apart), domain(Apart::Nodes)], shares.usage(&candidate))
    };
    let mut left: Vec<_> = left.into_iter().map(domains_of).collect();
    // Members in each domain; a node is never taken for a wider one.
    let mut used: BTreeMap<DomainKey<'_>, usize> = BTreeMap::new();
    let mut members: Vec<Member> = Vec::with_capacity(width);
    // For each disk, the sets that it shares with the members so far.
    let mut shared = Counts::new();
    // With enough disks for sets that do not overlap, a disk that has met fewer members may be one group ahead.
    let slack_halves = if left.len() > SETS_PER_DISK * width { 3 } else { 1 };
    for _ in 0..width {
        let count = left.len();
        let rank = |(candidate, domains, usage): &(Candidate, [DomainKey<'a>; 2], Usage)| {
            let [in_domain, on_node] = domains.map(|domain| used.get(&domain).copied().unwrap_or(0));
            let excess = spread.excess_with(&members, candidate.member());
            ((excess, in_domain, candidate.readiness, on_node, *usage), candidate.load())
        };
        let ranks: Vec<_> = left.iter().map(rank).collect();
        // Strictly by load, the same disks would meet again and again, and few could rebuild a lost one.
        let best = ranks.iter().min().and_then(|(class, least)| {
            let is_near = |index: usize, halves: u64| ranks[index].1.is_near(*least, halves);
            let near = (0..count).filter(|index| ranks[*index].0 == *class && is_near(*index, slack_halves));
            near.min_by_key(|index| {
                (shared.get(&left[*index].0.disk).copied(), !is_near(*index, 1), rotated(*index, count, group))
            })
        });
        let Some(best) = best else { return Err(TooFew { width, have: members.len() }) };
        let (chosen, domains, _) = left.remove(best);
        sets.peers_of(chosen.disk).for_each(|peer| *shared.entry(peer).or_default() += 1);
        BTreeSet::from(domains).into_iter().for_each(|domain| *used.entry(domain).or_default() += 1);
        members.push(chosen.member());
    }
    Ok(members)
}

/// The candidates without those that are worse than need be: enough of them are left for a group, in as many failure domains as all together
/// have, or as the group needs, and on enough hosts for their limit.
fn the_readiest(mut candidates: Vec<Candidate>, width: usize, spread: &Spread<'_>) -> Vec<Candidate> {
    let domains = |candidates: &[Candidate]| spread.count(spread.apart, candidates.iter().map(Candidate::member));
    let wanted = domains(&candidates).min(width);
    let staying = candidates.iter().filter(|it| it.readiness != Readiness::Leaving);
    let wanted_capacity = spread.host_capacity(staying.map(Candidate::member)).min(width);
    let has_hosts = |disks: &[Candidate]| spread.host_capacity(disks.iter().map(Candidate::member)) >= wanted_capacity;
    candidates.sort_by_key(|candidate| (candidate.readiness, candidate.disk));
    for worst in [Readiness::Ready, Readiness::Leaving, Readiness::Silent] {
        let count = candidates.partition_point(|candidate| candidate.readiness <= worst);
        if count >= width && domains(&candidates[..count]) >= wanted && has_hosts(&candidates[..count]) {
            candidates.truncate(count);
            break;
        }
    }
    candidates.sort_by_key(|candidate| candidate.disk);
    candidates
}

/// Chooses the members of consecutive block groups, each seeing the ones before. `sets`: those of all groups of this width.
/// `open`: the volume's open groups on each disk.
///
/// # Errors
/// [`TooFew`] distinct disks.
pub(crate) fn place_groups(
    candidates: &[Candidate],
    width: usize,
    groups: impl IntoIterator<Item = u64>,
    spread: &Spread<'_>,
    sets: &CopySets,
    open: &Counts,
) -> Result<Vec<(GroupId, Vec<Member>)>, TooFew> {
    let groups: Vec<u64> = groups.into_iter().collect();
    let mut shares = Shares::new(candidates, open, groups.len() * width);
    let mut sets = sets.fitting(candidates, width, spread);
    let mut candidates: BTreeMap<DiskId, Candidate> = candidates.iter().map(|c| (c.disk, *c)).collect();
    let mut placed = Vec::new();
    for group in groups.into_iter().map(GroupId) {
        let mut members = match sets.again(&candidates, width, &shares) {
            Some(set) => set.to_vec(),
            None => {
                place_group(&candidates.values().copied().collect::<Vec<_>>(), width, group, spread, (&shares, &sets))?
            }
        };
        // Each disk has each slot in turn.
        members.rotate_left(usize::try_from(group.0 % width as u64).unwrap_or(0));
        for member in &members {
            shares.add(member.disk);
            if let Some(candidate) = candidates.get_mut(&member.disk) {
                candidate.groups_count += 1;
            }
        }
        sets.note(&members, 1);
        placed.push((group, members));
    }
    Ok(placed)
}

/// Groups per free space after one more, compared without dividing. A full disk is worse than any other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Load {
    groups: u64,
    free_bytes: u64,
}

impl Load {
    /// Whether it exceeds `least` by at most so many half groups.
    fn is_near(self, least: Self, halves: u64) -> bool {
        Self { groups: self.groups.saturating_mul(2).saturating_sub(halves), ..self }
            <= Self { groups: least.groups.saturating_mul(2), ..least }
    }
}

impl Ord for Load {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        let mine = u128::from(self.groups) * u128::from(other.free_bytes);
        let theirs = u128::from(other.groups) * u128::from(self.free_bytes);
        (self.free_bytes == 0).cmp(&(other.free_bytes == 0)).then(mine.cmp(&theirs))
    }
}

impl PartialOrd for Load {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

fn rotated(index: usize, count: usize, group: GroupId) -> usize {
    let shift = usize::try_from(group.0 % count.max(1) as u64).unwrap_or(0);
    (index + count - shift) % count.max(1)
}

#[cfg(test)]
mod tests;
