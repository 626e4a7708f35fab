//! Capacity, fault tolerance and durability of a layout on hypothetical disks. `docs/internals/placement.md` describes the model. Pure.

mod resources;

use std::time::Duration;

use holdfast_common::limits::{HOST_REBUILD_FREE_PERCENT, SETS_PER_DISK, disk_reserve_bytes};
use holdfast_proto::control::FailureDomain;
use holdfast_proto::storage::Layout;

pub use self::resources::{Amount, Figure};
use crate::survival::{Survival, Tolerance};

const YEAR_S: f64 = 365.25 * 86_400.0;
/// Assumed time to copy a table to a spare metanode.
pub const TABLE_COPY_TIME: Duration = Duration::from_secs(600);

/// A volume that fills a cluster of equal disks.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Its code and zones.
    pub layout: Layout,
    /// Shards of a chunk, and replicas of the table, are in different domains of this kind.
    pub domain: FailureDomain,
    /// Replicas of the table.
    pub replicas_count: u32,
    /// Data disks of all zones together.
    pub disks_count: u32,
    /// Size of each.
    pub disk_bytes: u64,
    /// Hosts over which the disks are spread evenly, if known.
    pub hosts_count: Option<u32>,
    /// Expected failures of one disk in a year.
    pub failures_per_year: f64,
    /// Time from a failure to the start of the rebuild.
    pub grace: Duration,
    /// Rate at which the contents of a lost disk are restored.
    pub rebuild_bytes_per_s: u64,
    /// Further file data, in object stores.
    pub store_bytes: u64,
}

/// The properties of a [`Plan`].
#[derive(Clone, Copy, Debug)]
pub struct Estimate {
    /// Size of all disks.
    pub raw_bytes: u64,
    /// File data that fits, in full stripes.
    pub usable_bytes: u64,
    /// Whether a lost disk can be rebuilt without adding one.
    pub has_spare: bool,
    /// Tolerated failures.
    pub survival: Survival,
    /// Time from the failure of a full disk to full redundancy.
    pub repair_time: Duration,
    /// Probability of losing any chunk within a year.
    pub data_loss: f64,
    /// Probability of losing a majority of the table's replicas within a year.
    pub quorum_loss: f64,
}

/// An impossible plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum PlanError {
    #[error(
        "the code does not fit {0} zones: K+M must be a multiple of {0}, with at most M shards in a zone \
         (examples: 6+6 or 15+12 over three zones, 6+12 or 16+22 over two)"
    )]
    Zones(u32),
    #[error("a code over zones has several shards in each, so its failure domain must be disk, host or rack")]
    Domain,
    #[error("the code needs at least {0} disks")]
    TooFewDisks(u32),
    #[error("the code needs at least {0} hosts, unless its failure domain is disk")]
    TooFewHosts(u32),
    #[error("each host needs at least one disk")]
    TooManyHosts,
    #[error("the disks must have a total size above 0 and below 16 EiB")]
    Size,
    #[error("the rebuild rate must be above 0")]
    Rate,
    #[error("the disk speed must be above 0")]
    Speed,
}

impl Plan {
    /// Checks the plan and applies the model.
    pub fn estimate(&self) -> Result<Estimate, PlanError> {
        let (layout, width, has_zones) = (&self.layout, self.layout.width(), self.layout.zones_count > 0);
        if !layout.is_valid() {
            return Err(PlanError::Zones(layout.zones_count));
        } else if has_zones && self.domain == FailureDomain::Zone {
            return Err(PlanError::Domain);
        } else if self.disks_count < width {
            return Err(PlanError::TooFewDisks(width));
        } else if self.hosts_count.is_some_and(|count| count < width) && self.domain != FailureDomain::Disk {
            return Err(PlanError::TooFewHosts(width));
        } else if self.hosts_count > Some(self.disks_count) {
            return Err(PlanError::TooManyHosts);
        }
        let raw_bytes =
            self.disk_bytes.checked_mul(self.disks_count.into()).filter(|it| *it > 0).ok_or(PlanError::Size)?;
        // The smallest zone limits the others.
        let used_count = self.disks_count - self.disks_count % layout.zones_count.max(1);
        let writable_bytes = (self.disk_bytes - disk_reserve_bytes(self.disk_bytes)) * u64::from(used_count);
        let rebuild_s = self.disk_bytes.checked_div(self.rebuild_bytes_per_s).ok_or(PlanError::Rate)?;
        let repair_time = self.grace.saturating_add(Duration::from_secs(rebuild_s.max(1)));
        // Both are upper bounds: sets of disks overlap in a small cluster, and few failures share a set in a large one.
        let sets_count = SETS_PER_DISK as f64 * f64::from(self.disks_count) / f64::from(width);
        // Each zone has that many sets, and a block group combines one of each.
        let sets_count = sets_count.powf(layout.zones_count.max(1).into());
        let in_a_set = sets_count * self.losses_per_year(width, layout.parity_shards, repair_time);
        let anywhere = self.losses_per_year(self.disks_count, layout.parity_shards, repair_time);
        let table_time = self.grace.saturating_add(TABLE_COPY_TIME);
        let at_least_one = |expected: f64| -(-expected).exp_m1();
        Ok(Estimate {
            raw_bytes,
            usable_bytes: writable_bytes / u64::from(width) * u64::from(layout.data_shards),
            has_spare: used_count > width,
            survival: Survival {
                data: Tolerance::of_layout(layout, self.domain),
                metadata: Tolerance::of_planned_replicas(self.replicas_count, self.domain, has_zones),
            },
            repair_time,
            data_loss: at_least_one(in_a_set.min(anywhere)),
            quorum_loss: at_least_one(self.losses_per_year(self.replicas_count, self.replicas_count / 2, table_time)),
        })
    }

