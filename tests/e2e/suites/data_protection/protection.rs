//! Quotas, the trash, snapshots, replication and backups together, against the model in `protection/`.

use holdfast_tests::variables::short_or_long;
use holdfast_tests::wait::seconds;
use holdfast_tests::{Claim, Room, claims, random, suite_folder};

const CLAIMS: &[Claim] = &claims![1520 => random_commands_agree_with_the_model];
/// The suite `s3` has examples of these commands.
const LONG_CLAIMS: &[Claim] = &claims![1520 => commands_on_prefixes_agree_with_the_model];

pub(crate) fn claims() -> Vec<Claim> {
    [CLAIMS, short_or_long(&[], LONG_CLAIMS)].concat()
}

fn random_commands_agree_with_the_model(_: &mut Room) {
    run("model");
}

fn commands_on_prefixes_agree_with_the_model(_: &mut Room) {
    run("buckets");
}

fn run(name: &str) {
    let seed = random::fresh("steps").bits().to_string();
    eprintln!("{}", crate::pytest::command(&suite_folder!(), name).env("SEED", seed).limit(seconds(1500)).ok());
}
