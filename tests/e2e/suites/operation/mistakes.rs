//! Mistakes in setting up and running a cluster are prevented, or named with the command that fixes them.

use holdfast_tests::hosts::{Host, Hosts};
use holdfast_tests::variables::short_or_long;
use holdfast_tests::wait::{self, seconds};
use holdfast_tests::{Claim, Room, claims};
use serde_json::{Value, json};

const CLAIMS: &[Claim] = &claims![
    240 => forgotten_steps_of_the_setup_are_named_and_events_are_logged,
    60 => a_wrong_configuration_and_a_wrong_owner_are_named,
    120 => up_serves_other_hosts_on_request_and_a_wrong_port_is_named,
];
/// The suites `security` and `node_failures` also use mounts without their volume manager.
const LONG_CLAIMS: &[Claim] = &claims![
    180 => a_mount_outlives_the_only_volume_manager_that_it_was_given,
];

pub(crate) fn claims() -> Vec<Claim> {
    [CLAIMS, short_or_long(&[], LONG_CLAIMS)].concat()
}

/// Hosts on which the program is installed, each with its example configuration and a mount point.
fn installed(count: usize) -> Hosts {
    let mut hosts = Hosts::open(count);
    for number in 1..=count {
        hosts.host(number).ok(&format!(
            "./holdfast install --prefix /usr; mkdir /mnt/v
            install -D -m 644 deploy/three-hosts/host{number}.toml /etc/holdfast/holdfast.toml"
        ));
    }
    hosts
}

/// Starts a command in the background, and waits for so many lines with "ready". Its output goes to NAME.log, its process id to NAME.pid.
fn start(host: &Host, name: &str, command: &str, ready_count: usize) {
    host.ok(&format!(
        ": > {name}.log; holdfast {command} >> {name}.log 2>&1 & echo $! > {name}.pid
        until [ $(grep -c ready {name}.log) -ge {ready_count} ]; do kill -0 $! || {{ cat {name}.log; false; }}; sleep 0.1; done"
    ));
}

/// Stops what [`start`] started. An orphan may stay a zombie.
fn stop(host: &Host, name: &str) {
    host.ok(&format!(
        "pid=$(cat {name}.pid); kill $pid; while grep -qs '^State:.[^Z]' /proc/$pid/status; do sleep 0.1; done"
    ));
}

/// Repeats a command until its output has these words.
#[track_caller]
fn wait_for(host: &Host, line: &str, words: &str) {
    let found = wait::until(seconds(60), || host.run(line).stdout.contains(words).then_some(()));
    assert!(found.is_some(), "'{words}' is expected: {}", host.run(line).describe());
}

