//! Random numbers that a seed decides: a failing test prints its seed and can be run again.

use crate::variables;
pub use holdfast_common::Random;

/// The seed of every run that does not choose one.
const FIXED_SEED: u64 = 1_397_031_775;

/// A new generator, seeded with `HOLDFAST_TEST_SEED` or else the fixed seed. The seed is printed.
///
/// # Panics
/// If the variable is not a number.
#[must_use]
pub fn fresh(what: &str) -> Random {
    let seed = std::env::var(variables::SEED).map_or(FIXED_SEED, |text| text.parse().expect("a seed is a number"));
    eprintln!("{what}: {}={seed}", variables::SEED);
    Random::new(seed)
}
