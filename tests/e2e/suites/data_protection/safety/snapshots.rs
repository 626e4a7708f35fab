//! Snapshots through mounts and commands.

use std::fs::File;
use std::io::Write as _;

use holdfast_tests::manifest::Manifest;
use holdfast_tests::{Claim, Cluster, Room, claims, processes, tree};
use nix::sys::signal::Signal::{SIGCONT, SIGSTOP};

use super::Volume;
use crate::site::Site;

pub(super) const CLAIMS: &[Claim] = &claims![
    60 => a_snapshot_holds_the_unsynced_writes_of_all_mounts,
    120 => a_snapshot_waits_for_closed_files_that_cannot_be_flushed_yet,
    60 => a_path_on_any_mount_names_the_right_directory,
    60 => a_stored_entry_never_passes_for_the_snapshots,
    90 => a_schedule_rotates_only_its_own_snapshots,
    180 => snapshots_and_settings_survive_a_restart_and_a_metadata_import,
];

fn a_snapshot_holds_the_unsynced_writes_of_all_mounts(room: &mut Room) {
    let mut volume = Volume::new(room, "unsynced");
    volume.ok("mkdir -p a/d/x a/d/y; test ! -e a/d/.snapshots");
    let mut open = File::create(volume.join("a/d/x/open")).unwrap();
    open.write_all(b"open\n").unwrap();
    volume.ok("echo plain > a/d/x/f; echo deferred > b/d/y/f; holdfast snapshot create unsynced/d s");
    open.write_all(b"later\n").unwrap();
    drop(open);
    volume.ok("echo changed > a/d/x/f; rm -r b/d/*");
    assert_eq!(volume.ok("ls -A a/d; cat a/d/.snapshots/s/*/*"), "plain\nopen\ndeferred\n");
    volume.wait_for("snapshot list unsynced", ".[0].held_bytes == 20");
    for (line, message) in [
        ("echo x >> b/d/.snapshots/s/x/f", "Read-only"),
        ("rm b/d/.snapshots/s/x/f", "Read-only"),
        ("mkdir b/d/.snapshots/t", "Read-only"),
        ("rmdir b/d", "not empty"),
        ("holdfast snapshot create unsynced/d s", "has a snapshot of this name"),
        ("holdfast snapshot delete unsynced/d s", "--yes"),
        ("holdfast snapshot delete unsynced/d s t --yes", "no snapshot 't'"),
    ] {
        volume.fails(line, message);
    }
    volume.ok("cp -a b/d/.snapshots/s b/copy; holdfast snapshot delete unsynced/d s --yes");
    assert_eq!(volume.ok("test ! -e a/d/.snapshots/s; rmdir b/d; cat a/copy/y/f"), "deferred\n");
    volume.unmount();
}

/// The stopped datanodes keep the mount's own timer from committing the file first.
fn a_snapshot_waits_for_closed_files_that_cannot_be_flushed_yet(_: &mut Room) {
    let mut cluster = Cluster::start(&["--metanodes", "1", "--datanodes", "3", "--code", "2+1", "--asyncdirs"]);
    let site = Site::of(&cluster);
    let signal_datanodes =
        |signal| (0..3).for_each(|index| assert!(processes::signal(cluster.pid("datanode", index).unwrap(), signal)));
    std::os::unix::fs::symlink(cluster.mount(), site.path().join("a")).unwrap();
    // The first write reserves disk space, without which a close waits for its data.
    site.ok("head -c 1M /dev/urandom > data; echo x > a/first");
    signal_datanodes(SIGSTOP);
    site.ok("cp data a/closed");
    let command = site.spawn("holdfast snapshot create demo s");
    command.wait_for_line("waiting for all mounts to flush");
    signal_datanodes(SIGCONT);
    command.wait_for_line("created");
    site.ok("rm a/closed; cmp data a/.snapshots/s/closed");
    cluster.stop();
}

fn a_path_on_any_mount_names_the_right_directory(room: &mut Room) {
    let mut volume = Volume::new(room, "paths");
    volume.ok("mkdir -p a/d/e; touch a/d/f");
    volume.mount(room, "part", "paths/d", "defaults");
    volume.ok("mv a/d a/moved; holdfast snapshot create ./part s; cd part/e; holdfast snapshot create .");
    assert_eq!(volume.query("snapshot list ./b", ".[].path"), "/moved /moved/e");
    for (path, message) in [
        ("./part/.snapshots/s/e", "paths/moved/.snapshots/s/e: the directory is in a snapshot"),
        ("./part/f", "paths/moved/f is not a directory"),
        ("./part/x/y", "paths/moved/x/y: no such file"),
        ("part/e", "must start with"),
        (".", "not on a mounted Holdfast volume"),
    ] {
        volume.fails(&format!("holdfast snapshot create {path}"), message);
    }
    assert_eq!(volume.query("client list paths", "length"), "3");
    volume.ok("holdfast volume set paths --rename renamed; holdfast volume create paths");
    volume.ok("holdfast snapshot create ./a later; holdfast info a/moved/f");
    assert_eq!(["renamed", "paths"].map(|name| volume.query(&format!("snapshot list {name}"), "length")), ["3", "0"]);
    volume.unmount();
}

