//! Every part of `cargo xtask scale` meets its targets at its small size. Only the long form runs it.

use holdfast_tests::command::{holdfast_binary, tests_directory};
use holdfast_tests::variables::short_or_long;
use holdfast_tests::wait::seconds;
use holdfast_tests::{Claim, Room, Run, claims};

const LIMIT_SECONDS: u64 = 1200;

const CLAIMS: &[Claim] = &claims![
    1200 => work_follows_change_and_not_size,
];

pub(crate) fn claims() -> Vec<Claim> {
    short_or_long(Vec::new(), CLAIMS.to_vec())
}

fn work_follows_change_and_not_size(room: &mut Room) {
    let bench = Run::new(tests_directory().join("holdfast-bench")).args(["scale", "--small", "--holdfast"]);
    bench.arg(holdfast_binary()).within(&room.local_directory()).limit(seconds(LIMIT_SECONDS)).ok();
}
