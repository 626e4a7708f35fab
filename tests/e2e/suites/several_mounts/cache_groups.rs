//! Cache groups. Each script of `cache_groups/` is one story, in which the cluster and each member have a network of their own.

use holdfast_tests::hosts::Hosts;
use holdfast_tests::variables::short_or_long;
use holdfast_tests::{Claim, Room, claims, suite_folder};

const CLAIMS: &[Claim] = &claims![
    580 => a_group_fetches_data_once_and_no_read_needs_a_member,
];

const LONG_CLAIMS: &[Claim] = &claims![
    900 => a_group_fetches_an_object_once,
    900 => relays_serve_what_a_crowd_wants,
    900 => restricted_credentials_and_gateways_share_encrypted_data,
];

pub(crate) fn claims() -> Vec<Claim> {
    [CLAIMS, short_or_long(&[][..], LONG_CLAIMS)].concat()
}

fn run(script: &str) {
    let mut hosts = Hosts::new(1);
    let host = hosts.host(1);
    host.placeholders.push(("SUITE", suite_folder!().display().to_string()));
    host.ok(&format!(r#"PATH=$PWD:$PATH; set -x; . "$SUITE/site.sh"; . "$SUITE/{script}.sh""#));
}

fn a_group_fetches_data_once_and_no_read_needs_a_member(_: &mut Room) {
    run("reads");
}

fn a_group_fetches_an_object_once(_: &mut Room) {
    run("store");
}

fn relays_serve_what_a_crowd_wants(_: &mut Room) {
    run("crowd");
}

fn restricted_credentials_and_gateways_share_encrypted_data(_: &mut Room) {
    run("kinds");
}