fn a_stored_entry_never_passes_for_the_snapshots(room: &mut Room) {
    let mut volume = Volume::new(room, "shadow");
    volume.ok("mkdir m; cd a; mkdir -p d/.snapshots/s e other/s; echo true > d/f; echo false > d/.snapshots/s/f
        ln -s ../other e/.snapshots");
    for source in ["shadow/d/.snapshots/s", "./a/e/.snapshots/s"] {
        volume.fails(&format!("holdfast clone {source} shadow/copy"), "has no snapshots");
    }
    for command in ["create shadow/d s", "list shadow"] {
        volume.ok(&format!("holdfast snapshot {command} 2>&1 | grep 'hides the real'"));
    }
    for command in
        ["clone ./a/d/.snapshots/s shadow/copy", "image list shadow/d/.snapshots/s", "mount :/shadow/d/.snapshots/s m"]
    {
        volume.fails(&format!("holdfast {command}"), "hides the real");
    }
    assert_eq!(volume.ok("cd a/d; cat .snapshots/s/f; mv .snapshots old; cat .snapshots/s/f"), "false\ntrue\n");
    volume.fails("mv -T a/d/old a/d/.snapshots", "busy");
    volume.unmount();
}

fn a_schedule_rotates_only_its_own_snapshots(room: &mut Room) {
    let mut volume = Volume::new(room, "scheduled");
    volume.ok("echo x > b/f; holdfast snapshot create scheduled manual");
    volume.ok("holdfast snapshot schedule scheduled often --every 1s --keep 2");
    volume.wait_for("snapshot list scheduled", r#"length == 3 and .[0].name == "manual" and .[1].id > 2"#);
    volume.fails("holdfast snapshot schedule scheduled often --every 1s --keep 1", "deletes the oldest");
    assert_eq!(volume.query("snapshot schedule scheduled", ".[] | .name, .period_s, .keep"), "often 1 2");
    volume.ok("holdfast snapshot schedule scheduled often --remove");
    assert_eq!(volume.query("snapshot schedule scheduled", "."), "[]");
    assert_eq!(volume.ok("cat a/.snapshots/often-*/f | uniq"), "x\n");
    volume.ok("holdfast snapshot schedule scheduled rare --every 1y --keep 1; echo later > a/f");
    assert_eq!(volume.ok("cat b/.snapshots/rare-*/f"), "x\n");
    volume.unmount();
}

fn snapshots_and_settings_survive_a_restart_and_a_metadata_import(_: &mut Room) {
    let mut cluster = Cluster::start(&["--metanodes", "1", "--datanodes", "3", "--code", "2+1"]);
    let mut site = Site::of(&cluster);
    site.ok("holdfast volume create kept --code 2+1; holdfast volume set kept --trash 1d --change-feed on");
    let mounted = cluster.mount_again("kept");
    tree::grow(mounted.point(), 60, 2);
    let before = Manifest::of(mounted.point());
    site.ok(&format!(
        "holdfast snapshot create kept s; holdfast quota set kept --size 1G
        find '{}' -mindepth 1 -depth '(' ! -type f -o -exec truncate -s 1 {{}} ';' ')' -delete
        holdfast volume set kept --mode append-only",
        mounted.point().display()
    ));
    mounted.unmount();
    let state =
        "for kind in snapshot trash quota; do holdfast $kind list kept; done; holdfast volume show kept | grep ^mode";
    let (expected, position) = (site.ok(state), site.ok("holdfast watch kept --once"));
    let resume = format!("holdfast watch kept --once --cursor {}", position.split(' ').next().unwrap());
    cluster.stop();
    cluster.up();
    site.volmgr.clone_from(&cluster.ready().volmgr);
    let check = |when| {
        let mounted = cluster.mount_again("kept");
        before.assert_same(&Manifest::of(&mounted.point().join(".snapshots/s")), when);
        mounted.unmount();
        assert_eq!(site.ok(state), expected, "{when}");
    };
    check("after a restart");
    assert_eq!(site.ok(&resume), position);
    site.ok("holdfast volume export-metadata kept export; holdfast snapshot create kept later
        holdfast volume import-metadata kept export --yes; holdfast fsck kept");
    check("after an import");
    assert!(site.ok(&resume).contains("gap"));
}