fn forgotten_steps_of_the_setup_are_named_and_events_are_logged(_: &mut Room) {
    let mut hosts = installed(3);
    // Nothing runs yet, so nothing can stop host 3 from founding a cluster of its own.
    hosts.host(3).ok("holdfast format");
    hosts.host(1).ok("holdfast format");
    start(hosts.host(1), "serve", "serve", 4);

    let second = hosts.host(2);
    second.ok(r#"echo '10.0.0.2 node2' > /run/hosts; mount --bind /run/hosts /etc/hosts
        sed -i 's/"10.0.0.2:/"node2:/; s/^volmgrs.*/volmgrs = ["10.0.0.1", "node2", "10.0.0.3"]/' /etc/holdfast/holdfast.toml"#);
    second.refuses("holdfast format", "a cluster already runs at 10.0.0.1:7400");
    second.ok("test ! -e /var/lib/holdfast; holdfast format --join");
    start(second, "serve", "serve", 4);

    let (third, advice) =
        (hosts.host(3), "the one at 10.0.0.3:7400 has no volumes. If it was formatted without --join");
    start(third, "serve", "volmgr serve --config /etc/holdfast/holdfast.toml", 1);
    wait_for(third, "cat serve.log", advice);
    wait_for(third, "holdfast status --volmgr 10.0.0.3 --json", r#""kind":"no_nodes""#);
    wait_for(third, "holdfast status", advice);
    stop(third, "serve");
    third.ok("rm -r /var/lib/holdfast/volmgr; holdfast format --join");
    start(third, "serve", "serve", 4);

    let first = hosts.host(1);
    wait_for(first, "holdfast status", "holdfast volmgr add ");
    assert_eq!(first.run("holdfast status").status.unwrap().code(), Some(3));
    first.ok("$(holdfast status | grep -o 'holdfast volmgr add [0-9 ]*' || true)");
    wait::for_state("all nodes are online, and there is no problem", seconds(60), || {
        let status: Value = serde_json::from_str(&first.run("holdfast status --json").stdout).unwrap_or_default();
        let nodes = || status["nodes"].as_array().into_iter().flatten();
        let online = |role| nodes().filter(|node| node["role"] == role && node["alive"] == true).count();
        status["problems"] == json!([])
            && status["volumes"] == json!([])
            && ["metanode", "datanode"].map(online) == [3, 6]
    });
    wait_for(first, "holdfast status --volmgr 10.0.0.1,10.0.0.1:7777", "includes 10.0.0.1:7777,");

    first.ok("holdfast volume create old --code 2+1; holdfast volume delete old --yes
        holdfast volume create photos --code 2+1 --failure-domain host
        holdfast mount 10.0.0.1/photos /mnt/v");
    // Only a large chunk has a shard on every host.
    first.ok("until holdfast info /mnt/v/file | grep 10.0.0.3:; do head -c 8M /dev/urandom > /mnt/v/file; sync /mnt/v/file; done
        umount /mnt/v");
    stop(hosts.host(3), "serve");
    // Any of them may have led.
    let logs = [1, 2, 3].map(|number| hosts.host(number).path("/srv/home/serve.log").display().to_string()).join(" ");
    let first = hosts.host(1);
    for event in ["at 10.0.0.2:7402 joined the cluster", "volume 'old' deleted", "host 10.0.0.3 is down or unreachable"]
    {
        wait_for(first, &format!("cat {logs}"), event);
    }
    wait_for(first, "holdfast status", "unless it returns within");
    first.ok("holdfast cluster set --host-grace off");
    wait_for(first, "holdfast status --json", r#""kind":"held_back""#);
    wait_for(first, "holdfast fsck photos", "holdfast host remove");
    assert_eq!(first.run("holdfast fsck photos").status.unwrap().code(), Some(3), "all data is readable");
}

fn a_wrong_configuration_and_a_wrong_owner_are_named(_: &mut Room) {
    let mut hosts = installed(1);
    let host = hosts.host(1);
    host.ok("systemd-sysusers $PWD/deploy/holdfast.sysusers; install -d -o holdfast /var/lib/holdfast /srv/disk1 /srv/disk2");
    let mistakes = [
        ("s/:7403/:7402/", "both listen on 10.0.0.1:7402"),
        ("s/disk2/disk1/", "/srv/disk1 is used twice"),
        ("s/disk2/disk3/", "disk /srv/disk3 does not exist"),
        ("s/10.0.0.1:7401/10.0.0.2:7401/", "10.0.0.2 is not an address of this host"),
        (r#"$a [log]\nlevel = "verbose""#, "unknown log level 'verbose'"),
    ];
    for (change, words) in mistakes {
        let write = format!("sed '{change}' /etc/holdfast/holdfast.toml > wrong.toml");
        host.refuses(&format!("{write}; holdfast serve --check-config --config wrong.toml"), words);
    }

    host.ok(r#"sed -i '/^volmgrs/d; $a [log]\nlevel = "warning"' /etc/holdfast/holdfast.toml"#);
    let chown = "chown -R holdfast /var/lib/holdfast/volmgr /var/lib/holdfast/metanode /var/lib/holdfast/datanode1 /srv/disk1 /var/lib/holdfast/datanode2 /srv/disk2";
    assert!(host.ok("holdfast format 2>&1").contains(chown));
    let as_service = "setpriv --reuid holdfast --regid holdfast --clear-groups";
    host.refuses(&format!("{as_service} holdfast serve"), chown);
    host.ok(&format!(
        "{chown}; holdfast serve --check-config | grep 'is valid:'
        : > serve.log; {as_service} holdfast serve >> serve.log 2>&1 &
        until [ $(grep -c ready serve.log) = 4 ]; do kill -0 $!; sleep 0.1; done
        grep 'WARN.*anyone who can reach 10.0.0.1' serve.log; kill $!; wait $!"
    ));

    host.ok("cd /etc/holdfast; install -m 600 /dev/null s3.pem; echo '[s3]' >> holdfast.toml");
    for user in ["", as_service] {
        host.refuses(&format!("{user} holdfast serve --check-config"), "chown holdfast /etc/holdfast/s3.pem");
    }
    host.ok(&format!(
        r#"printf '[console]\ncredential = "/etc/holdfast/s3.pem"\n' >> /etc/holdfast/holdfast.toml
        : > serve.log; {as_service} holdfast serve >> serve.log 2>&1 &
        until grep 'console.*s3.pem' serve.log; do kill -0 $!; sleep 0.1; done
        holdfast node list; kill $!; wait $! || (cat serve.log; false)"#
    ));
}

fn up_serves_other_hosts_on_request_and_a_wrong_port_is_named(_: &mut Room) {
    let mut hosts = installed(2);
    let up =
        "up --open --no-mount --code 1+1 --datanodes 2 --metanodes 1 --listen 10.0.0.1:7400 --metrics 10.0.0.1:7409";
    start(hosts.host(1), "up", &format!("{up} --remote-clients"), 1);
    let client = hosts.host(2);
    client.ok(
        "holdfast mount 10.0.0.1/demo /mnt/v; head -c 1M holdfast > /mnt/v/file; umount /mnt/v; holdfast fsck demo",
    );
    let metanode = client.ok("holdfast metanode list | grep -o '10.0.0.1:[0-9]*'");
    for address in [metanode.trim(), "10.0.0.1:7409"] {
        let words = format!("the server at {address} is not a volume manager");
        client.refuses(&format!("holdfast status --volmgr {address}"), &words);
        client.refuses(&format!("holdfast mount {address}/demo /mnt/v"), &words);
    }
    stop(hosts.host(1), "up");

    start(hosts.host(1), "up", up, 1);
    wait_for(hosts.host(1), "cat up.log", "see --remote-clients");
    let address = hosts.host(2).ok("holdfast metanode list | grep -o '127.0.0.1:[0-9]*'");
    let words = format!("at {}: connection refused. These are loopback addresses", address.trim());
    hosts.host(2).refuses("holdfast mount 10.0.0.1/demo /mnt/v", &words);
}

fn a_mount_outlives_the_only_volume_manager_that_it_was_given(_: &mut Room) {
    // Three, because a mount that knows only one has another reason to ask the volume manager.
    const METANODES: [&str; 3] = ["m1", "m2", "m3"];
    let mut hosts = installed(1);
    let host = hosts.host(1);
    host.ok("rm -r /etc/holdfast; volmgr format --open --dir old; volmgr format --open --dir new --join
        for dir in m1 m2 m3; do metanode format --dir $dir; done
        datanode format --dir data --disk a --disk b");
    start(host, "old", "volmgr serve --dir old --listen 127.0.0.1:7400", 1);
    let start_metanodes = |host: &Host, volmgr: u16| {
        for (port, dir) in (volmgr + 1..).zip(METANODES) {
            start(
                host,
                dir,
                &format!("metanode serve --dir {dir} --listen 127.0.0.1:{port} --volmgr 127.0.0.1:{volmgr}"),
                1,
            );
        }
    };
    start_metanodes(host, 7400);
    start(host, "data", "datanode serve --dir data --disk a --disk b", 1);
    host.ok("holdfast volume create demo --code 1+1
        holdfast mount --foreground 127.0.0.1/demo /mnt/v > mount.log 2>&1 &
        until mountpoint -q /mnt/v; do kill -0 $!; sleep 0.1; done");
    start(host, "new", "volmgr serve --dir new --listen 127.0.0.1:7500 --volmgr 127.0.0.1", 1);
    wait_for(host, "cat mount.log", "known volume managers: 127.0.0.1:7400,127.0.0.1:7500");
    let replace = "holdfast volmgr replace 1 --by $(holdfast volmgr list | awk '/:7500/ { print $1 }')";
    let said = host.ok(&format!("export HOLDFAST_VOLMGR=127.0.0.1:7500; {replace} 2>&1"));
    assert!(said.contains("the volume managers are now 127.0.0.1:7500"), "{said}");
    wait_for(host, "cat old.log", "was removed from the cluster");
    // Only the new volume manager can tell the mount where the metanodes have gone.
    METANODES.iter().for_each(|name| stop(host, name));
    wait_for(host, r#"holdfast metanode list --volmgr 127.0.0.1:7500 --json | grep -o '"alive":false' | wc -l"#, "3");
    start_metanodes(host, 7500);
    host.ok("mkdir /mnt/v/after; umount /mnt/v");
}
