//! Clusters whose clocks are wrong for a while.

use holdfast_tests::clock::FakeClock;
use holdfast_tests::wait::{self, seconds};
use holdfast_tests::{Claim, Cluster, Room, claims};
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::UNIX_EPOCH;

const CLAIMS: &[Claim] = &claims![
    300 => a_secure_host_that_booted_six_years_ahead_keeps_its_trash_and_returns_to_the_right_time,
    300 => a_host_with_a_wrong_clock_is_named_and_outvoted,
];

pub(crate) fn claims() -> Vec<Claim> {
    CLAIMS.to_vec()
}

/// With a file in the trash.
fn start(arguments: &[&str]) -> (Cluster, FakeClock) {
    let mut cluster = Cluster::prepare(arguments);
    let clock = cluster.set_fake_clock();
    cluster.set_one_process();
    cluster.up();
    cluster.admin_ok(&["volume", "set", "demo", "--trash", "7d"]);
    assert_eq!(days_ahead_of_write(&cluster.mount().join("deleted")), Ok(0));
    fs::remove_file(cluster.mount().join("deleted")).unwrap();
    (cluster, clock)
}

/// The offset of a write's timestamp in whole days. Any other offset is an error, in seconds.
fn days_ahead_of_write(path: &Path) -> Result<i64, i64> {
    let mut file = fs::File::options().create(true).append(true).open(path).unwrap();
    std::io::Write::write_all(&mut file, b"text").unwrap();
    file.sync_all().unwrap();
    let ahead_s = file.metadata().unwrap().mtime() - UNIX_EPOCH.elapsed().unwrap().as_secs().cast_signed();
    let days = (ahead_s + 300).div_euclid(86_400);
    if (ahead_s - days * 86_400).abs() <= 300 { Ok(days) } else { Err(ahead_s) }
}

fn status(cluster: &Cluster) -> String {
    cluster.admin(&["status", "--json"]).stdout
}

fn assert_recovered(cluster: &Cluster) {
    wait::for_state("no skew is reported", seconds(60), || {
        let text = status(cluster);
        text.contains("problems") && !text.contains("clock_skew")
    });
    assert_eq!(["after", "during"].map(|name| days_ahead_of_write(&cluster.mount().join(name))), [Ok(0), Ok(0)]);
    cluster.admin_ok(&["trash", "restore", "demo/deleted"]);
    assert_eq!(fs::read(cluster.mount().join("deleted")).unwrap(), b"text");
}

fn a_secure_host_that_booted_six_years_ahead_keeps_its_trash_and_returns_to_the_right_time(_: &mut Room) {
    let (mut cluster, clock) = start(&[]);
    cluster.stop();
    let path = cluster.role_directory("metanode", 1).join("node.pem");
    let certificate = fs::read(&path).unwrap();
    clock.set_days(2200);
    cluster.up();
    wait::for_state("the certificate is renewed", seconds(60), || fs::read(&path).unwrap() != certificate);
    assert_eq!(days_ahead_of_write(&cluster.mount().join("during")), Ok(2200));
    assert!(status(&cluster).contains("ahead of this host's clock"));
    cluster.stop();
    clock.set_days(0);
    cluster.up();
    assert_recovered(&cluster);
    cluster.stop();
}

/// The wrong host has the volume manager, the metanodes and the mount. The cluster is open, because that host would refuse the
/// credential of `status` as not valid yet.
fn a_host_with_a_wrong_clock_is_named_and_outvoted(_: &mut Room) {
    let (mut cluster, clock) = start(&["--open"]);
    let others = ["127.0.0.2", "127.0.0.3"].map(|host| cluster.add_metanode_on(host));
    wait::for_state("all hosts are compared", seconds(60), || {
        let nodes = cluster.admin_json(&["node", "list", "--json"]).to_string();
        nodes.contains("127.0.0.2") && nodes.contains("127.0.0.3") && !nodes.contains("\"clock_offset_ms\":null")
    });
    for (days, words) in [(30, "ahead of the other hosts"), (-30, "behind the other hosts")] {
        clock.set_days(days);
        wait::for_state("only the wrong host is named", seconds(60), || {
            let text = status(&cluster);
            text.contains("clock of host 127.0.0.1") && text.contains(words) && text.matches("clock_skew").count() == 1
        });
        let path = cluster.mount().join("during");
        // A metanode learns of a new majority one heartbeat later than `status`, and can be an hour ahead until then.
        wait::for_state("files get the majority's time", seconds(60), || days_ahead_of_write(&path) == Ok(0));
    }
    clock.set_days(0);
    assert_recovered(&cluster);
    drop(others);
    cluster.stop();
}
