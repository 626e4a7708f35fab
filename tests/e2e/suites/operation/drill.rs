//! The commands of the README and the manual that run on one machine, the files of a release, and less common set-ups.

use holdfast_tests::command::{example, holdfast_binary};
use holdfast_tests::hosts::Hosts;
use holdfast_tests::manual;
use holdfast_tests::variables::short_or_long;
use holdfast_tests::{Claim, Room, Run, claims};
use std::path::Path;
use std::process::Command;

const CLAIMS: &[Claim] = &claims![
    10 => every_command_of_the_manual_is_run_by_a_test,
    300 => the_lines_of_the_drill_do_what_they_say,
    300 => all_other_lines_of_the_manual_work_one_after_another,
    90 => the_lines_of_the_readme_work,
    240 => the_commands_of_the_security_pages_work,
    180 => a_volume_is_recovered_to_the_state_before_an_entry_that_fails,
    300 => the_install_script_installs_only_a_verified_tarball,
    90 => mount_takes_its_flags_a_directory_of_a_volume_and_other_users_than_root,
    90 => a_host_serves_over_ipv6_and_logs_to_files_that_are_rotated,
    120 => roles_run_one_by_one_from_a_file_and_a_mounted_volume_is_taken_away_by_force,
];
/// Further formats of a release, and the pages of features that have suites of their own.
const LONG_CLAIMS: &[Claim] = &claims![
    120 => the_commands_for_snapshots_trash_and_quotas_work,
    300 => the_package_is_installed_and_removed,
    240 => the_commands_of_the_s3_pages_work,
    120 => the_commands_of_the_nbd_page_work,
    120 => the_commands_of_the_console_page_work,
    240 => the_commands_of_the_clone_and_replication_pages_work,
    600 => the_files_of_a_release_match_their_checksums_and_mount_a_volume,
    300 => the_rpm_is_installed_upgraded_and_removed,
];

// The scripts in `drill/`.
const CONSOLE: &str = "console";
const DRILL: &str = "drill";
const FAILED_ENTRY: &str = "failed-entry";
const INSTALLER: &str = "installer";
const RPM: &str = "rpm";
const TOUR: &str = "tour";
const README: &str = "readme";
const S3: &str = "s3";
const NBD: &str = "nbd";
const REPLICATION: &str = "replication";
const SAFETY: &str = "safety";
const SECURITY: &str = "security";

pub(crate) fn claims() -> Vec<Claim> {
    [CLAIMS, short_or_long(&[], LONG_CLAIMS)].concat()
}

/// A machine on which the program is installed.
fn machine() -> Hosts {
    let mut hosts = Hosts::new(1);
    hosts.host(1).ok("./holdfast install --prefix /usr");
    hosts
}

fn run(script: &str) {
    eprintln!("{}", machine().host(1).ok(&manual::script(script)));
}

fn run_with_issuer(script: &str) {
    let path = concat!("PATH=", env!("CARGO_MANIFEST_DIR"), "/../../target/python/bin:$PATH");
    let issuer = concat!("ISSUER_SCRIPT=", env!("CARGO_MANIFEST_DIR"), "/suites/gateways/console/oidc/issuer.js");
    eprintln!("{}", machine().host(1).ok(&format!("{path}\n{issuer}\n{}", manual::script(script))));
}

fn every_command_of_the_manual_is_run_by_a_test(_: &mut Room) {
    assert_eq!(
        manual::untested_commands(&[
            DRILL,
            FAILED_ENTRY,
            TOUR,
            README,
            CONSOLE,
            NBD,
            REPLICATION,
            S3,
            SAFETY,
            SECURITY
        ]),
        Vec::<String>::new()
    );
}

fn the_lines_of_the_drill_do_what_they_say(_: &mut Room) {
    run(DRILL);
}

fn all_other_lines_of_the_manual_work_one_after_another(_: &mut Room) {
    run(TOUR);
}

fn the_lines_of_the_readme_work(_: &mut Room) {
    run(README);
}

