//! Large files, heavy load and saturated links.

mod amplification;
mod big_file;
mod counts;
mod fio;
mod network;
mod scale;
mod soak;

use holdfast_tests::room::Suite;

pub(crate) const SUITES: &[Suite] = &[
    ("amplification", amplification::claims),
    ("big_file", big_file::claims),
    ("counts", counts::claims),
    ("fio", fio::claims),
    ("network", network::claims),
    ("scale", scale::claims),
    ("soak", soak::claims),
];
