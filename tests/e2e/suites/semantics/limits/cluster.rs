//! The limits of codes, labels and the counts of nodes. Each test has a cluster of its own.

use holdfast_tests::{Claim, Cluster, Room, claims};

use super::{Volume, expect_health};
use crate::site::Site;

pub(super) const CLAIMS: &[Claim] = &claims![
    90 => volume_managers_and_replicas_come_in_their_counts,
];

pub(super) const LONG_CLAIMS: &[Claim] = &claims![
    90 => labels_codes_and_zones_reach_their_limits,
    180 => a_volume_takes_64_layouts,
    600 => up_runs_64_nodes_of_each_role_and_codes_of_64_shards,
];

fn in_one_process(arguments: &[&str]) -> Cluster {
    let mut cluster = Cluster::prepare(arguments);
    cluster.set_one_process();
    cluster.up();
    cluster
}

fn labels_codes_and_zones_reach_their_limits(_: &mut Room) {
    let cluster = in_one_process(&["--metanodes", "1"]);
    let (volume, label) = (Volume::new(&cluster, "layouts"), "l".repeat(63));
    let nodes = volume.query("node list", r#".[] | select(.role == "datanode") | .id"#);
    let disks = volume.query("disk list", ".[].id");
    let first = nodes.split(' ').next().unwrap();
    for flag in ["--zone", "--rack", "--host"] {
        volume.fails(&format!("holdfast node label {first} {flag} {label}xx"), "64");
    }
    volume.fails(&format!("holdfast disk label {label}xx {disks}"), "64");
    volume.ok(&format!(
        "for node in {nodes}; do
            holdfast node label $node --zone {label}$((node % 3)) --rack {label}r --host {label}$((node % 6))
        done"
    ));

    let set = "holdfast volume set layouts";
    ["1", "4"].into_iter().for_each(|count| volume.fails(&format!("{set} --zones {count}"), "2, 3"));
    for (code, message) in [("0+1", "at least"), ("1+0", "at least"), ("61+4", "64")] {
        volume.fails(&format!("{set} --code {code}"), message);
    }
    volume.ok(&format!(
        "holdfast disk label {label}x {disks}; {set} --code 1+1 --zones 2 --label {label}x
        head -c 1M /dev/urandom > a/d/file; sync a/d/file; {set} --code 2+1 --zones 3"
    ));
    volume.remove_all();
}

fn a_volume_takes_64_layouts(_: &mut Room) {
    let cluster = in_one_process(&["--metanodes", "1"]);
    let (volume, label) = (Volume::new(&cluster, "layouts"), "l".repeat(63));
    let (set, disks) = ("holdfast volume set layouts", volume.query("disk list", ".[].id"));
    // With the volume's first layout these are four, and twelve codes for each of five labels are sixty.
    volume.ok(&format!(
        "head -c 1M /dev/urandom > a/d/file; sync a/d/file; cp a/d/file copy
        for code in 1+1 1+2 1+3; do {set} --code $code; done
        for number in 1 2 3 4 5; do
            {set} --code 2+1 --label none
            holdfast disk label {label}$number {disks}
            for code in 1+{{1..3}} 2+{{1..3}} 3+{{1..3}} 4+1 4+2 5+1; do {set} --code $code --label {label}$number; done
        done"
    ));
    volume.fails(&format!("{set} --code 1+5"), "64 combinations");
    volume.ok(&format!("{set} --code 2+1 --label none; cmp copy b/d/file"));
    volume.remove_all();
}

fn volume_managers_and_replicas_come_in_their_counts(_: &mut Room) {
    let cluster = in_one_process(&["--volmgrs", "5", "--metanodes", "7", "--datanodes", "3", "--code", "2+1"]);
    let volume = Volume::new(&cluster, "counts");
    for count in ["1", "4", "7"] {
        volume.fails(&format!("holdfast volume set counts --replicas {count}"), "3, 5");
    }
    volume.ok("holdfast volume set counts --replicas 5; echo data > a/d/file");
    volume.wait_for("volume show counts", ".metanodes | length == 5");

    let added = [(); 2].map(|()| cluster.add_volmgr());
    volume.wait_for("volmgr list", "length == 7");
    let members = volume.query("volmgr list", "map(.id) | sort | .[]");
    let members: Vec<&str> = members.split(' ').collect();
    for change in [format!("add {}", members[5]), format!("add {} {}", members[5], members[6])] {
        volume.fails(&format!("holdfast volmgr {change}"), "one, three or five");
    }
    for (flag, message) in [("volmgrs 7", "1, 3 or 5"), ("metanodes 65", "64"), ("datanodes 65", "64")] {
        volume.fails(&format!("holdfast up --no-mount --listen 127.0.0.1:0 --dir refused --{flag}"), message);
    }
    volume.remove_all();
    drop(added);
}

fn up_runs_64_nodes_of_each_role_and_codes_of_64_shards(_: &mut Room) {
    let cluster = in_one_process(&["--metanodes", "64", "--datanodes", "64"]);
    // On a busy machine some disks open late.
    expect_health(&cluster);
    let site = Site::of(&cluster);
    site.ok("head -c 9M /dev/urandom > data");
    for code in ["63+1", "32+32", "1+63"] {
        let name = code.replace('+', "-");
        site.ok(&format!("holdfast volume create {name} --code {code} --trash 1d --change-feed on"));
        let (writer, reader) = (cluster.mount_again(&name), cluster.mount_again(&name));
        let (written, read) = (writer.point().display(), reader.point().display());
        site.ok(&format!(
            "cp data {written}; holdfast snapshot create {name} old; rm {written}/data
            cmp data {read}/.snapshots/old/data; holdfast fsck {name}"
        ));
        [writer, reader].into_iter().for_each(holdfast_tests::Mounted::unmount);
    }
    expect_health(&cluster);
}
