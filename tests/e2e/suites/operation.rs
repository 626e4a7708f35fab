//! Setting up, running and monitoring a cluster and its mounts.

mod bad_input;
pub(crate) mod bench;
mod daily;
pub(crate) mod drill;
mod handover;
mod lifecycle;
mod mistakes;
mod mounting;
mod output;
mod setup;
mod shutdown;
mod status;
pub(crate) mod systemd;

use holdfast_tests::room::Suite;

pub(crate) const SUITES: &[Suite] = &[
    ("bad_input", bad_input::claims),
    ("bench", bench::claims),
    ("daily", daily::claims),
    ("drill", drill::claims),
    ("handover", handover::claims),
    ("lifecycle", lifecycle::claims),
    ("mistakes", mistakes::claims),
    ("mounting", mounting::claims),
    ("output", output::claims),
    ("setup", setup::claims),
    ("shutdown", shutdown::claims),
    ("status", status::claims),
    ("systemd", systemd::claims),
];
