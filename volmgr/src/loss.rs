//! Disks that are to be replaced (D10): one that failed for good, at once; one that is away, or whose node is silent, after the grace
//! period. None for silence while so much is silent that a network, a host, a rack or a zone is more likely to be back soon than lost. Pure:
//! times are passed in.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_common::DiskId;

use crate::liveness::LIVENESS_DEADLINE_MS;
use crate::placement::Place;
use crate::state::HealingSettings;

/// Of the datanodes that hold data one in so many may be silent.
const SILENT_ONE_IN: usize = 3;

/// A datanode, by its last heartbeat.
#[derive(Clone, Debug)]
pub(crate) struct Datanode<'a> {
    pub(crate) place: Place<'a>,
    pub(crate) is_silent: bool,
    /// A disk of it is a member of a block group.
    pub(crate) holds_data: bool,
    pub(crate) disks: Vec<KnownDisk>,
}

/// A disk of a datanode.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KnownDisk {
    pub(crate) disk: DiskId,
    pub(crate) health: Health,
    /// Time since it was in service last; it never reaches back before the volume manager's start.
    pub(crate) missed_ms: u64,
}

/// Health of a disk, as its node reported it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Health {
    Serving,
    /// Out of service, and may come back as it was.
    Away,
    /// Out of service for good.
    Failed,
}

/// Outcome of a judgement.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Losses {
    pub(crate) lost: BTreeSet<DiskId>,
    pub(crate) held_back: Option<HeldBack>,
}

/// Reason why disks are not replaced, in a sentence.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum HeldBack {
    #[error("healing is paused")]
    Paused,
    /// Silence alone counts for nothing then.
    #[error(
        "{silent} of {all} datanodes with data are offline, more than a third: a network partition is more likely than a permanent failure"
    )]
    ManySilent { silent: usize, all: usize },
    /// Silence alone counts for nothing then.
    #[error(
        "all {datanodes} datanodes of {kind} {name} are offline: a temporary outage of the {kind} is more likely than a permanent failure"
    )]
    DomainSilent { kind: &'static str, name: String, datanodes: usize },
}

/// Finds the disks that are lost.
#[must_use]
pub(crate) fn judge(datanodes: &[Datanode<'_>], healing: &HealingSettings) -> Losses {
    if healing.paused {
        return Losses { lost: BTreeSet::new(), held_back: Some(HeldBack::Paused) };
    }
    let held_back = brake(datanodes);
    let patience_ms = patience_ms(healing);
    let is_lost = |node: &Datanode<'_>, disk: &KnownDisk| match disk.health {
        Health::Failed => true,
        _ if node.is_silent => held_back.is_none() && disk.missed_ms > patience_ms,
        Health::Away => disk.missed_ms > patience_ms,
        Health::Serving => false,
    };
    let lost_of = |node: &Datanode<'_>| -> Vec<DiskId> {
        node.disks.iter().filter(|disk| is_lost(node, disk)).map(|disk| disk.disk).collect()
    };
    Losses { lost: datanodes.iter().flat_map(lost_of).collect(), held_back }
}

/// Time that a disk may be missed.
pub(crate) fn patience_ms(healing: &HealingSettings) -> u64 {
    LIVENESS_DEADLINE_MS.saturating_add(healing.grace_ms())
}

/// Datanodes of one failure domain.
#[derive(Clone, Copy, Debug, Default)]
struct Domain {
    datanodes: usize,
    silent: usize,
    holders: usize,
}

/// Reason to take nobody's silence for a loss.
fn brake(datanodes: &[Datanode<'_>]) -> Option<HeldBack> {
    let holders = || datanodes.iter().filter(|node| node.holds_data);
    let (silent, all) = (holders().filter(|node| node.is_silent).count(), holders().count());
    if silent * SILENT_ONE_IN > all {
        return Some(HeldBack::ManySilent { silent, all });
    }
    let zones = silent_domain(datanodes, "zone", |place| (place.zone, Place::default()));
    let racks = || silent_domain(datanodes, "rack", |place| (place.rack, Place { host: "", ..place }));
    zones.or_else(racks).or_else(|| silent_domain(datanodes, "host", |place| (place.host, place)))
}

/// A domain of this kind, among others, with several datanodes that hold data, of which none answers. `key` gives its name, and where that holds.
/// Datanodes that have none are in no such domain.
fn silent_domain<'a>(
    datanodes: &[Datanode<'a>],
    kind: &'static str,
    key: impl Fn(Place<'a>) -> (&'a str, Place<'a>),
) -> Option<HeldBack> {
    let mut domains: BTreeMap<(&str, Place<'a>), Domain> = BTreeMap::new();
    for node in datanodes {
        let domain = domains.entry(key(node.place)).or_default();
        domain.datanodes += 1;
        domain.silent += usize::from(node.is_silent);
        domain.holders += usize::from(node.holds_data);
    }
    let is_down = |domain: &Domain| domains.len() > 1 && domain.silent == domain.datanodes && domain.holders > 1;
    let ((name, _), domain) = domains.iter().find(|((name, _), domain)| !name.is_empty() && is_down(domain))?;
    Some(HeldBack::DomainSilent { kind, name: (*name).to_owned(), datanodes: domain.datanodes })
}

#[cfg(test)]
mod tests;
