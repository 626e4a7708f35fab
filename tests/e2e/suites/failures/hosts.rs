//! A cluster of three hosts, brought up as the manual says, and what befalls a host.

use holdfast_tests::hosts::{Host, Hosts};
use holdfast_tests::load::{PROGRESS_LIMIT, under_fio_at};
use holdfast_tests::manual;
use holdfast_tests::posix::{errno, try_flock, write_synced};
use holdfast_tests::shards::Disk;
use holdfast_tests::sharing::{number_in, open};
use holdfast_tests::steps::{self, Standing};
use holdfast_tests::variables::short_or_long;
use holdfast_tests::wait::{self, seconds};
use holdfast_tests::workload::wait_for_progress;
use holdfast_tests::{Claim, Room, claims};
use nix::sched::{CloneFlags, unshare};
use nix::sys::signal::Signal;
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::{Barrier, mpsc};

const CLAIMS: &[Claim] = &claims![
    300 => three_hosts_come_up_as_the_manual_says_and_a_fourth_mounts_by_fstab,
    300 => any_host_may_be_killed_cut_off_or_restarted_and_comes_back,
    300 => a_host_is_replaced_as_the_manual_says_while_its_volume_is_used,
    300 => hosts_are_upgraded_one_by_one_and_then_made_secure,
    400 => in_every_partition_a_minority_answers_nothing_old_and_it_heals,
    200 => a_volume_that_lost_two_logs_is_recovered_as_the_manual_says,
    200 => a_disk_moves_to_another_host_with_its_data,
];
/// The short form replaces a host. The suites `recalls` and `node_failures` do the rest on one host, and `outages` also cuts off mounts.
const LONG_CLAIMS: &[Claim] = &claims![
    300 => a_host_that_is_broken_for_good_is_removed_without_a_drain,
    200 => a_mount_that_is_cut_off_gives_way_shows_nothing_old_and_is_told_its_losses,
    300 => a_metanode_is_formatted_anew_and_each_volume_manager_that_leads_is_killed,
];

/// Calls that must succeed while a host is away.
const CALLS_WHILE_AWAY: u64 = 40;

pub(crate) fn claims() -> Vec<Claim> {
    [CLAIMS, short_or_long(&[], LONG_CLAIMS)].concat()
}

