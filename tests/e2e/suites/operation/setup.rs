//! `holdfast setup` and `holdfast host can-stop`, on hosts whose `systemctl` is a script. The suite `systemd` has the real one.

use holdfast_tests::hosts::Hosts;
use holdfast_tests::{Claim, Room, claims, manual, suite_folder, variables};

const CLAIMS: &[Claim] = &claims![
    400 => one_command_sets_up_each_host_and_a_restart_waits_until_it_is_safe,
];
const LONG_CLAIMS: &[Claim] = &claims![
    120 => a_host_that_was_set_up_is_administered_after_a_restore,
    600 => a_setup_that_is_killed_again_and_again_ends_in_one_cluster,
];

pub(crate) fn claims() -> Vec<Claim> {
    variables::short_or_long(CLAIMS.to_vec(), [CLAIMS, LONG_CLAIMS].concat())
}

fn script(name: &str) -> String {
    suite_folder!().join(name).display().to_string()
}

fn installed(count: usize) -> Hosts {
    let mut hosts = Hosts::new(count);
    hosts.follow(manual::INSTALL_BINARY);
    let systemctl = script("systemctl.sh");
    let mut roots = Vec::new();
    for number in 1..=count {
        hosts.host(number).ok(&format!("install '{systemctl}' /usr/bin/systemctl; mkdir /srv/disk{{1,2}}"));
        roots.push(hosts.host(number).path("").display().to_string());
    }
    hosts.host(1).placeholders.push(("ROOTS", roots.join(" ")));
    hosts
}

/// Runs functions of `setup/steps.sh` on host 1.
fn run(hosts: &mut Hosts, steps: &str) {
    hosts.host(1).ok(&format!(". '{}'; {steps}", script("steps.sh")));
}

fn one_command_sets_up_each_host_and_a_restart_waits_until_it_is_safe(_: &mut Room) {
    let hosts = &mut installed(4);
    run(hosts, "refusals_and_a_dry_run_change_nothing");
    hosts.follow(manual::SETUP);
    run(hosts, "repeating_changes_nothing; a_client_refuses_mistakes");
    run(hosts, "a_second_credential_serves_only_its_own_mount; a_new_disk_is_to_be_mounted_and_configured");
    hosts.follow(manual::RESTART_HOST);
    run(hosts, "no_second_host_can_stop; a_host_without_its_state_founds_no_cluster");
    if variables::short_or_long(false, true) {
        run(hosts, "a_reinstalled_host_replaces_its_former_nodes");
    }
}

fn a_host_that_was_set_up_is_administered_after_a_restore(_: &mut Room) {
    run(&mut installed(1), "remove_the_service_and_its_user; a_restore_provides_an_admin_credential");
}

fn a_setup_that_is_killed_again_and_again_ends_in_one_cluster(_: &mut Room) {
    run(&mut installed(5), "interrupted_setups_complete; an_unlisted_host_adds_disks; restarts_interrupt_no_writer");
}
