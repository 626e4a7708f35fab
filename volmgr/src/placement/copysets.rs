//! Sets of disks that keep chunks together. The fewer different ones there are, the less likely three disks that fail at once are
//! of one set, and take data with them (copyset replication, Cidon et al. 2013). A bound on their number costs nothing else as long as each
//! disk is in many.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_common::DiskId;
use holdfast_common::limits::SETS_PER_DISK;

use super::{Apart, Candidate, Readiness, Spread};
use crate::state::Member;

/// Sets of one width that are in use.
#[derive(Clone, Debug, Default)]
pub(crate) struct CopySets {
    count: usize,
    /// Sets that each disk is in, their members ascending.
    of_disk: BTreeMap<DiskId, BTreeSet<Vec<Member>>>,
}

impl CopySets {
    pub(crate) fn note(&mut self, members: &[Member]) {
        let mut set = members.to_vec();
        set.sort_unstable();
        let mut is_new = false;
        for member in members {
            is_new |= self.of_disk.entry(member.disk).or_default().insert(set.clone());
        }
        self.count += usize::from(is_new);
    }

    /// Those whose disks are all among the candidates, and as far apart as these allow: nodes may have got other labels since, or come later.
    pub(crate) fn fitting(&self, candidates: &[Candidate], width: usize, spread: &Spread<'_>) -> Self {
        let known: BTreeSet<Member> = candidates.iter().map(Candidate::member).collect();
        let crowd_max = |apart| width.div_ceil(spread.count(apart, known.iter().copied()).max(1));
        let limits = [spread.apart, Apart::Nodes].map(|apart| (apart, crowd_max(apart)));
        let is_apart = |set: &[Member]| {
            let crowd = |apart| set.iter().map(|member| spread.neighbours(apart, set, *member)).max().unwrap_or(0);
            limits.iter().all(|(apart, most)| crowd(*apart) <= *most)
        };
        let mut fitting = Self::default();
        for (disk, sets) in &self.of_disk {
            let first_here = sets.iter().filter(|set| set.first().is_some_and(|member| member.disk == *disk));
            let fits = |set: &&Vec<Member>| set.iter().all(|member| known.contains(member)) && is_apart(set);
            first_here.filter(fits).for_each(|set| fitting.note(set));
        }
        fitting
    }

    /// Most sets for so many disks.
    pub(crate) fn bound(disks_count: usize, width: usize) -> usize {
        (disks_count * SETS_PER_DISK).div_ceil(width.max(1))
    }

    /// The set that a group is to use again: of those that the least loaded disk is in, the one whose most loaded disk is the least loaded. Only sets
    /// whose disks are all ready count. `None` while others may be made, or if there is none.
    pub(crate) fn again(&self, candidates: &BTreeMap<DiskId, Candidate>, width: usize) -> Option<&[Member]> {
        if self.count < Self::bound(candidates.len(), width) {
            return None;
        }
        let load_of = |disk: &DiskId| {
            candidates.get(disk).filter(|candidate| candidate.readiness == Readiness::Ready).map(Candidate::load)
        };
        let most_loaded = |set: &Vec<Member>| {
            let loads: Option<Vec<_>> = set.iter().map(|member| load_of(&member.disk)).collect();
            loads?.into_iter().max()
        };
        let mut disks: Vec<_> = self.of_disk.iter().filter_map(|(disk, sets)| Some((load_of(disk)?, sets))).collect();
        disks.sort_by_key(|(load, _)| *load);
        disks.into_iter().find_map(|(_, sets)| {
            let loaded = sets.iter().filter_map(|set| Some((most_loaded(set)?, set)));
            loaded.min_by_key(|(load, _)| *load).map(|(_, set)| &set[..])
        })
    }
}
