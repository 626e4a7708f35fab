//! Several mounts that use the same files.

pub(crate) mod coherence;
mod recalls;
mod sharing;
mod two_mounts;

use holdfast_tests::room::Suite;

pub(crate) const SUITES: &[Suite] = &[
    ("coherence", coherence::claims),
    ("recalls", recalls::claims),
    ("sharing", sharing::claims),
    ("two_mounts", two_mounts::claims),
];