fn the_commands_of_the_security_pages_work(_: &mut Room) {
    run_with_issuer(SECURITY);
}

fn the_commands_for_snapshots_trash_and_quotas_work(_: &mut Room) {
    run(SAFETY);
}

fn the_commands_of_the_nbd_page_work(_: &mut Room) {
    run(NBD);
}

fn the_commands_of_the_clone_and_replication_pages_work(_: &mut Room) {
    run(REPLICATION);
}

fn the_commands_of_the_console_page_work(_: &mut Room) {
    run(CONSOLE);
}

fn the_commands_of_the_s3_pages_work(_: &mut Room) {
    run_with_issuer(S3);
}

fn a_volume_is_recovered_to_the_state_before_an_entry_that_fails(_: &mut Room) {
    let script = format!("FAILING_ENTRY={}\n{}", example("failing_entry"), manual::script(FAILED_ENTRY));
    eprintln!("{}", machine().host(1).ok(&script));
}

/// Starts a cluster with `holdfast`, writes a file through its mount, and stops it.
const MOUNT_A_VOLUME: &str =
    "holdfast up --dir /srv/up --metanodes 1 --datanodes 3 --code 2+1 --mount /mnt/up > /srv/log 2>&1 &
    until mountpoint -q /mnt/up; do kill -0 $!; sleep 0.2; done
    echo text > /mnt/up/file; sync /mnt/up/file; grep -q text /mnt/up/file; kill $!; wait $!";

const ALL_FILES: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/dist-", env!("CARGO_PKG_VERSION"));

