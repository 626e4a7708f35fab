//! The web console. The tests are in `console/`, in JavaScript, because they drive Chromium with Playwright.

use holdfast_tests::cluster::room_directory;
use holdfast_tests::command::holdfast_binary;
use holdfast_tests::variables::short_or_long;
use holdfast_tests::wait::seconds;
use holdfast_tests::{Claim, Room, Run, claims, suite_folder};

const CLAIMS: &[Claim] = &claims![
    620 => an_admin_runs_a_cluster_from_a_browser,
    620 => logins_roles_and_origins_are_enforced,
    620 => an_s3_key_browses_its_objects,
    620 => people_log_in_at_their_issuer,
];
/// The object browser also uploads from a page.
const LONG_CLAIMS: &[Claim] = &claims![
    620 => a_web_application_uploads_to_s3,
];

pub(crate) fn claims() -> Vec<Claim> {
    [CLAIMS, short_or_long(&[], LONG_CLAIMS)].concat()
}

fn node(name: &str) {
    let file = suite_folder!().join(format!("{name}.test.js"));
    let node = Run::new("node").env("HOLDFAST_BIN", holdfast_binary()).within(&room_directory());
    eprintln!("{}", node.arg("--test-reporter=spec").arg(file).limit(seconds(600)).ok());
}

fn an_admin_runs_a_cluster_from_a_browser(_: &mut Room) {
    node("operations");
}

fn a_web_application_uploads_to_s3(_: &mut Room) {
    node("uploads");
}

fn logins_roles_and_origins_are_enforced(_: &mut Room) {
    node("access");
}

fn an_s3_key_browses_its_objects(_: &mut Room) {
    node("objects");
}

fn people_log_in_at_their_issuer(_: &mut Room) {
    node("sso");
}
