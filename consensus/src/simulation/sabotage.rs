//! That the checks of the simulation find each rule that is broken on purpose: what they do not find they do not prove.

use std::panic::{AssertUnwindSafe, catch_unwind};

use super::World;
use super::seeds::simulate;
use crate::Sabotage;
use crate::stop::Panicked;

/// Finding of a broken rule.
struct Known {
    /// The seed that found it when this was written; tried first.
    seed: u64,
    /// Seeds from 1 on that are tried after it, because any change of the simulation changes what a seed means. About
    /// four times as many as it took, and a quarter of a second each.
    seeds_max: u64,
}

/// The finding that is known of a broken rule; none of those that are beyond these replicas, and that whole clusters find.
fn known(sabotage: Sabotage) -> Option<Known> {
    let (seed, seeds_max) = match sabotage {
        // These replicas carry no more than one batch forward, never serve on new disks, and delete nothing on full ones.
        Sabotage::None | Sabotage::CarryCountedInParts | Sabotage::MissingLogMade | Sabotage::FreeingRefused => {
            return None;
        }
        // A leader's commit index is ahead of what a restarted follower holds.
        Sabotage::AnswersBeforeSync => (1, 36),
        // Acknowledged bytes of the log are missing.
        Sabotage::FailedSyncRetried => (5, 36),
        // A replica with entries of a term that it does not know.
        Sabotage::VotesUnwritten => (3, 20),
        // A read under the lease does not see what was acknowledged before.
        Sabotage::RestartedVotesAtOnce => (72, 570),
        // The same.
        Sabotage::LeaseOutlivesPatience => (4, 200),
        // The same, without a lease.
        Sabotage::ReadsWithoutQuorum => (4, 20),
        // Entries are missing from the log.
        Sabotage::TailNotRewritten => (2, 20),
        // A segment is missing that bytes of a former life speak of.
        Sabotage::ChecksumsIgnored => (1, 20),
        // A Raft group's records are gone.
        Sabotage::NeededSegmentsRecycled => (1, 20),
        // The file of the current snapshot is missing.
        Sabotage::SnapshotUnsynced => (1, 20),
        // An entry in the log contradicts the snapshot.
        Sabotage::InstalledEntriesKept => (21, 900),
        // A command is applied to a state that has it.
        Sabotage::AppliedAgain => (1, 20),
        // A leader that is to go waits for the end of its lease for ever.
        Sabotage::LoneLeaseKept => (4, 40),
        // Two have a lease.
        Sabotage::HandedOverUnderLease => (2406, 9600),
        // Two have a lease.
        Sabotage::LeaseKeptAsleep => (8, 160),
        // The same; a promise is seldom needed that long.
        Sabotage::WokenVotesAtOnce => (49, 3800),
    };
    Some(Known { seed, seeds_max })
}

impl World {
    /// Voters change in every second world without broken rules, and where it is about that.
    pub(super) fn is_managed(seed: u64, sabotage: Sabotage) -> bool {
        match sabotage {
            Sabotage::None => seed.is_multiple_of(2),
            Sabotage::LoneLeaseKept | Sabotage::HandedOverUnderLease => true,
            _ => false,
        }
    }

    /// Raft groups sleep in every third world without broken rules, and where it is about that.
    pub(super) fn is_sleepy(seed: u64, sabotage: Sabotage) -> bool {
        match sabotage {
            Sabotage::None => seed.is_multiple_of(3),
            Sabotage::LeaseKeptAsleep | Sabotage::WokenVotesAtOnce => true,
            _ => false,
        }
    }

    /// Broken rules are looked for without full disks, which hold up what breaks them.
    pub(super) fn draw_fault(&mut self) -> u64 {
        match self.sabotage {
            Sabotage::None => self.random.below(9),
            _ => self.random.below(8),
        }
    }
}

/// Says which seed finds the broken rule, and by what.
fn find(sabotage: Sabotage, known: &Known) -> Option<(u64, Panicked)> {
    [known.seed].into_iter().chain(1..=known.seeds_max).find_map(|seed| {
        let outcome = catch_unwind(AssertUnwindSafe(|| simulate(seed, sabotage)));
        outcome.err().map(|panic| (seed, Panicked::of(&*panic)))
    })
}

#[test]
fn every_rule_that_is_broken_is_found() {
    let mut missed = Vec::new();
    for sabotage in Sabotage::ALL {
        let Some(known) = known(sabotage) else { continue };
        let found = find(sabotage, &known);
        println!("{sabotage:?}: {found:?}");
        missed.extend(found.is_none().then_some(sabotage));
    }
    assert_eq!(missed, [], "the simulation does not find what is broken");
}

#[test]
fn a_seed_has_one_outcome() {
    let summaries = [5, 5].map(|seed| format!("{:?}", simulate(seed, Sabotage::None)));
    assert_eq!(summaries[0], summaries[1]);
}
