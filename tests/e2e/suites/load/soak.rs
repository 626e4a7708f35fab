//! A brief soak, in the long form only. `cargo xtask soak` runs it for longer, on a release build.

use holdfast_tests::soak::{Options, run};
use holdfast_tests::variables::short_or_long;
use holdfast_tests::wait::seconds;
use holdfast_tests::{Claim, Room, claims, random};

pub(crate) fn claims() -> Vec<Claim> {
    short_or_long(Vec::new(), claims![900 => mixed_load_survives_random_kills_and_leaves_no_shard].to_vec())
}

/// Known findings fail too.
fn mixed_load_survives_random_kills_and_leaves_no_shard(room: &mut Room) {
    let seed = random::fresh("soak").below(1 << 31);
    let findings = run(&Options { duration: seconds(60), seed, directory: room.local_directory() });
    assert!(findings.is_empty(), "{findings:#?}");
}
