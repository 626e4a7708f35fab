//! The daily questions of an administrator and of a user. Each script of `daily/` is one story, on a host of its own.

use holdfast_tests::hosts::Hosts;
use holdfast_tests::{Claim, Room, claims, suite_folder};

const CLAIMS: &[Claim] = &claims![
    300 => find_and_du_agree_with_findutils,
    300 => unused_files_go_to_the_trash_and_deleted_snapshots_free_what_was_promised,
    300 => users_see_their_limits_and_their_past,
    300 => the_users_of_a_mount_share_its_rate_limit,
    300 => top_names_a_storm_and_a_limit_for_its_user_ends_it,
    600 => scheduled_backups_outlast_kills_outages_and_their_cluster,
    500 => lost_files_come_back_in_place_and_snapshots_stay,
    400 => only_unplanned_outages_reach_the_webhooks,
];

pub(crate) fn claims() -> Vec<Claim> {
    CLAIMS.to_vec()
}

fn run(script: &str) {
    let mut hosts = Hosts::new(1);
    let host = hosts.host(1);
    host.placeholders.push(("SUITE", suite_folder!().display().to_string()));
    host.ok(&format!(r#"for it in ../../prelude common {script}; do . "$SUITE/$it.sh"; done"#));
}

fn find_and_du_agree_with_findutils(_: &mut Room) {
    run("find");
}

fn unused_files_go_to_the_trash_and_deleted_snapshots_free_what_was_promised(_: &mut Room) {
    run("space");
}

fn users_see_their_limits_and_their_past(_: &mut Room) {
    run("limits");
}

fn the_users_of_a_mount_share_its_rate_limit(_: &mut Room) {
    run("shares");
}

fn top_names_a_storm_and_a_limit_for_its_user_ends_it(_: &mut Room) {
    run("top");
}

fn scheduled_backups_outlast_kills_outages_and_their_cluster(_: &mut Room) {
    run("backups");
}

fn lost_files_come_back_in_place_and_snapshots_stay(_: &mut Room) {
    run("lost");
}

fn only_unplanned_outages_reach_the_webhooks(_: &mut Room) {
    run("alerts");
}
