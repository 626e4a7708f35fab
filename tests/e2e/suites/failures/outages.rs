//! Programs on a host whose network goes silent: they pause, and continue with nothing lost.

use holdfast_tests::hosts::Hosts;
use holdfast_tests::variables::short_or_long;
use holdfast_tests::wait::{self, seconds};
use holdfast_tests::{Claim, Room, claims, suite_folder};
use nix::sys::signal::Signal;

const CLAIMS: &[Claim] = &claims![
    900 => programs_on_a_hard_mount_outlast_outages_and_changes_of_leader,
    300 => a_silent_mount_gives_way_only_where_it_is_needed,
    300 => reads_wait_for_datanodes_and_a_path_that_loses_large_packets_is_avoided,
];
const CLIENT: usize = 4;

pub(crate) fn claims() -> Vec<Claim> {
    CLAIMS.to_vec()
}

/// Runs shell code with the functions of `outages/client.sh`.
fn on(hosts: &mut Hosts, number: usize, line: &str) -> String {
    hosts.host(number).ok(&format!("set -e; . {}/client.sh; {line}", suite_folder!().display()))
}

fn isolate_client(hosts: &Hosts) {
    hosts.set_cuts(&Vec::from_iter((1..CLIENT).flat_map(|server| [(server, CLIENT), (CLIENT, server)])));
}

fn wait_for_suspensions(hosts: &mut Hosts, count: &str) {
    let query = "holdfast client list photos --json | jq 'map(select(.suspended_ms != null)) | length'";
    wait::for_state("so many sessions are suspended", seconds(60), || hosts.host(1).run(query).stdout.trim() == count);
}

fn programs_on_a_hard_mount_outlast_outages_and_changes_of_leader(_: &mut Room) {
    let mut hosts = Hosts::brought_up(CLIENT);
    on(&mut hosts, CLIENT, "remount hard; start_programs; await_progress");
    for (outage_s, changes_leader) in short_or_long(&[(14, true)][..], &[(7, false), (30, true), (300, false)]) {
        isolate_client(&hosts);
        if *changes_leader {
            let leader = on(&mut hosts, 1, "leader").trim().parse().unwrap();
            hosts.host(leader).end(Signal::SIGTERM);
            hosts.host(leader).start();
        }
        // The time itself is the fault.
        std::thread::sleep(seconds(*outage_s));
        hosts.host(1).ok(&format!("holdfast snapshot create photos after-{outage_s}"));
        hosts.set_cuts(&[]);
        eprintln!("outage of {outage_s} s: {}", on(&mut hosts, CLIENT, "await_progress").trim());
    }
    on(&mut hosts, CLIENT, "stop_programs");
}

fn a_silent_mount_gives_way_only_where_it_is_needed(_: &mut Room) {
    let mut hosts = Hosts::brought_up(CLIENT);
    hosts.type_in(1, "holdfast credential create second --volume photos --out second.pem");
    on(&mut hosts, 1, "mkdir /mnt/second; holdfast mount 10.0.0.1/photos /mnt/second -o credential=second.pem");
    on(&mut hosts, 1, "cd /mnt/second; mkdir kept taken; echo old | tee kept/read > taken/read");
    on(&mut hosts, CLIENT, "remount hard; hold_files /mnt/photos/kept; start_victim /mnt/photos/victim");
    on(&mut hosts, CLIENT, "mkdir /mnt/strict; holdfast mount 10.0.0.1/photos /mnt/strict -o strictlocks");
    on(&mut hosts, CLIENT, "hold_files /mnt/strict/taken");
    hosts.type_in(1, "holdfast credential create revoked --volume photos --out revoked.pem");
    hosts.type_in(1, "scp -p revoked.pem 10.0.0.4:revoked.pem");
    on(&mut hosts, CLIENT, "mkdir /mnt/revoked; holdfast mount 10.0.0.1/photos /mnt/revoked -o credential=revoked.pem");
    on(&mut hosts, 1, "holdfast snapshot create photos held");
    on(&mut hosts, CLIENT, "mkdir /mnt/held; holdfast mount 10.0.0.1/photos/.snapshots/held /mnt/held");
    isolate_client(&hosts);
    wait_for_suspensions(&mut hosts, "4");
    on(&mut hosts, 1, "holdfast snapshot delete photos held --yes");
    wait_for_suspensions(&mut hosts, "3");
    on(&mut hosts, 1, "holdfast credential revoke revoked");
    wait_for_suspensions(&mut hosts, "2");
    on(&mut hosts, CLIENT, "kill_victim");
    on(&mut hosts, 1, "cd /mnt/second; echo new > kept/read; flock -n taken/lock true");
    hosts.set_cuts(&[]);
    assert_eq!(on(&mut hosts, CLIENT, "resume_holder /mnt/photos/kept"), "new removed synced wrote\n");
    assert_eq!(on(&mut hosts, 1, "flock -nE 9 /mnt/second/kept/lock true || echo $?"), "9\n");
    on(&mut hosts, CLIENT, "ls /mnt/strict/taken; cat /mnt/strict/taken/read");
    for _ in 0..2 {
        hosts.host(CLIENT).refuses("touch /mnt/strict/other", "Read-only file system");
        hosts.host(CLIENT).ok("holdfast upgrade-mount /mnt/strict");
    }
}

fn reads_wait_for_datanodes_and_a_path_that_loses_large_packets_is_avoided(_: &mut Room) {
    let mut hosts = Hosts::brought_up(CLIENT);
    on(&mut hosts, CLIENT, "write_files 1; remount soft; mkdir /mnt/brief");
    on(&mut hosts, CLIENT, "holdfast mount 10.0.0.1/photos /mnt/brief -o timeout=2s; drop tcp dport '{ 7402, 7403 }'");
    on(&mut hosts, CLIENT, "(cmp pattern /mnt/photos/1; echo $? > compared) > /dev/null 2>&1 &");
    hosts.host(CLIENT).refuses("cat /mnt/brief/1", "Input/output error");
    on(&mut hosts, CLIENT, "test ! -e compared; drop ip daddr 10.0.0.0; await test -s compared; grep -x 0 compared");

    on(&mut hosts, CLIENT, "drop tcp dport '{ 7402, 7403 }'; write_files 1 & sleep 3; drop ip daddr 10.0.0.0; wait $!");

    let bad = on(&mut hosts, 1, "leader").trim().parse::<usize>().unwrap() % 3 + 1;
    on(&mut hosts, CLIENT, &format!("drop ip daddr 10.0.0.{bad} meta length gt 1000; write_files 20"));
    let is_named = |status: String| status.contains(&format!("10.0.0.{bad}"));
    let problems = "holdfast status --json | jq .problems";
    wait::for_state("status names the server", seconds(60), || is_named(hosts.host(1).run(problems).stdout));
}
