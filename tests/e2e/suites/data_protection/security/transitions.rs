//! Securing a running cluster, rotating its CA, and renewing certificates.

use super::*;
use holdfast_security::Credential;
use holdfast_tests::command::{holdfast_binary, tagged_command, wait_or_kill};
use holdfast_tests::health::wait_until_well;
use holdfast_tests::load::{PROGRESS_LIMIT, under_fio_at};
use holdfast_tests::workload::wait_for_progress;
use nix::sys::signal::Signal;

pub(super) const CLAIMS: &[Claim] = &claims![
    300 => an_open_cluster_becomes_secure_and_rotates_its_ca_under_fio,
    180 => io_and_revocations_continue_without_volume_managers,
    120 => a_node_renews_its_certificate,
];

/// For a command that is refused until all nodes have reported.
fn repeat_until_done(cluster: &Cluster, line: &str) {
    if wait::until(seconds(60), || cluster.admin(&words(line)).status.filter(|status| status.success())).is_none() {
        cluster.admin_ok(&words(line));
    }
}

fn an_open_cluster_becomes_secure_and_rotates_its_ca_under_fio(room: &mut Room) {
    room.drop_cluster();
    let mut cluster = Cluster::start(&["--open", "--volmgrs", "3", "--asyncdirs"]);
    let session = |cluster: &Cluster| cluster.admin_json(&words("client list demo --json"))[0]["id"].as_u64().unwrap();
    let before = session(&cluster);
    let mut load = under_fio_at(&cluster.mount(), 1, |signal, _| {
        repeat_until_done(&cluster, &format!("security enable --dir {}", cluster.data().display()));
        refused(&cluster.admin(&words("security require")), "these clients would lose access");
        // The mount of `up` waits for this file.
        let file = credential(&cluster, "demo", "--volume demo");
        repeat_until_done(&cluster, "security require");
        refused(&run_as(&cluster, "none", "volume list"), "requires a credential");
        wait_for_progress(signal, 50, PROGRESS_LIMIT, || {});

        let (admin, old) = (cluster.admin_credential().unwrap(), format!("{file}.old"));
        fs::copy(&file, &old).unwrap();
        cluster.admin_ok(&words("security rotate-ca"));
        refused(&cluster.admin(&words("security rotate-ca --finish")), "would stop working");
        cluster.admin_ok(&words(&format!("credential renew demo --out {file}")));
        cluster.admin_ok(&words(&format!("credential renew admin --out {}", admin.display())));
        let switches = || cluster.said().matches("using credential 'demo'").count();
        wait::for_state("the mount uses its renewed credential", seconds(60), || switches() == 2);
        repeat_until_done(&cluster, "security rotate-ca --finish");
        refused(&try_mount(&cluster, &old, "demo"), "CA");
    });
    assert_eq!(session(&cluster), before);
    // Every volume manager has received the key.
    for index in 0..3 {
        let killed = cluster.kill("volmgr", index);
        cluster.wait_for_another("volmgr", index, killed, seconds(60));
        credential(&cluster, &format!("after-{index}"), "--viewer");
    }
    cluster.stop();
    cluster.set_arguments(&[]);
    cluster.up();
    load.verify(&cluster.mount());
}

fn io_and_revocations_continue_without_volume_managers(_: &mut Room) {
    let cluster = Cluster::start(&["--secure"]);
    let revoked = direct::Direct::new(&cluster, "gone", "--volume demo");
    cluster.admin_ok(&words("credential revoke gone"));
    under_fio_at(&cluster.mount(), 1, |signal, _| {
        cluster.destroy("volmgr", 0);
        // More restarts than the volume tolerates failures, so new connections must succeed.
        for (role, index) in [("metanode", 0), ("metanode", 1), ("datanode", 0), ("datanode", 1), ("datanode", 2)] {
            cluster.wait_for_another(role, index, cluster.kill(role, index), seconds(60));
            wait_for_progress(signal, 20, PROGRESS_LIMIT, || {});
        }
    });
    assert_eq!(revoked.shard_denials(), [true; 6]);
}

fn a_node_renews_its_certificate(_: &mut Room) {
    let cluster = Cluster::start(&SMALL);
    let (volmgr, dir) = (&cluster.ready().volmgr, cluster.root().join("brief"));
    let place = format!("--dir {0} --disk {0}/disk", dir.display());
    Run::holdfast().args(words(&format!("datanode format {place}"))).ok();
    let serve = format!("datanode serve {place} --listen 127.0.0.1:0 --volmgr {volmgr}");
    let mut node = tagged_command(holdfast_binary(), "renewal").args(words(&serve)).spawn().unwrap();
    wait_for_audit(&cluster, "(unauthenticated)", true, "requires a credential");

    let token = cluster.admin_json(&words("security token --certificate-lifetime 24s --json"));
    let join = Run::holdfast().args(["security", "join", "--volmgr", volmgr, "--dir"]).arg(&dir);
    join.env("HOLDFAST_JOIN_TOKEN", token["token"].as_str().unwrap()).ok();
    let claims = || std::sync::Arc::clone(Credential::read(&dir.join("node.pem")).unwrap().claims());
    let first = claims();
    wait::for_state("it has outlived its first certificate", seconds(60), || claims().issued_s >= first.expires_s);
    assert_eq!((claims().id, claims().lifetime_s()), (first.id, 24));
    wait_until_well(|| cluster.admin(&["status", "--json"]));
    processes::signal(node.id(), Signal::SIGTERM);
    assert!(wait_or_kill(&mut node, seconds(30)).unwrap().success());
}
