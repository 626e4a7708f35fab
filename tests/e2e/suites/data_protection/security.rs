//! Secure clusters: who is refused, what each credential allows, and changes of policy under load.

mod defaults;
mod direct;
mod transitions;

use holdfast_tests::cluster::{Cluster, Mounted};
use holdfast_tests::command::Ended;
use holdfast_tests::posix::{Exported, errno, write_synced};
use holdfast_tests::wait::{self, seconds};
use holdfast_tests::{Claim, Room, Run, claims, processes};
use serde_json::Value;
use std::fs::{self, File};
use std::io::ErrorKind::PermissionDenied;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

const CLAIMS: &[Claim] = &claims![
    120 => invalid_credentials_are_refused_with_the_cause,
    60 => a_join_token_works_once_and_no_secret_is_exposed,
    60 => a_revoked_mount_loses_access,
    60 => a_read_only_mount_reads_and_changes_nothing,
    90 => a_limited_mount_sees_only_its_directory,
    60 => a_squashed_mount_treats_root_as_nobody,
    120 => viewers_and_services_stay_within_their_rights,
];

const SMALL: [&str; 6] = ["--metanodes", "1", "--datanodes", "2", "--code", "1+1"];

pub(crate) fn claims() -> Vec<Claim> {
    [CLAIMS, defaults::CLAIMS, direct::CLAIMS, transitions::CLAIMS].concat()
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Creates a credential, and returns its file.
fn credential(cluster: &Cluster, name: &str, grant: &str) -> String {
    let file = format!("{}/{name}.pem", cluster.root().display());
    cluster.admin_ok(&words(&format!("credential create {name} {grant} --out {file}")));
    file
}

fn run_as(cluster: &Cluster, file: &str, line: &str) -> Ended {
    cluster.admin(&words(&format!("{line} --credential {file}")))
}

fn mount_as(cluster: &Cluster, file: &str, volume: &str) -> Mounted {
    cluster.mount_with(volume, &["-o", &format!("credential={file}")])
}

/// A mount that retried would take a minute, and exceed the limit.
fn try_mount(cluster: &Cluster, file: &str, volume: &str) -> Ended {
    let point = cluster.root().join("refused");
    fs::create_dir_all(&point).unwrap();
    let mount = Run::holdfast().args(["mount", &format!("{}/{volume}", cluster.ready().volmgr)]).arg(point);
    mount.args(["-o", &format!("credential={file}")]).limit(seconds(9)).end()
}

fn shell(directory: &Path, line: &str) -> Run {
    Run::shell(&format!("set -e; {line}")).within(directory)
}

#[track_caller]
fn refused(ended: &Ended, cause: &str) {
    let has_failed = ended.status.is_some_and(|status| !status.success());
    assert!(has_failed && ended.stderr.contains(cause), "'{cause}' is expected: {}", ended.describe());
}

#[track_caller]
fn wait_for_audit(cluster: &Cluster, actor: &str, denied: bool, action: &str) {
    let matches = |record: &Value| record["denied"] == denied && record["action"].as_str().unwrap().contains(action);
    let records = || cluster.admin_json(&["audit", "--json", "--actor", actor]);
    let found = wait::until(seconds(30), || records().as_array().unwrap().iter().any(matches).then_some(()));
    assert!(found.is_some(), "'{action}' by {actor} is expected:\n{}", cluster.admin_ok(&["audit"]));
}

fn invalid_credentials_are_refused_with_the_cause(room: &mut Room) {
    let cluster = room.cluster();
    let (expired, revoked) =
        (credential(cluster, "brief", "--admin --valid-for 1s"), credential(cluster, "gone", "--admin"));
    cluster.admin_ok(&words("credential revoke gone"));
    let other = Cluster::start(&SMALL);
    let foreign = credential(&other, "guest", "--admin");
    wait::for_state("it has expired", seconds(30), || cluster.admin_ok(&["credential", "list"]).contains("expired"));
    for (file, cause) in [
        ("none", "requires a credential"),
        (&expired, "credential 'brief' expired at"),
        (&revoked, "credential 'gone' was revoked"),
        (&foreign, "belongs to another cluster"),
    ] {
        refused(&run_as(cluster, file, "volume list"), cause);
        refused(&try_mount(cluster, file, "demo"), cause);
    }
    assert!(cluster.admin(&["status"]).stdout.contains("'brief'"));
    wait_for_audit(cluster, "admin", false, "gone");
    wait_for_audit(cluster, "(unauthenticated)", true, "'gone' was revoked");
    cluster.admin_ok(&words("credential revoke brief"));

    cluster.admin_ok(&words("volume create former --code 2+1"));
    cluster.admin_ok(&words("volume set former --trash 7d"));
    assert!(!cluster.admin_ok(&words("audit --json")).contains("change volume 'former':\""));
    let orphaned = credential(cluster, "orphaned", "--volume former");
    cluster.admin_ok(&words("volume delete former --yes --force"));
    refused(&try_mount(cluster, &orphaned, "demo"), "is for a deleted volume");
    let source = format!("{}/demo", cluster.ready().volmgr);
    let setup = Run::holdfast().args(["setup", "client", "--dry-run", "--credential", &orphaned, &source]);
    refused(&setup.arg(cluster.root().join("refused")).end(), "credential 'orphaned' is for a deleted volume");
    cluster.admin_ok(&words("credential revoke orphaned"));
}

fn a_join_token_works_once_and_no_secret_is_exposed(room: &mut Room) {
    let cluster = room.cluster();
    let token = cluster.admin_json(&words("security token --json"))["token"].as_str().unwrap().to_owned();
    let join_with = |name: &str, token: &str| {
        let dir = cluster.root().join(name);
        Run::holdfast().args(["metanode", "format", "--dir"]).arg(&dir).ok();
        let join = Run::holdfast().args(["security", "join", "--volmgr", &cluster.ready().volmgr, "--dir"]);
        join.arg(dir).env("HOLDFAST_JOIN_TOKEN", token)
    };
    let join = |name: &str| join_with(name, &token);
    assert!(join("first").ok().starts_with("enrolled metanode-"));
    refused(&join("second").end(), "used");
    wait_for_audit(cluster, "(unauthenticated)", true, "used");
    let unused = cluster.admin_json(&words("security token --json"));
    cluster.admin_ok(&words("security revoke-tokens"));
    refused(&join_with("third", unused["token"].as_str().unwrap()).end(), "token");

    let secrets = "find . -xdev -name '*.pem' -o -name 'ca-keys*'";
    assert_eq!(shell(cluster.root(), &format!("{secrets} | xargs stat -c %a | sort -u")).ok(), "600\n");
    let bundle = Run::holdfast().args(["debug", "bundle", "--volmgr", &cluster.ready().volmgr]).within(cluster.root());
    bundle.env("HOLDFAST_CREDENTIAL", cluster.admin_credential().unwrap()).env("HOLDFAST_JOIN_TOKEN", &token).ok();
    let mut shown =
        shell(cluster.root(), "tar -xzOf holdfast-bundle.tar.gz; find data -name '*.log*' -type f -exec cat {} +").ok();
    shown.extend([cluster.said(), cluster.admin_ok(&["audit"])]);
    shown.extend(processes::tagged(&cluster.tag()).into_iter().map(processes::command_line));
    let keys =
        shell(cluster.root(), &format!("{secrets} | xargs grep -h --no-group-separator -A2 'BEGIN PRIVATE'")).ok();
    assert!(keys.lines().count() > 30);
    for secret in keys.lines().chain(token.split('.').nth(1)) {
        assert!(!shown.contains(secret), "a secret is exposed");
    }
}

fn a_revoked_mount_loses_access(room: &mut Room) {
    let cluster = room.cluster();
    let file = credential(cluster, "web", "--volume demo");
    let mounted = mount_as(cluster, &file, "demo");
    let path = mounted.point().join("revoked");
    write_synced(&path, b"before").unwrap();
    assert!(cluster.admin_ok(&words("client list demo")).contains("web"));
    assert!(cluster.admin_ok(&words("credential revoke web")).contains("all nodes have confirmed"));
    assert_eq!(errno(fs::create_dir(mounted.point().join("late"))), libc::EACCES);
    wait::for_state("its cache is not served", seconds(10), || fs::read(&path).is_err());
    assert!(mounted.said().contains("credential 'web' was revoked"), "{}", mounted.said());
    assert_eq!(fs::read(cluster.mount().join("revoked")).unwrap(), b"before");

    // Another credential is taken up only if the mount has nothing to lose.
    fs::rename(credential(cluster, "web-2", "--volume demo"), &file).unwrap();
    wait::for_state("it has access again", seconds(30), || write_synced(&path, b"after").is_ok());
    fs::rename(credential(cluster, "web-3", "--volume demo"), &file).unwrap();
    wait::for_state("it keeps its credential", seconds(30), || mounted.said().contains("not a renewal"));
    mounted.unmount();
}

fn a_read_only_mount_reads_and_changes_nothing(room: &mut Room) {
    let cluster = room.cluster();
    let data = vec![7; 1 << 20];
    write_synced(&cluster.mount().join("published"), &data).unwrap();
    let mounted = mount_as(cluster, &credential(cluster, "reader", "--volume demo --read-only"), "demo");
    let path = mounted.point().join("published");
    assert!(fs::read(&path).unwrap() == data);
    assert_eq!(errno(fs::remove_file(&path)), libc::EROFS);
    assert_eq!(cluster.admin_json(&words("audit --json --actor reader")), serde_json::json!([]));
    Run::new("mount").args(["-i", "-o", "remount,rw"]).arg(mounted.point()).ok();
    assert!(fs::remove_file(&path).is_err() && write_synced(&path, b"changed").is_err());
    assert!(fs::read(cluster.mount().join("published")).unwrap() == data);
    mounted.unmount();
}

fn a_limited_mount_sees_only_its_directory(room: &mut Room) {
    let cluster = room.cluster();
    let all = cluster.mount();
    shell(&all, "mkdir -p team/a; echo secret > team/secret; echo open > team/a/file; ln -s ../secret team/a/link")
        .ok();
    let file = credential(cluster, "team", "--volume demo --directory /team/a");
    for options in ["defaults", "asyncdirs"] {
        let mounted = cluster.mount_with("demo", &["-o", &format!("{options},credential={file}")]);
        let own = mounted.point();
        assert_eq!(shell(own, "ls; cat file").ok(), "file\nlink\nopen\n");
        assert_eq!(errno(fs::read(own.join("link"))), libc::ENOENT);
        let by_handle = |path: &str| Exported::of(&all.join(path)).unwrap().open(own);
        by_handle("team/a/file").unwrap();
        assert_eq!([errno(by_handle("team/secret")), errno(by_handle("team"))], [libc::ESTALE; 2]);
        let tree = "cp -a /usr/include/linux/netfilter t; mv t u; sync u; diff -r /usr/include/linux/netfilter u";
        shell(own, &format!("{tree}; exec 3> u/open; rm -r u; echo late >&3; sync /dev/fd/3; mkdir leaves")).ok();
        let held = File::open(own.join("leaves")).unwrap();
        let log = File::create(own.join("leaves/log")).unwrap();
        log.sync_all().unwrap();
        fs::rename(all.join("team/a/leaves"), all.join(options)).unwrap();
        assert!(nix::sys::stat::mkdirat(&held, "new", nix::sys::stat::Mode::S_IRWXU).is_err(), "{options}");
        assert!(log.write_all_at(b"lost", 0).and_then(|()| log.sync_all()).is_err(), "{options}");
        drop((held, log));
        assert!(mounted.terminate().0.is_some());
    }
}

fn a_squashed_mount_treats_root_as_nobody(room: &mut Room) {
    let cluster = room.cluster();
    shell(
        &cluster.mount(),
        "mkdir -m 1777 tmp; cd tmp; echo a > public; echo b > private; chmod 600 private; mkdir -m 700 closed",
    )
    .ok();
    let mounted = mount_as(cluster, &credential(cluster, "guests", "--volume demo --root-squash"), "demo");
    let own = mounted.point().join("tmp");
    assert_eq!(
        shell(&own, "ls -l > /dev/null; mkdir mine; cp public mine; sync mine/public; cat mine/public").ok(),
        "a\n"
    );
    assert_eq!(own.join("mine/public").metadata().unwrap().uid(), 65534);
    for line in [
        "cat private",
        "ls closed",
        "echo x >> public",
        "rm public",
        "chmod 777 private",
        "chown 0 mine",
        "mknod d b 8 0",
    ] {
        assert!(!shell(&own, line).end().status.unwrap().success(), "{line}");
    }
    mounted.unmount();
}

fn viewers_and_services_stay_within_their_rights(room: &mut Room) {
    let cluster = room.cluster();
    let (viewer, service) = (credential(cluster, "monitor", "--viewer"), credential(cluster, "csi", "--service pvc-*"));
    let allowed = |file, line| {
        let ended = run_as(cluster, file, line);
        assert!(ended.status.unwrap().success(), "{}", ended.describe());
    };
    allowed(&viewer, "volume show demo");
    assert_eq!(run_as(cluster, &viewer, "status --json").json()["security"]["mode"], "required");
    allowed(&service, "volume create pvc-1");
    let mounted = mount_as(cluster, &service, "pvc-1");
    let path = mounted.point().join("file");
    allowed(&service, "volume set pvc-1 --rename pvc-2");
    write_synced(&path, &vec![1; 1 << 20]).unwrap();
    cluster.admin_ok(&words("volume set pvc-2 --rename private"));
    let is_denied = || fs::create_dir(mounted.point().join("late")).is_err_and(|it| it.kind() == PermissionDenied);
    wait::for_state("the service has lost the volume", seconds(30), is_denied);
    wait::for_state("its cache is not served", seconds(30), || fs::read(&path).is_err());
    cluster.admin_ok(&words("volume set private --rename pvc-1"));
    wait::for_state("it has access again", seconds(30), || fs::read(&path).is_ok());
    mounted.unmount();
    allowed(&service, "volume delete pvc-1 --yes --force");
    for file in [&viewer, &service] {
        for line in
            ["volume create home", "volume delete demo --yes --force", "pause-healing", "security token", "audit"]
        {
            refused(&run_as(cluster, file, line), "may not");
        }
        refused(&try_mount(cluster, file, "demo"), "may not");
    }
    wait_for_audit(cluster, "csi", false, "pvc-1");
}
