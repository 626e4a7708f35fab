//! Clones, rollback, replication and backups. Each test is a script of `mirror/`, which starts its clusters on a host of its own.

use holdfast_tests::hosts::Hosts;
use holdfast_tests::variables::short_or_long;
use holdfast_tests::{Claim, Room, claims, random, suite_folder};

const CLAIMS: &[Claim] = &claims![
    1200 => random_changes_are_cloned_replicated_and_rolled_back,
    300 => an_interrupted_first_round_or_promotion_can_be_repeated,
    300 => a_replica_is_a_site_to_work_from,
    300 => a_rollback_checks_first_and_undoes_renames,
    1200 => backups_restore_random_changes_and_refuse_bad_archives,
];
/// The short form also interrupts rounds and promotions, and clones snapshots. The suite `protection` restores buckets and settings
/// in another cluster.
const LONG_CLAIMS: &[Claim] = &claims![
    300 => refused_and_interrupted_commands_lose_nothing,
    600 => a_replica_stays_whole_while_sender_receiver_and_link_fail,
    300 => interrupted_jobs_continue_where_they_were,
    300 => only_changed_data_crosses_the_link,
    300 => a_rollback_that_lacks_memory_changes_nothing,
    300 => replication_follows_renamed_volumes,
    1200 => a_new_cluster_restores_a_database_and_a_bucket_from_restic,
    300 => postgresql_recovers_on_the_clone_of_a_snapshot_under_load,
];

pub(crate) fn claims() -> Vec<Claim> {
    [CLAIMS, short_or_long(&[], LONG_CLAIMS)].concat()
}

fn run(script: &str) {
    let mut hosts = Hosts::new(1);
    let host = hosts.host(1);
    host.placeholders.extend([
        ("SUITE", suite_folder!().display().to_string()),
        ("SEED", random::fresh(script).bits().to_string()),
        ("ROUNDS", short_or_long(3, 20).to_string()),
        ("CHANGES", short_or_long("30", "100").to_owned()),
    ]);
    eprint!("{}", host.ok(&format!(r#"for it in ../../prelude common {script}; do . "$SUITE/$it.sh"; done"#)));
}

fn random_changes_are_cloned_replicated_and_rolled_back(_: &mut Room) {
    run("random");
}

fn postgresql_recovers_on_the_clone_of_a_snapshot_under_load(_: &mut Room) {
    run("postgresql");
}

fn a_replica_stays_whole_while_sender_receiver_and_link_fail(_: &mut Room) {
    run("failures");
}

fn an_interrupted_first_round_or_promotion_can_be_repeated(_: &mut Room) {
    run("repetition");
}

fn interrupted_jobs_continue_where_they_were(_: &mut Room) {
    run("resumption");
}

fn a_replica_is_a_site_to_work_from(_: &mut Room) {
    run("standby");
}

fn backups_restore_random_changes_and_refuse_bad_archives(_: &mut Room) {
    run("backup");
}

fn a_new_cluster_restores_a_database_and_a_bucket_from_restic(_: &mut Room) {
    run("disaster");
}

fn only_changed_data_crosses_the_link(_: &mut Room) {
    run("traffic");
}

fn a_rollback_checks_first_and_undoes_renames(_: &mut Room) {
    run("rollback");
}

fn a_rollback_that_lacks_memory_changes_nothing(_: &mut Room) {
    run("memory");
}

fn refused_and_interrupted_commands_lose_nothing(_: &mut Room) {
    run("refusals");
}

fn replication_follows_renamed_volumes(_: &mut Room) {
    run("renames");
}