fn pack(task: &[&str], out: &Path) {
    let mut xtask = Command::new(holdfast_binary().with_file_name("xtask"));
    xtask.args(task).arg("--binary").arg(holdfast_binary()).arg("--out").arg(out);
    // Compression takes most of the time.
    let fast = vec![("DPKG_DEB_COMPRESSOR_LEVEL", "1"), ("RPM_COMPRESSOR_LEVEL", "0"), ("GZIP", "-1")];
    xtask.envs(short_or_long(fast, Vec::new()));
    let output = xtask.output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// The long form includes the image. Its base is downloaded, so this must run before the suite leaves the machine's network.
pub(crate) fn prepare() {
    if short_or_long(false, true) {
        pack(&["dist"], Path::new(ALL_FILES));
    }
}

fn the_files_of_a_release_match_their_checksums_and_mount_a_volume(_: &mut Room) {
    let is_long = short_or_long(false, true);
    let mut hosts = Hosts::new(1);
    let host = hosts.host(1);
    if is_long {
        Run::new("cp").args(["-r", ALL_FILES]).arg(host.path("/srv/home/files")).ok();
    } else {
        pack(&["dist", "tarball"], &host.path("/srv/home/files"));
    }
    assert_eq!(host.ok("cd files; sha256sum --check SHA256SUMS").lines().count(), if is_long { 7 } else { 1 });
    host.ok(
        "mkdir tarball; tar -C tarball --strip-components=1 -xf files/*.tar.gz; ls tarball/deploy/holdfast.service",
    );
    host.ok("ls tarball/deploy/helm/holdfast/charts/holdfast-csi/Chart.yaml");
    host.ok(&format!("tarball/holdfast install --prefix /usr; {MOUNT_A_VOLUME}"));
    if is_long {
        host.ok(&format!(
            "mkdir layout; tar -C layout -xf files/*.oci.tar; umoci raw unpack --image layout:{} image
            mount --bind image image; mount --rbind /dev image/dev; mount --rbind /proc image/proc
            chroot image sh -ec '{MOUNT_A_VOLUME}'",
            env!("CARGO_PKG_VERSION")
        ));
    }
}

fn the_package_is_installed_and_removed(_: &mut Room) {
    let mut hosts = Hosts::new(1);
    pack(&["package"], &hosts.host(1).path("/srv/home"));
    // The host has a /var/lib of its own.
    Run::new("cp").args(["-a", "/var/lib/dpkg"]).arg(hosts.host(1).path("/var/lib")).ok();
    hosts.host(1).ok("rm -f /var/lib/dpkg/triggers/File /etc/dpkg/dpkg.cfg.d/*");
    hosts.follow(manual::INSTALL_PACKAGE);
    let host = hosts.host(1);
    let installed = [
        "/usr/bin/volmgr",
        "/sbin/mount.fuse.holdfast",
        "/lib/systemd/system/holdfast.service",
        "/usr/share/man/man1/holdfast.1",
        "/usr/share/bash-completion/completions/holdfast",
        "/usr/share/doc/holdfast/copyright",
        "/usr/share/doc/holdfast/docs/start/deploy.md",
        "/usr/share/doc/holdfast/deploy/shares/smb.conf",
        "/usr/share/doc/holdfast/deploy/three-hosts/host1.toml",
    ];
    host.ok(&format!("ls -L {} && id holdfast", installed.join(" ")));
    host.ok("holdfast serve --check-config --config /usr/share/holdfast/three-hosts/host1.toml");
    host.ok("runuser -u holdfast -- metanode format --dir /var/lib/holdfast/metanode");
    host.ok(MOUNT_A_VOLUME);
    host.ok("dpkg --purge holdfast");
    installed.iter().for_each(|path| host.refuses(&format!("ls {path}"), "No such file"));
    host.ok("test -e /var/lib/holdfast/metanode/superblock");
}

fn the_rpm_is_installed_upgraded_and_removed(_: &mut Room) {
    let mut hosts = Hosts::new(1);
    pack(&["dist", "rpm"], &hosts.host(1).path("/srv/home"));
    hosts.host(1).ok(&manual::script(RPM));
}

fn the_install_script_installs_only_a_verified_tarball(_: &mut Room) {
    let mut hosts = Hosts::new(1);
    pack(&["dist", "tarball", "installer", "--url", "http://127.0.0.1:8000"], &hosts.host(1).path("/srv/home/files"));
    hosts.host(1).ok(&manual::script(INSTALLER));
}

fn mount_takes_its_flags_a_directory_of_a_volume_and_other_users_than_root(_: &mut Room) {
    let mut hosts = machine();
    let host = hosts.host(1);
    host.ok("holdfast up --mount /mnt/all > log 2>&1 & until mountpoint -q /mnt/all; do sleep 0.2; done");
    host.ok("mkdir -p /mnt/all/a/b /mnt/part; echo seen > /mnt/all/a/b/file; chown nobody /mnt/all/a/b /mnt/part");
    host.ok("mount -f -t fuse.holdfast localhost/demo /mnt/part; ! mountpoint /mnt/part");
    host.refuses("mount -t fuse.holdfast localhost/demo/a/c /mnt/part", "has no directory 'a/c'");
    host.refuses("mount -t fuse.holdfast localhost/demo/a/b/file /mnt/part", "has no directory");
    assert!(host.ok("mount -nsv -t fuse.holdfast localhost/demo/a/b /mnt/part -o odd").contains("is mounted at"));
    assert_eq!(host.ok("cd /mnt/part; mkdir new; mv file new/; ls -a; cat ../all/a/b/new/file"), ".\n..\nnew\nseen\n");
    host.ok("holdfast info /mnt/part/new/file; umount /mnt/part");

    host.ok("holdfast credential create nobody --volume demo; install -D -m 600 -o nobody nobody.pem /etc/holdfast/credentials/demo.pem");
    // As systems have it on which people log in.
    host.ok("mknod -m 666 /run/fuse c 10 229; mount --bind /run/fuse /dev/fuse; : > /etc/fuse.conf");
    let nobody = |line: &str| format!("cd /; runuser -u nobody -- sh -ec '{line}'");
    let for_all = nobody("holdfast mount localhost/demo/a/b /mnt/part -o allow_other");
    host.refuses(&for_all, "requires 'user_allow_other' in /etc/fuse.conf");
    host.ok(
        "echo 'localhost,127.0.0.1/demo/a/b /mnt/part fuse.holdfast user,noauto,x-systemd.automount 0 0' >> /etc/fstab",
    );
    host.ok(&nobody("mount /mnt/part; echo mine > /mnt/part/own"));
    host.refuses("ls /mnt/part", "Permission denied");
    assert_eq!(
        host.ok("findmnt -rno SOURCE,FSTYPE /mnt/part").replace("fuseblk", "fuse"),
        "localhost,127.0.0.1/demo/a/b fuse.holdfast\n"
    );
    host.ok(&nobody("umount /mnt/part"));
    assert_eq!(host.ok(&format!("echo user_allow_other > /etc/fuse.conf; {for_all}; cat /mnt/part/own")), "mine\n");
}

fn a_host_serves_over_ipv6_and_logs_to_files_that_are_rotated(_: &mut Room) {
    let mut hosts = machine();
    let host = hosts.host(1);
    host.ok(r#"mkdir /etc/holdfast /srv/log; touch /srv/log/holdfast.log.2020-01-{10..29}
        sed -E 's/"10[0-9.,]+/"[::1]/' deploy/three-hosts/host1.toml > /etc/holdfast/holdfast.toml
        printf '[log]\nlevel = "warn,holdfast_metanode=info"\ndir = "/srv/log"\n' >> /etc/holdfast/holdfast.toml
        holdfast format
        holdfast serve > said 2>&1 &
        until [ $(grep -c ready said) = 4 ]; do kill -0 $!; sleep 0.2; done
        holdfast volume create six --code 1+1
        holdfast credential create six --volume six
        mount -t fuse.holdfast '[::1]/six' /mnt -o credential=six.pem && cp deploy/holdfast.service /mnt && umount /mnt
        holdfast fsck six --verify-data
        echo '# https://hook.example/secret-token' >> /etc/holdfast/holdfast.toml
        holdfast debug bundle"#);
    assert!(!host.ok("tar -xzOf holdfast-bundle.tar.gz --wildcards '*/holdfast.toml'").contains("secret-token"));
    let log = host.ok("tar -xzOf holdfast-bundle.tar.gz --wildcards '*/holdfast.log.*'");
    assert!(log.contains("Z  INFO holdfast_metanode") && !log.contains("INFO holdfast_datanode"), "{log}");
    assert_eq!(host.ok("ls /srv/log | wc -l"), "14\n");
}

fn roles_run_one_by_one_from_a_file_and_a_mounted_volume_is_taken_away_by_force(_: &mut Room) {
    let mut hosts = machine();
    let host = hosts.host(1);
    host.ok(r"install -D deploy/three-hosts/host1.toml /etc/holdfast/holdfast.toml
        file='--config /etc/holdfast/holdfast.toml'
        for role in volmgr metanode datanode; do
            $role format $file --check-config
            test ! -e /var/lib/holdfast/$role
            $role format $file
            export HOLDFAST_CREDENTIAL=/var/lib/holdfast/volmgr/admin.pem
            $role serve $file --check-config
            HOLDFAST_LOG_DIR=/srv/log-$role $role serve $file > said-$role 2>&1 &
            until grep -q ready said-$role; do kill -0 $!; sleep 0.2; done
            ls /srv/log-$role/holdfast.log.*
        done
        until holdfast volume create one --code 1+1; do sleep 1; done
        holdfast volume set one --failure-domain disk
        holdfast volume export-metadata one empty
        mkdir /mnt/before /mnt/after; holdfast mount 10.0.0.1/one /mnt/before; touch /mnt/before/file");
    host.refuses("holdfast volume import-metadata one empty --yes", "is mounted");
    host.ok("holdfast volume import-metadata one empty --yes --force");
    assert_eq!(
        host.ok(
            "holdfast mount 10.0.0.1/one /mnt/after -o credential=/var/lib/holdfast/volmgr/admin.pem; ls /mnt/after"
        ),
        ""
    );
    host.refuses("holdfast volume delete one --yes", "is mounted");
    host.ok("holdfast volume delete one --yes --force");
    host.ok(". /usr/share/bash-completion/completions/holdfast; complete -p holdfast");
}