fn three_hosts_come_up_as_the_manual_says_and_a_fourth_mounts_by_fstab(_: &mut Room) {
    let mut hosts = Hosts::brought_up(4);
    let refused = hosts.host(1).run("holdfast volume create wide --code 4+2 --failure-domain host");
    assert!(refused.stderr.contains("1+2 would fit"), "{}", refused.describe());
    let checked = hosts.host(3).ok("holdfast serve --check-config");
    assert!(checked.contains("datanode in /var/lib/holdfast/datanode2 at 10.0.0.3:7403"), "{checked}");
    hosts.type_in(1, "holdfast credential create prometheus --viewer");
    hosts.type_in(1, "scp -p prometheus.pem 10.0.0.4:prometheus.pem");

    let client = hosts.host(4);
    assert!(client.ok("findmnt -no SOURCE /mnt/photos").starts_with("10.0.0.1,10.0.0.2,10.0.0.3/photos"));
    let headers = short_or_long("/usr/include/linux/netfilter", "/usr/include/linux");
    client.ok(&format!("cp -r {headers} tree; head -c 1M holdfast > tree/large"));
    client.ok("cp -r tree /mnt/photos && diff -r tree /mnt/photos/tree");
    client.ok("mkdir /mnt/measured && mount -t fuse.holdfast 10.0.0.2/photos /mnt/measured -o metrics=10.0.0.4:7409");
    client.ok("diff -r tree /mnt/measured/tree && cp -r tree /mnt/measured/again");
    every_metric_of_the_dashboard_and_the_alerts_is_there(client);
    let profile =
        client.ok("holdfast profile /mnt/measured --seconds 1 --json & while kill -0 $!; do test ! -e /mnt/measured/$RANDOM; done; wait");
    assert!(profile.contains(r#""operation":"lookup""#), "{profile}");
    client.ok("holdfast stats /mnt/measured --lines 1 && umount /mnt/measured");
    client.ok("mount -o remount,ro /mnt/photos");
    let refused = client.run("touch /mnt/photos/new");
    assert!(refused.stderr.contains("Read-only file system"), "{}", refused.describe());
    client.ok("mount -o remount,rw /mnt/photos && touch /mnt/photos/new");
    client.ok("umount /mnt/photos");
    let again = client.run("umount.fuse.holdfast /mnt/photos");
    assert!(again.stderr.contains("no volume is mounted at /mnt/photos"), "{}", again.describe());
    assert_eq!(again.status.unwrap().code(), Some(32));
    client.ok("mount /mnt/photos && diff -r tree /mnt/photos/tree && test -e /mnt/photos/new");
}

fn every_metric_of_the_dashboard_and_the_alerts_is_there(host: &Host) {
    let curl = |number: u64| {
        let name = if number == 4 { "client.holdfast:7409" } else { "node.holdfast:7409" };
        format!(
            "curl -fsS --noproxy '*' --cacert prometheus.pem --resolve {name}:10.0.0.{number} https://{name}/metrics"
        )
    };
    let read = |number| host.ok(&format!("{} --cert prometheus.pem", curl(number)));
    for number in [1, 4] {
        host.refuses(&format!("curl -fsS --noproxy '*' http://10.0.0.{number}:7409/metrics"), "403");
        host.refuses(&curl(number), "403");
        host.refuses(&format!("{} --cert web.pem", curl(number)), "403");
    }
    // An election between two of these reads shows no leader, or two.
    let mut all = String::new();
    wait::for_state("the cluster is told by the volume manager that leads, and by no other", seconds(30), || {
        all = (1..=4).map(read).collect();
        all.lines().filter(|line| line.starts_with("holdfast_problems{grade=\"danger\"}")).count() == 1
    });
    let used = [
        include_str!("../../../../deploy/grafana-dashboard.json"),
        include_str!("../../../../deploy/prometheus-alerts.yml"),
    ];
    let is_of_name = |c: char| c.is_ascii_lowercase() || c == '_';
    let names = used.iter().flat_map(|text| text.match_indices("holdfast_").map(|(at, _)| &text[at..]));
    let names: BTreeSet<&str> = names.map(|rest| rest.split(|c| !is_of_name(c)).next().unwrap()).collect();
    assert!(names.len() > 15, "{names:?}");
    // These exist only with an NBD export, a backup, a quota or a problem. The suites `status`, `daily` and `outages` look for them.
    let is_conditional = |name: &str| {
        name.starts_with("holdfast_nbd_")
            || name.starts_with("holdfast_backup_")
            || ["holdfast_problems_by_kind", "holdfast_path_broken", "holdfast_quota_used_percent"].contains(&name)
    };
    for name in names.into_iter().filter(|name| !is_conditional(name)) {
        assert!(all.lines().any(|line| line.split(['{', ' ']).next() == Some(name)), "{name} is missing in:\n{all}");
    }
    for layer in ["fuse", "metadata", "shards", "cache", "metanode", "raft", "datanode", "disk"] {
        assert!(all.contains(&format!("{{layer=\"{layer}\",operation=")), "{layer} is missing in:\n{all}");
    }
}

#[derive(Clone, Copy, Debug)]
enum Absence {
    Killed,
    CutOff,
    Restarted,
}

/// Mounts the volume `plain` with empty caches, verifies its files, and adds one with a full stripe and one with a narrow stripe.
const USE_PLAIN: &str = r#"
mkdir -p plain; holdfast mount 10.0.0.1,10.0.0.2,10.0.0.3/plain plain -o noinline,credential=/etc/holdfast/admin.pem
for file in $(ls plain); do cmp -n "${file##*-}" holdfast "plain/$file"; done
for size in 1M 8K; do dd if=holdfast of="plain/$(ls plain | wc -l)-$size" bs=$size count=1 conv=fsync; done
holdfast umount plain
"#;

/// The volume `plain` has no options, and so two shards of a chunk on each host.
fn any_host_may_be_killed_cut_off_or_restarted_and_comes_back(_: &mut Room) {
    let mut hosts = Hosts::brought_up(4);
    make_client_admin(&mut hosts);
    let plain = hosts.host(4).run("holdfast volume create 10.0.0.1:/plain --json").json();
    assert_eq!((plain["code"].as_str(), plain["survives"]["hosts"].as_u64()), (Some("4+2"), Some(1)), "{plain}");
    hosts.host(4).ok(USE_PLAIN);
    let mount = hosts.host(4).path("/mnt/photos");
    under_fio_at(&mount, 1, |signal, _| {
        for number in 1..=3 {
            let all = [Absence::Killed, Absence::CutOff, Absence::Restarted];
            for absence in short_or_long(vec![all[number - 1]], all.to_vec()) {
                match absence {
                    Absence::Killed => hosts.host(number).end(Signal::SIGKILL),
                    Absence::CutOff => hosts.set_cut_off(number, true),
                    Absence::Restarted => hosts.host(number).end(Signal::SIGTERM),
                }
                let stall = wait_for_progress(signal, 1, PROGRESS_LIMIT, || {});
                wait_for_progress(signal, CALLS_WHILE_AWAY, PROGRESS_LIMIT, || {});
                eprintln!("host {number} {absence:?}: the first call succeeded after {:.2} s", stall.as_secs_f64());
                hosts.host(4).ok(USE_PLAIN);
                match absence {
                    Absence::CutOff => hosts.set_cut_off(number, false),
                    Absence::Killed | Absence::Restarted => hosts.host(number).start(),
                }
                hosts.wait_until_well();
            }
        }
    });
    assert_fully_redundant(&mut hosts, &[1, 2, 3]);
}

fn a_host_is_replaced_as_the_manual_says_while_its_volume_is_used(_: &mut Room) {
    let mut hosts = Hosts::brought_up(5);
    let mount = hosts.host(4).path("/mnt/photos");
    under_fio_at(&mount, 1, |signal, _| {
        // With several volumes, the emptiest metanode would be given some for balance.
        hosts.host(1).ok("holdfast volume create more --code 1+2 && holdfast volume create most --code 1+2");
        hosts.follow(manual::REPLACE_HOST);
        hosts.host(3).ok("rm -r /var/lib/holdfast /srv/disk1 /srv/disk2");
        wait_for_progress(signal, CALLS_WHILE_AWAY, PROGRESS_LIMIT, || {});
    });
    assert_fully_redundant(&mut hosts, &[1, 2, 5]);
    let listed = hosts.host(1).ok("holdfast host list");
    assert!(listed.contains("10.0.0.5") && !listed.contains("10.0.0.3"), "{listed}");
    hosts.host(5).end(Signal::SIGKILL);
    let refused = hosts.host(1).run("holdfast host remove 10.0.0.2");
    assert!(refused.stderr.contains("holdfast host drain 10.0.0.2"), "{}", refused.describe());
}

/// By `status`, and by the segment files: each chunk of each file is on as many hosts as it has shards.
fn assert_fully_redundant(hosts: &mut Hosts, serving: &[usize]) {
    make_client_admin(hosts);
    hosts.wait_until_well();
    // Chunks may be packed anew between the two looks.
    wait::for_state("every shard is on a host of its own", seconds(30), || {
        let told = hosts.host(4).ok("find /mnt/photos -type f -print0 | xargs -0 holdfast info --json");
        let files = serde_json::Deserializer::from_str(&told).into_iter::<Vec<Value>>().flat_map(Result::unwrap);
        let chunks: Vec<Value> = files.flat_map(|file| file["chunks"].as_array().unwrap().clone()).collect();
        assert!(chunks.len() >= 24, "{told}");
        let held_by = |number: &usize| -> BTreeSet<u64> {
            let disks = ["/srv/disk1", "/srv/disk2"].map(|disk| Disk::read(&hosts.host(*number).path(disk)));
            disks.iter().flatten().flat_map(Disk::live_chunks).map(|(.., chunk)| chunk).collect()
        };
        let held: Vec<_> = serving.iter().map(held_by).collect();
        chunks.iter().all(|chunk| {
            let hosts_count = held.iter().filter(|of_host| of_host.contains(&chunk["id"].as_u64().unwrap())).count();
            hosts_count >= chunk["shards"].as_array().unwrap().len()
        })
    });
}

fn photos(hosts: &mut Hosts) -> Value {
    hosts.host(1).run("holdfast volume show photos --json").json()
}

/// Number of the host that a command names before a word, in one line.
fn host_with(hosts: &mut Hosts, command: &str, word: &str) -> usize {
    let find = || {
        let said = hosts.host(1).ok(command);
        said.split_once(word)?.0.rsplit_once("10.0.0.")?.1[..1].parse().ok()
    };
    wait::until(seconds(30), find).unwrap_or_else(|| panic!("'{command}' does not say '{word}'"))
}

fn a_metanode_is_formatted_anew_and_each_volume_manager_that_leads_is_killed(_: &mut Room) {
    let mut hosts = Hosts::brought_up(4);
    let mount = hosts.host(4).path("/mnt/photos");
    under_fio_at(&mount, 1, |signal, _| {
        let host = hosts.host(2);
        let old = host.ok("holdfast metanode list | awk '/10.0.0.2:/ { print $1 }'");
        host.end(Signal::SIGKILL);
        host.ok("rm -r /var/lib/holdfast/metanode; runuser -u holdfast -- holdfast format --join");
        host.start();
        host.ok(&format!("until holdfast metanode replace {old} do sleep 1; done"));
        for _ in 0..3 {
            hosts.wait_until_well();
            let leader = host_with(&mut hosts, "holdfast volmgr list", "leader");
            hosts.host(leader).end(Signal::SIGKILL);
            hosts.host(leader % 3 + 1).ok("holdfast volume list");
            wait_for_progress(signal, CALLS_WHILE_AWAY, PROGRESS_LIMIT, || {});
            hosts.host(leader).start();
        }
    });
    assert_fully_redundant(&mut hosts, &[1, 2, 3]);
}

fn hosts_are_upgraded_one_by_one_and_then_made_secure(_: &mut Room) {
    let mut hosts = Hosts::open(4);
    (1..=3).for_each(|number| hosts.host(number).environment.push(("HOLDFAST_FEATURE_LEVEL", "3")));
    hosts.follow(manual::INSTALL_BINARY);
    hosts.follow(manual::THREE_HOSTS);
    hosts.host(1).ok("holdfast volume create asleep --code 2+1");
    let levels = |hosts: &mut Hosts| {
        let volumes = hosts.host(1).run("holdfast volume list --json").json();
        [0, 1].map(|index| volumes[index]["feature_level"].as_u64().unwrap())
    };
    let mount = hosts.host(4).path("/mnt/photos");
    under_fio_at(&mount, 1, |signal, _| {
        for number in 1..=3 {
            wait::for_state("the volumes are at the old level", seconds(30), || levels(&mut hosts) == [3, 3]);
            let host = hosts.host(number);
            host.environment.clear();
            host.end(Signal::SIGTERM);
            host.start();
            hosts.wait_until_well();
            wait_for_progress(signal, CALLS_WHILE_AWAY, PROGRESS_LIMIT, || {});
        }
        wait::for_state("the volumes are at the new level", seconds(30), || {
            levels(&mut hosts).iter().all(|level| *level >= 7)
        });
        hosts.type_in(2, "for _ in $(seq 30); do holdfast security enable && exit; sleep 1; done; false");
        [1, 3]
            .into_iter()
            .for_each(|number| hosts.type_in(number, "HOLDFAST_JOIN_TOKEN=$TOKEN holdfast security join"));
        for number in [1, 2] {
            hosts.type_in(
                2,
                &format!("scp -p /var/lib/holdfast/volmgr/admin.pem 10.0.0.{number}:/etc/holdfast/admin.pem"),
            );
        }
        hosts.type_in(1, "holdfast credential create web --volume photos");
        give_credential(&mut hosts, 4);
        hosts.type_in(1, "for _ in 1 2 3; do holdfast security require && exit; done; false");
        hosts.host(3).refuses("holdfast volume list", "requires a credential");
    });
    assert_fully_redundant(&mut hosts, &[1, 2, 3]);
}

fn make_client_admin(hosts: &mut Hosts) {
    hosts.type_in(2, "scp -p /etc/holdfast/admin.pem 10.0.0.4:/etc/holdfast/admin.pem");
}

/// Installs the credential of `photos`, which host 1 has created.
fn give_credential(hosts: &mut Hosts, number: usize) {
    hosts.type_in(number, "mkdir -p /etc/holdfast/credentials");
    hosts.type_in(1, &format!("scp -p web.pem 10.0.0.{number}:/etc/holdfast/credentials/photos.pem"));
}

/// Each host has a mount, and `word` is a symbolic link: the table alone says what it is.
fn in_every_partition_a_minority_answers_nothing_old_and_it_heals(_: &mut Room) {
    type Cuts = &'static [(usize, usize)];
    /// Hosts by their part: 0 leads the volume, 1 and 2 follow, 3 only mounts it. Each with the reader whose mount is cut off from the majority.
    const PARTITIONS: [(&str, Cuts, Option<usize>); 6] = [
        ("the leader alone", &[(0, 1), (1, 0), (0, 2), (2, 0), (0, 3), (3, 0)], Some(0)),
        ("a follower alone", &[(2, 1), (1, 2), (2, 0), (0, 2), (2, 3), (3, 2)], Some(2)),
        ("the leader hears nothing", &[(1, 0), (2, 0), (3, 0)], Some(0)),
        ("nobody hears the leader", &[(0, 1), (0, 2), (0, 3)], Some(0)),
        ("a client with the leader alone", &[(0, 1), (1, 0), (0, 2), (2, 0), (3, 1), (1, 3), (3, 2), (2, 3)], Some(3)),
        ("one link is cut", &[(0, 2), (2, 0)], None),
    ];
    let mut hosts = Hosts::brought_up(4);
    (1..=3).for_each(|number| {
        give_credential(&mut hosts, number);
        drop(hosts.host(number).ok("mkdir /mnt/photos; holdfast mount 10.0.0.1,10.0.0.2,10.0.0.3/photos /mnt/photos"))
    });
    let read = |host: &mut Host| {
        let word = host.path("/mnt/photos/word");
        std::thread::spawn(move || std::fs::read_link(word).unwrap().into_os_string())
    };
    hosts.host(4).ok("ln -s first /mnt/photos/word");
    for (name, cuts, cut_off) in PARTITIONS.into_iter().step_by(short_or_long(2, 1)) {
        let leader = host_with(&mut hosts, "holdfast volume show photos", "leader");
        let parts = [leader, leader % 3 + 1, (leader + 1) % 3 + 1, 4];
        hosts.set_cuts(&cuts.iter().map(|(from, to)| (parts[*from], parts[*to])).collect::<Vec<_>>());
        hosts.host(parts[1]).ok(&format!("ln -sfn '{name}' /mnt/photos/word"));
        let reader = read(hosts.host(parts[cut_off.unwrap_or(3)]));
        hosts
            .host(parts[1])
            .ok("dd if=/dev/urandom of=/mnt/photos/data bs=1M count=1 conv=fsync; holdfast volume list");
        assert!(cut_off.is_none() || !reader.is_finished(), "{name}: a minority answers {:?}", reader.join());
        hosts.set_cuts(&[]);
        assert_eq!(reader.join().unwrap(), name);
        (1..=4).for_each(|number| assert_eq!(read(hosts.host(number)).join().unwrap(), name));
        hosts.wait_until_well();
    }

    hosts.set_cuts(&[(1, 2), (2, 1), (1, 3), (3, 1), (2, 3), (3, 2)]);
    let made = hosts.host(4).path("/mnt/photos/made");
    let writer = std::thread::spawn(move || std::fs::create_dir(made));
    make_client_admin(&mut hosts);
    hosts.host(4).refuses("holdfast task rate 50 --volmgr 10.0.0.1,10.0.0.2,10.0.0.3", "volume manager");
    assert!(!writer.is_finished(), "a change is answered without a majority: {:?}", writer.join());
    hosts.set_cuts(&[]);
    writer.join().unwrap().unwrap();
    hosts.wait_until_well();
    hosts.host(1).ok("test -d /mnt/photos/made && holdfast fsck photos --verify-data");
}

fn a_mount_that_is_cut_off_gives_way_shows_nothing_old_and_is_told_its_losses(_: &mut Room) {
    let mut hosts = Hosts::brought_up(4);
    give_credential(&mut hosts, 1);
    hosts.host(1).ok("mkdir /mnt/photos; holdfast mount 10.0.0.1/photos /mnt/photos");
    let [there, here] = [1, 4].map(|number| hosts.host(number).path("/mnt/photos"));
    let ((cut, cuts), (done, dones)) = (mpsc::channel(), mpsc::channel());
    let holder = std::thread::spawn(move || {
        // A program that is started closes what it inherits, and that would wait for the mount.
        unshare(CloneFlags::CLONE_FILES).unwrap();
        let set_cut_off = |is_cut_off| cut.send(is_cut_off).map(|()| dones.recv().unwrap()).unwrap();
        hold_through_a_cut(&here, &there, set_cut_off);
    });
    for is_cut_off in cuts {
        hosts.set_cut_off(4, is_cut_off);
        done.send(()).unwrap();
    }
    holder.join().unwrap();
}

/// The mount `here` has locks, pages, a name's absence and unsynced data when it is cut off.
fn hold_through_a_cut(here: &Path, there: &Path, set_cut_off: impl Fn(bool)) {
    write_synced(&there.join("read"), &[1]).unwrap();
    let (locked, held) = (open(&here.join("locked")), open(&here.join("held")));
    let read = File::open(here.join("read")).unwrap();
    let standing = Standing::begin(here, there).unwrap();
    assert!(try_flock(&locked).unwrap() && number_in(&read) == 1 && !here.join("meanwhile").exists());
    held.write_all_at(b"unsynced", 0).unwrap();
    set_cut_off(true);
    fs::create_dir(there.join("meanwhile")).unwrap();
    open(&there.join("locked")).lock().unwrap();
    write_synced(&there.join("read"), &[2]).unwrap();
    let (left, left_of_steps) = (fs::read(there.join("held")).unwrap(), steps::judge(there));
    // An answer from a cache comes at once, long before the mount is connected again.
    let begun = Barrier::new(3);
    std::thread::scope(|scope| {
        let name = scope.spawn(|| (begun.wait(), here.join("meanwhile").exists()).1);
        let page = scope.spawn(|| (begun.wait(), number_in(&read)).1);
        begun.wait();
        set_cut_off(false);
        assert_eq!((name.join().unwrap(), page.join().unwrap()), (true, 2));
    });
    assert!(held.sync_all().is_err() || left == b"unsynced", "a loss is told");
    assert_eq!([errno(locked.write_at(b"x", 0)), errno(locked.lock())], [libc::EIO; 2]);
    assert_eq!(fs::read(here.join("held")).unwrap(), left);
    open(&here.join("locked")).lock().unwrap();
    standing.hear_losses(here, &left_of_steps);
}

fn a_volume_that_lost_two_logs_is_recovered_as_the_manual_says(_: &mut Room) {
    let mut hosts = Hosts::brought_up(4);
    hosts.host(1).refuses("holdfast volume recover photos --from 2 --yes", "needs no recovery");
    // Host 1 is of the majority that has the last change. Its log does not say that this is committed.
    hosts.host(3).end(Signal::SIGKILL);
    hosts.host(4).ok("cp -r deploy /mnt/photos && umount /mnt/photos && mount /mnt/photos && mkdir /mnt/photos/last");
    [2, 1].into_iter().for_each(|number| hosts.host(number).end(Signal::SIGKILL));
    hosts.host(1).start();
    for number in [2, 3] {
        hosts.host(number).ok("rm -r /var/lib/holdfast/metanode/consensus");
        hosts.host(number).start();
    }
    let says_how = || hosts.host(1).run("holdfast status").stdout.contains("holdfast volume recover");
    wait::for_state("status says what to do", seconds(60), says_how);
    hosts.host(2).ok("test ! -e /var/lib/holdfast/metanode/consensus");
    let survivor = hosts.host(1).ok("holdfast metanode list | awk '/10.0.0.1:/ { print $1 }'");
    hosts.host(1).placeholders.push(("NODE", survivor));
    hosts.follow(manual::LOST_QUORUM);
    assert_eq!(photos(&mut hosts)["incarnation"], 2);
    hosts.wait_until_well();
    hosts.host(1).end(Signal::SIGKILL);
    hosts.host(4).ok("umount -cil /mnt/photos; mount /mnt/photos && diff -r deploy /mnt/photos/deploy && cp -r deploy /mnt/photos/last/again");
}

fn a_disk_moves_to_another_host_with_its_data(_: &mut Room) {
    let mut hosts = Hosts::brought_up(4);
    let spread = "for n in $(seq 40); do head -c 200K holdfast > /mnt/photos/$RANDOM-$n; sync /mnt/photos/*; done";
    hosts.host(4).ok(spread);
    hosts.host(1).ok("holdfast pause-healing");
    hosts.host(3).end(Signal::SIGKILL);
    for disk in [1, 2] {
        let from = hosts.host(3).path(&format!("/srv/disk{disk}"));
        hosts.host(2).ok(&format!(
            r#"mv {} /srv/moved{disk}
            runuser -u holdfast -- holdfast disk add --dir /var/lib/holdfast/datanode{disk} --disk /srv/moved{disk}
            sed -i 's|"/srv/disk{disk}"|&, "/srv/moved{disk}"|' /etc/holdfast/holdfast.toml"#,
            from.display()
        ));
    }
    hosts.host(2).end(Signal::SIGTERM);
    hosts.host(2).start();
    // Nothing is rebuilt, and yet every shard is there.
    let check = "holdfast fsck photos --verify-data";
    wait::for_state("all shards are found", seconds(90), || hosts.host(1).run(check).status.unwrap().success());
    hosts.host(4).ok(spread);
    make_client_admin(&mut hosts);
    assert!(!hosts.host(4).ok("holdfast info /mnt/photos/*").contains("10.0.0.3"));
    hosts.host(1).ok(check);
}

fn a_host_that_is_broken_for_good_is_removed_without_a_drain(_: &mut Room) {
    let mut hosts = Hosts::brought_up(5);
    let mount = hosts.host(4).path("/mnt/photos");
    under_fio_at(&mount, 1, |signal, _| {
        hosts.type_in(1, "holdfast security token --roles volmgr,metanode,datanode");
        hosts.follow_on(manual::REPLACE_HOST, |number| number == 5);
        let metanode = |number: u8| format!("$(holdfast metanode list | awk '/10.0.0.{number}:/ {{ print $1 }}')");
        hosts.host(1).ok(&format!("holdfast metanode move photos --from {} --to {}", metanode(2), metanode(5)));
        let has_moved = || !hosts.host(1).ok("holdfast volume show photos").contains("10.0.0.2");
        wait::for_state("the table has left host 2", seconds(60), has_moved);
        hosts.host(1).ok("holdfast host drain 10.0.0.2 --cancel");
        hosts.wait_until_well();
        hosts.host(3).end(Signal::SIGKILL);
        hosts.host(1).ok("for _ in $(seq 30); do holdfast host remove 10.0.0.3 && exit; sleep 1; done; false");
        wait_for_progress(signal, CALLS_WHILE_AWAY, PROGRESS_LIMIT, || {});
    });
    assert_fully_redundant(&mut hosts, &[1, 2, 5]);
}
