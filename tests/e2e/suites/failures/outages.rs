//! Programs on a host whose network goes silent: they pause, and continue with nothing lost.

use holdfast_tests::hosts::Hosts;
use holdfast_tests::variables::short_or_long;
use holdfast_tests::wait::{self, seconds};
use holdfast_tests::{Claim, Room, claims, suite_folder};
use nix::sys::signal::Signal;

const CLAIMS: &[Claim] = &claims![
    900 => programs_on_a_hard_mount_outlast_outages_and_changes_of_leader,
    300 => a_silent_mount_gives_way_only_where_it_is_needed,
    300 => a_new_leader_ends_only_the_silent_sessions_whose_files_are_used,
    300 => followers_relay_to_a_leader_that_a_client_cannot_reach_and_status_names_each_broken_path,
];
/// The short form also has waiting programs, and a path that loses large packets.
const LONG_CLAIMS: &[Claim] = &claims![
    300 => reads_wait_for_datanodes_and_a_path_that_loses_large_packets_is_avoided,
];
const CLIENT: usize = 4;

pub(crate) fn claims() -> Vec<Claim> {
    [CLAIMS, short_or_long(&[], LONG_CLAIMS)].concat()
}

/// Runs shell code with the functions of `outages/client.sh`.
fn on(hosts: &mut Hosts, number: usize, line: &str) -> String {
    hosts.host(number).ok(&format!("set -e; . {}/client.sh; {line}", suite_folder!().display()))
}

fn isolate_client(hosts: &Hosts) {
    hosts.set_cuts(&Vec::from_iter((1..CLIENT).flat_map(|server| [(server, CLIENT), (CLIENT, server)])));
}

fn restart_leader(hosts: &mut Hosts) {
    let leader = on(hosts, 1, "leader").trim().parse().unwrap();
    hosts.host(leader).end(Signal::SIGTERM);
    hosts.host(leader).start();
}

fn wait_for_suspensions(hosts: &mut Hosts, count: &str) {
    let query = "holdfast client list photos --json | jq 'map(select(.suspended_ms != null)) | length'";
    wait::for_state("so many sessions are suspended", seconds(60), || hosts.host(1).run(query).stdout.trim() == count);
}

