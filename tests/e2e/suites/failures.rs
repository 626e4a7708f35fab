//! Failures of disks, nodes, hosts, zones and clocks.

mod clocks;
mod crash;
mod disk_errors;
mod disk_outages;
mod file_corruption;
mod hosts;
mod node_failures;
mod outages;
mod returning_disks;
mod shard_corruption;
mod zones;

use holdfast_tests::room::Suite;

pub(crate) const SUITES: &[Suite] = &[
    ("clocks", clocks::claims),
    ("crash", crash::claims),
    ("disk_errors", disk_errors::claims),
    ("disk_outages", disk_outages::claims),
    ("file_corruption", file_corruption::claims),
    ("hosts", hosts::claims),
    ("node_failures", node_failures::claims),
    ("outages", outages::claims),
    ("returning_disks", returning_disks::claims),
    ("shard_corruption", shard_corruption::claims),
    ("zones", zones::claims),
];
