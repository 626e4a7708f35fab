//! Compatibility with earlier releases and older kernels.

mod golden;
pub(crate) mod kernels;
mod released;
pub(crate) mod upgrade;

use holdfast_tests::room::Suite;

pub(crate) const SUITES: &[Suite] = &[
    ("golden", golden::claims),
    ("kernels", kernels::claims),
    ("released", released::claims),
    ("upgrade", upgrade::claims),
];
