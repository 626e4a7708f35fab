//! Several mounts that use the same files.

mod cache_groups;
pub(crate) mod coherence;
mod recalls;
mod sharing;
mod two_mounts;

use holdfast_tests::room::Suite;

pub(crate) const SUITES: &[Suite] = &[
    ("cache_groups", cache_groups::claims),
    ("coherence", coherence::claims),
    ("recalls", recalls::claims),
    ("sharing", sharing::claims),
    ("two_mounts", two_mounts::claims),
];
