//! The checks of the simulation find each injected bug: what they do not find they do not prove.

use std::panic::{AssertUnwindSafe, catch_unwind};

use super::scenario::Scenario;
use super::seeds::simulate;
use crate::Sabotage;
use crate::stop::Panicked;

/// Most seeds of one search. Each scenario finds its bug within about twenty.
const SEARCH_SEEDS_MAX: u64 = 500;
const MIXED: Scenario = Scenario::Mixed { is_managed: false, is_sleepy: false };
const MANAGED: Scenario = Scenario::Mixed { is_managed: true, is_sleepy: false };
const TWO_LEASES: &str = "have a lease at the same time";

/// The scenario that provokes a bug, and a part of the message of the check that it fails.
fn recipe(sabotage: Sabotage) -> Option<(Scenario, &'static str)> {
    Some(match sabotage {
        // These replicas carry no more than one batch forward, never serve on new disks, and delete nothing on full ones. Whole
        // clusters find these.
        Sabotage::None | Sabotage::CarryCountedInParts | Sabotage::MissingLogMade | Sabotage::FreeingRefused => {
            return None;
        }
        Sabotage::AnswersBeforeSync => (MIXED, "is out of range"),
        Sabotage::LaterRecordsAcknowledged => (MIXED, "is out of range"),
        Sabotage::FailedSyncRetried => (MIXED, "of the log is damaged"),
        Sabotage::VotesUnwritten => (MIXED, "term should be set"),
        Sabotage::ReadsWithoutQuorum => (MIXED, "was visible before"),
        Sabotage::TailNotRewritten => (MIXED, "the log contradicts itself"),
        Sabotage::ChecksumsIgnored => (MIXED, "of the log is damaged"),
        Sabotage::NeededSegmentsRecycled => (MIXED, "the log contradicts itself"),
        Sabotage::SnapshotUnsynced => (MIXED, "the snapshot is damaged"),
        Sabotage::AppliedAgain => (MIXED, "Broken { index"),
        Sabotage::LoneLeaseKept => (MANAGED, "this was not carried out"),
        Sabotage::InstalledEntriesKept => (Scenario::Isolation, "contradicts its snapshot"),
        Sabotage::LeaseOutlivesPatience => (Scenario::Isolation, TWO_LEASES),
        Sabotage::RestartedVotesAtOnce => (Scenario::VoterRestarts, TWO_LEASES),
        Sabotage::LeaseKeptAsleep | Sabotage::WokenVotesAtOnce => (Scenario::VoterSleeps, TWO_LEASES),
        Sabotage::HandedOverUnderLease => (Scenario::DeafHandOver, TWO_LEASES),
    })
}

/// The first seed whose run fails with the symptom. The same run without the bug must pass.
fn find(sabotage: Sabotage, scenario: Scenario, symptom: &str) -> Option<u64> {
    let first = super::seeds::number("HOLDFAST_FIRST").unwrap_or(1);
    let finds = |seed: &u64| {
        let outcome = catch_unwind(AssertUnwindSafe(|| simulate(*seed, scenario, sabotage)));
        outcome.is_err_and(|panic| Panicked::of(&*panic).0.contains(symptom))
    };
    let seed = (first..first + SEARCH_SEEDS_MAX).find(finds)?;
    simulate(seed, scenario, Sabotage::None);
    Some(seed)
}

#[test]
fn every_rule_that_is_broken_is_found() {
    let mut missed = Vec::new();
    for sabotage in Sabotage::ALL {
        let Some((scenario, symptom)) = recipe(sabotage) else { continue };
        let found = find(sabotage, scenario, symptom);
        println!("{sabotage:?}: seed {found:?}");
        missed.extend(found.is_none().then_some(sabotage));
    }
    assert_eq!(missed, [], "the simulation does not find what is broken");
}

#[test]
fn a_seed_has_one_outcome() {
    let summaries = [5, 5].map(|seed| format!("{:?}", simulate(seed, Scenario::of(seed), Sabotage::None)));
    assert_eq!(summaries[0], summaries[1]);
}