fn programs_on_a_hard_mount_outlast_outages_and_changes_of_leader(_: &mut Room) {
    let mut hosts = Hosts::brought_up(CLIENT);
    on(&mut hosts, CLIENT, "start_programs; await_progress");
    for (outage_s, changes_leader) in short_or_long(&[(14, true)][..], &[(7, false), (30, true), (300, false)]) {
        isolate_client(&hosts);
        if *changes_leader {
            restart_leader(&mut hosts);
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
    on(&mut hosts, CLIENT, "start_interrupted_locker /mnt/photos/interrupt");
    on(&mut hosts, CLIENT, "mkdir /mnt/strict; holdfast mount 10.0.0.1/photos /mnt/strict -o strictlocks");
    on(&mut hosts, CLIENT, "hold_files /mnt/strict/taken");
    hosts.type_in(1, "holdfast credential create revoked --volume photos --out revoked.pem");
    hosts.type_in(1, "scp -p revoked.pem 10.0.0.4:revoked.pem");
    on(&mut hosts, CLIENT, "mkdir /mnt/revoked; holdfast mount 10.0.0.1/photos /mnt/revoked -o credential=revoked.pem");
    on(&mut hosts, 1, "holdfast snapshot create photos held");
    on(&mut hosts, CLIENT, "mkdir /mnt/held; holdfast mount 10.0.0.1/photos/.snapshots/held /mnt/held");
    isolate_client(&hosts);
    wait_for_suspensions(&mut hosts, "4");
    on(&mut hosts, 1, "await eval 'holdfast status | grep \"4 suspended sessions\"'");
    on(&mut hosts, 1, "holdfast snapshot create photos partial 2>&1 | grep '/mnt/photos.* is silent'");
    on(&mut hosts, 1, "holdfast snapshot delete photos held --yes");
    wait_for_suspensions(&mut hosts, "3");
    on(&mut hosts, 1, "holdfast credential revoke revoked");
    wait_for_suspensions(&mut hosts, "2");
    on(&mut hosts, CLIENT, "kill_victim");
    assert_eq!(on(&mut hosts, CLIENT, "resume_holder interrupt"), "interrupted\n");
    on(&mut hosts, 1, "cd /mnt/second; ls -l kept; du -s kept; holdfast du kept");
    on(&mut hosts, 1, "cd /mnt/second; echo new > kept/read; flock -n taken/lock true");
    hosts.set_cuts(&[]);
    assert_eq!(on(&mut hosts, CLIENT, "resume_holder /mnt/photos/kept"), "new removed synced wrote\n");
    assert_eq!(on(&mut hosts, 1, "flock -nE 9 /mnt/second/kept/lock true || echo $?"), "9\n");
    on(&mut hosts, 1, "await flock -n /mnt/second/interrupt true");
    on(&mut hosts, CLIENT, "ls /mnt/strict/taken; cat /mnt/strict/taken/read");
    for _ in 0..2 {
        hosts.host(CLIENT).refuses("touch /mnt/strict/other", "Read-only file system");
        hosts.host(CLIENT).ok("holdfast upgrade-mount /mnt/strict");
    }
}

fn a_new_leader_ends_only_the_silent_sessions_whose_files_are_used(_: &mut Room) {
    let mut hosts = Hosts::brought_up(CLIENT);
    hosts.type_in(1, "holdfast credential create second --volume photos --out second.pem");
    on(&mut hosts, 1, "mkdir /mnt/second; holdfast mount 10.0.0.1/photos /mnt/second -o credential=second.pem");
    on(&mut hosts, 1, "cd /mnt/second; mkdir kept taken; echo old | tee kept/read > taken/read");
    on(&mut hosts, CLIENT, "remount hard; hold_files /mnt/photos/kept");
    on(&mut hosts, CLIENT, "mkdir /mnt/strict; holdfast mount 10.0.0.1/photos /mnt/strict -o strictlocks");
    on(&mut hosts, CLIENT, "hold_files /mnt/strict/taken");
    isolate_client(&hosts);
    restart_leader(&mut hosts);
    on(&mut hosts, 1, "cd /mnt/second; ls -l kept; du -s kept; holdfast du kept");
    on(&mut hosts, 1, "cd /mnt/second; echo new > kept/read; flock -n taken/lock true");
    hosts.set_cuts(&[]);
    assert_eq!(on(&mut hosts, CLIENT, "resume_holder /mnt/photos/kept"), "new removed synced wrote\n");
    assert_eq!(on(&mut hosts, 1, "flock -nE 9 /mnt/second/kept/lock true || echo $?"), "9\n");
    on(&mut hosts, CLIENT, "ls /mnt/strict/taken; cat /mnt/strict/taken/read");
    hosts.host(CLIENT).refuses("touch /mnt/strict/other", "Read-only file system");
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

fn wait_for_broken_path(hosts: &mut Hosts, words: &[&str]) {
    let texts = r#"holdfast status --json | jq -r '.problems[] | select(.kind == "broken_path").text'"#;
    let has_words = |line: &str| words.iter().all(|word| line.contains(word));
    let named = wait::until(seconds(60), || hosts.host(1).run(texts).stdout.lines().any(has_words).then_some(()));
    assert!(named.is_some(), "no problem has {words:?}: {}", hosts.host(1).run("holdfast status").stdout);
}

fn followers_relay_to_a_leader_that_a_client_cannot_reach_and_status_names_each_broken_path(_: &mut Room) {
    let mut hosts = Hosts::brought_up(CLIENT);
    let ping = |filter: &str| {
        format!(
            "{{ holdfast ping 10.0.0.1,10.0.0.2,10.0.0.3:/photos --credential /etc/holdfast/credentials/photos.pem --json || test $? = 3; }} | jq -c '{filter}'"
        )
    };
    let faults = ping("map(select(.fault) | [.address[7:8], .loses_large_packets]) | unique");
    assert_eq!(hosts.host(CLIENT).ok(&ping("map(.fault, .mtu) | unique")), "[null,1500]\n");
    on(&mut hosts, CLIENT, "mkdir /mnt/photos/held; echo old > /mnt/photos/held/read; hold_files /mnt/photos/held");
    let leader: usize = on(&mut hosts, 1, "leader").trim().parse().unwrap();
    let (follower, host) = (leader % 3 + 1, format!("10.0.0.{leader}"));

    hosts.set_cuts(&[(leader, CLIENT), (CLIENT, leader)]);
    on(&mut hosts, CLIENT, "write_files 3");
    wait_for_broken_path(&mut hosts, &[&format!("host {host} "), "unreachable from client", "/mnt/photos"]);
    assert_eq!(hosts.host(CLIENT).ok(&faults), format!("[[\"{leader}\",false]]\n"));
    // A new mount, and commands. The leader applies the client's own credential.
    hosts.type_in(1, "holdfast credential create reader --volume photos --read-only --out reader.pem");
    hosts.type_in(1, "scp -p reader.pem 10.0.0.4:reader.pem");
    hosts.type_in(1, "scp -p /var/lib/holdfast/volmgr/admin.pem 10.0.0.4:admin.pem");
    let (cluster, admin) = (format!("10.0.0.{follower}"), "--credential admin.pem");
    on(
        &mut hosts,
        CLIENT,
        &format!("mkdir /mnt/reader; holdfast mount {cluster}/photos /mnt/reader -o credential=reader.pem"),
    );
    on(
        &mut hosts,
        CLIENT,
        &format!("cmp pattern /mnt/reader/3; holdfast client list {cluster}:/photos {admin} | grep reader"),
    );
    on(&mut hosts, CLIENT, &format!("holdfast volume export-metadata {cluster}:/photos metadata {admin}"));
    on(&mut hosts, 1, "holdfast credential revoke reader");
    on(&mut hosts, CLIENT, "await eval 'ls /mnt/reader/$RANDOM |& grep -c denied; [ ${PIPESTATUS[1]} = 0 ]'");
    assert_eq!(on(&mut hosts, 1, "leader").trim(), leader.to_string());

    hosts.set_cuts(&[(leader, follower)]);
    wait_for_broken_path(&mut hosts, &[&format!("host {host} "), &format!("unreachable from host {cluster};")]);
    hosts.type_in(1, "holdfast credential create prometheus --viewer --out prometheus.pem");
    let curl = "curl -fsm 2 --noproxy '*' --cacert prometheus.pem --cert prometheus.pem --resolve node.holdfast:7409";
    let metrics = format!("for n in 1 2 3; do {curl}:10.0.0.$n https://node.holdfast:7409/metrics || true; done");
    let series = format!("holdfast_path_broken{{from=\"{cluster}\",to=\"{host}\",cause=\"unreachable\"}} 1");
    wait::for_state("a metric names the path", seconds(30), || hosts.host(1).run(&metrics).stdout.contains(&series));
    hosts.set_cuts(&[]);
    hosts.wait_until_well();

    let large = format!("ip saddr {host} meta length gt 1400");
    hosts.host(CLIENT).ok(&format!("nft add rule ip cuts coming {large} drop"));
    on(&mut hosts, CLIENT, "for name in $(seq 99); do touch /mnt/photos/a-long-name-$name; done; ls -l /mnt/photos");
    on(&mut hosts, CLIENT, "mkdir /mnt/cold");
    on(
        &mut hosts,
        CLIENT,
        &format!("holdfast mount {cluster}/photos /mnt/cold; ls -l /mnt/cold; cmp pattern /mnt/cold/1"),
    );
    wait_for_broken_path(&mut hosts, &["large packets", &format!("host {host} "), "MTU"]);
    assert_eq!(hosts.host(CLIENT).ok(&faults), format!("[[\"{leader}\",true]]\n"));
    assert!(on(&mut hosts, CLIENT, "resume_holder /mnt/photos/held").ends_with("removed synced wrote\n"));

    // Every eighth request is lost, whatever its size.
    let requests = "ip saddr 10.0.0.4 tcp dport 7401 tcp flags '&' psh != 0";
    hosts.host(leader).ok(&format!("nft add rule ip cuts coming {requests} numgen inc mod 8 == 7 drop"));
    assert_eq!(
        hosts.host(CLIENT).ok(&ping("map(select(.loses_packets) | [.address, .fault != null])")),
        format!("[[\"{host}:7401\",true]]\n")
    );
}
