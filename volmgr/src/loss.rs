//! Disks that are to be replaced (D10): one that failed for good, at once; one that is away, or whose node is silent, after the grace
//! period. A silent host with several datanodes has a longer one, and needs space (decision 15). None is replaced for silence while so
//! much is silent that a network, a rack or a zone is more likely to be back soon than lost. Pure: times are passed in.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_common::DiskId;

use holdfast_common::limits::HOST_REBUILD_FREE_PERCENT;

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
    /// Its outage is planned, and nothing else has failed.
    pub(crate) is_excused: bool,
    /// Time since it was heard, or a wider outage explained its silence.
    pub(crate) absent_ms: u64,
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
    /// The disks of silent hosts that are not lost, with the rest of the host grace period; `None` if they wait for space.
    pub(crate) waiting: BTreeMap<DiskId, Option<u64>>,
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

/// Finds the disks that are lost. `has_space` tells whether the data of a silent host's disk fits elsewhere.
#[must_use]
pub(crate) fn judge(
    datanodes: &[Datanode<'_>],
    healing: &HealingSettings,
    has_space: impl Fn(DiskId) -> bool,
) -> Losses {
    if healing.paused {
        return Losses { held_back: Some(HeldBack::Paused), ..Losses::default() };
    }
    let (patience_ms, host_patience_ms) = (patience_ms(healing), host_patience_ms(healing));
    let hosts = silent_domains(datanodes, |place| (place.host, place));
    let held_back = brake(datanodes).or_else(|| outage("host", &hosts).filter(|_| host_patience_ms.is_none()));
    let mut losses = Losses { held_back, ..Losses::default() };
    for node in datanodes {
        let host = hosts.get(&(node.place.host, node.place));
        let left_ms = host.zip(host_patience_ms).map(|(host, ms)| ms.saturating_sub(host.absent_ms));
        let is_overdue = left_ms == Some(0);
        for disk in &node.disks {
            let is_lost = match disk.health {
                Health::Failed => true,
                _ if node.is_excused || (node.is_silent && losses.held_back.is_some()) => false,
                _ if host.is_some_and(Domain::is_shared) => {
                    let is_lost = is_overdue && has_space(disk.disk);
                    if !is_lost {
                        losses.waiting.insert(disk.disk, left_ms.filter(|_| !is_overdue));
                    }
                    is_lost
                }
                // The last datanode of a host that is being rebuilt gets no new grace period.
                _ if node.is_silent => is_overdue || disk.missed_ms > patience_ms,
                Health::Away => disk.missed_ms > patience_ms,
                Health::Serving => false,
            };
            losses.lost.extend(is_lost.then_some(disk.disk));
        }
    }
    losses
}

/// Totals of disks that can replace each other.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Space {
    /// These three count the disks that take data.
    pub(crate) free_bytes: u128,
    pub(crate) used_bytes: u128,
    pub(crate) slots_count: u128,
    /// The slots of the other disks, which all may have to move.
    pub(crate) displaced_count: u128,
}

impl Space {
    /// The totals that decide for the disks with one label, given those of every label in their zone. If none of these disks takes data,
    /// the slots that can move at all go to the rest of the zone.
    pub(crate) fn or_zone(self, zone: impl Iterator<Item = Self>) -> Self {
        if self.free_bytes + self.used_bytes > 0 {
            return self;
        }
        zone.fold(Self::default(), |sum, it| Self {
            free_bytes: sum.free_bytes + it.free_bytes,
            used_bytes: sum.used_bytes + it.used_bytes,
            slots_count: sum.slots_count + it.slots_count,
            displaced_count: sum.displaced_count + it.displaced_count,
        })
    }

    /// Whether the displaced slots fit. They are taken to be as large as the others, or else as `slot_bytes`: a new leader has
    /// never heard a dead host's usage, and the estimate must fall as the rebuild consumes space.
    pub(crate) fn suffices(&self, slot_bytes: u128) -> bool {
        let needed_bytes = self.used_bytes.checked_div(self.slots_count).unwrap_or(slot_bytes) * self.displaced_count;
        needed_bytes + (self.free_bytes + self.used_bytes) * u128::from(HOST_REBUILD_FREE_PERCENT) / 100
            < self.free_bytes
    }
}

/// Time that a host with several datanodes may be silent; `None` if there is no limit.
pub(crate) fn host_patience_ms(healing: &HealingSettings) -> Option<u64> {
    let grace_ms = healing.host_grace_ms.filter(|ms| *ms > 0)?;
    Some(LIVENESS_DEADLINE_MS.saturating_add(grace_ms).max(patience_ms(healing)))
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
    /// The least of its datanodes'.
    absent_ms: u64,
}

impl Domain {
    fn is_shared(&self) -> bool {
        self.holders > 1
    }
}

/// By name, and the place in which that is unique.
type Domains<'a> = BTreeMap<(&'a str, Place<'a>), Domain>;

/// Reason to take nobody's silence for a loss.
fn brake(datanodes: &[Datanode<'_>]) -> Option<HeldBack> {
    let holders = || datanodes.iter().filter(|node| node.holds_data);
    let (silent, all) = (holders().filter(|node| node.is_silent).count(), holders().count());
    if silent * SILENT_ONE_IN > all {
        return Some(HeldBack::ManySilent { silent, all });
    }
    outage("zone", &silent_domains(datanodes, |place| (place.zone, Place::default())))
        .or_else(|| outage("rack", &silent_domains(datanodes, |place| (place.rack, Place { host: "", ..place }))))
}

fn outage(kind: &'static str, silent: &Domains<'_>) -> Option<HeldBack> {
    let ((name, _), domain) = silent.iter().find(|(_, domain)| domain.is_shared())?;
    Some(HeldBack::DomainSilent { kind, name: (*name).to_owned(), datanodes: domain.datanodes })
}

/// The domains in which no datanode answers, unless there is only one domain. Datanodes without a name for it are in none.
fn silent_domains<'a>(datanodes: &[Datanode<'a>], key: impl Fn(Place<'a>) -> (&'a str, Place<'a>)) -> Domains<'a> {
    let mut domains = Domains::new();
    for node in datanodes {
        let domain = domains.entry(key(node.place)).or_insert(Domain { absent_ms: u64::MAX, ..Domain::default() });
        domain.datanodes += 1;
        domain.silent += usize::from(node.is_silent);
        domain.holders += usize::from(node.holds_data);
        domain.absent_ms = domain.absent_ms.min(node.absent_ms);
    }
    let has_several = domains.len() > 1;
    domains.retain(|(name, _), domain| has_several && !name.is_empty() && domain.silent == domain.datanodes);
    domains
}

#[cfg(test)]
mod tests;