    /// How full the disks may be, in percent, for the rest of its zone to take a dead host's data.
    /// `None` unless shards are on different hosts, and a host is spare.
    pub fn host_rebuild_fill_percent(&self) -> Option<u64> {
        let zones_count = self.layout.zones_count.max(1);
        let hosts_count = self.hosts_count? / zones_count;
        let has_spare = hosts_count * zones_count > self.layout.width() && self.domain != FailureDomain::Disk;
        has_spare.then(|| (100 - HOST_REBUILD_FREE_PERCENT) * u64::from(hosts_count - 1) / u64::from(hosts_count))
    }

    /// The rate at which one of `count` disks fails while `tolerated` others are under repair.
    fn losses_per_year(&self, count: u32, tolerated: u32, repair_time: Duration) -> f64 {
        let under_repair = self.failures_per_year * repair_time.as_secs_f64() / YEAR_S;
        let others: f64 = (1..=tolerated).map(|n| under_repair * f64::from(count - n) / f64::from(n)).product();
        f64::from(count) * self.failures_per_year * others.min(1.0)
    }
}

impl Estimate {
    /// Probability of either loss within a year.
    pub fn loss(&self) -> f64 {
        self.data_loss + self.quorum_loss - self.data_loss * self.quorum_loss
    }
}

/// The leading nines of the durability that corresponds to a probability of loss.
pub fn nines(loss: f64) -> u64 {
    (1..=-f64::MIN_10_EXP).take_while(|digits| loss <= 10_f64.powi(-digits)).count() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A disk is under repair for a thousandth of a year.
    pub(super) fn plan((data_shards, parity_shards, zones_count): (u32, u32, u32), disks_count: u32) -> Plan {
        Plan {
            layout: Layout { data_shards, parity_shards, zones_count, ..Layout::default() },
            domain: FailureDomain::Host,
            replicas_count: 5,
            disks_count,
            disk_bytes: 1004 << 30,
            hosts_count: None,
            store_bytes: 0,
            failures_per_year: 0.01,
            grace: Duration::from_secs_f64(YEAR_S / 1000.0 - 1004.0),
            rebuild_bytes_per_s: 1 << 30,
        }
    }

    fn estimate(code: (u32, u32, u32), disks_count: u32) -> Result<Estimate, PlanError> {
        plan(code, disks_count).estimate()
    }

    #[test]
    fn losses_match_the_closed_forms() {
        // A mirror loses data at 2 f^2 t. One set of 4+2 does at 6 f * 10 (f t)^2, and 600 disks form 1600 sets.
        for (code, disks, expected, digits) in
            [((1, 1, 0), 2, 2e-7, 6), ((4, 2, 0), 6, 6e-11, 10), ((4, 2, 0), 600, 9.6e-8, 7)]
        {
            let loss = estimate(code, disks).unwrap().data_loss;
            assert!((loss / expected - 1.0).abs() < 1e-4 && nines(loss) == digits, "{code:?} {disks}: {loss}");
        }
    }

    #[test]
    fn the_smallest_zone_limits_the_capacity() {
        let [uneven, even] = [14, 15].map(|disks| estimate((6, 6, 3), disks).unwrap());
        assert_eq!([uneven, even].map(|it| (it.usable_bytes >> 30, it.has_spare)), [(6000, false), (7500, true)]);
        assert_eq!(even.survival.overall().to_string(), "1 zone or 2 hosts");
    }

    #[test]
    fn hosts_limit_the_code_and_the_fill() {
        let on = |count, code| Plan { hosts_count: Some(count), ..plan(code, 240) };
        assert_eq!(on(20, (18, 4, 0)).estimate().unwrap_err(), PlanError::TooFewHosts(22));
        assert_eq!(on(241, (4, 2, 0)).estimate().unwrap_err(), PlanError::TooManyHosts);
        let fills = [(4, 2, 0), (6, 6, 3), (16, 4, 0)].map(|code| on(20, code).host_rebuild_fill_percent());
        assert_eq!(fills, [Some(85), Some(75), None]);
    }

    #[test]
    fn impossible_layouts_are_refused() {
        assert_eq!(estimate((4, 2, 2), 6).unwrap_err(), PlanError::Zones(2));
        assert_eq!(estimate((4, 2, 0), 5).unwrap_err(), PlanError::TooFewDisks(6));
    }
}
