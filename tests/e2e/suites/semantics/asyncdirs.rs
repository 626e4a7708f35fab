//! Asynchronous directory operations. The suite's cluster is started with `--asyncdirs`, so that every mount inherits the setting.

mod crashes;

use super::{like_ext4, posix, torture};
use crate::several_mounts::coherence;
use holdfast_tests::manifest::Manifest;
use holdfast_tests::posix::write_synced;
use holdfast_tests::sharing::{MUTATIONS, assert_batched, count};
use holdfast_tests::variables::short_or_long;
use holdfast_tests::wait::{self, seconds};
use holdfast_tests::{Claim, Cluster, Room, Run, claims, health};
use std::fs;
use std::path::{Path, PathBuf};

const CLAIMS: &[Claim] = &claims![
    120 => tar_is_batched_and_another_mount_sees_the_same_tree,
    120 => cp_is_batched_and_another_mount_sees_the_same_tree,
    120 => removing_a_tree_from_before_the_mount_is_batched,
    120 => a_small_synced_file_takes_one_round_and_two_without_asyncdirs,
    120 => dirsync_sync_and_noasyncdirs_override_the_volume,
    120 => batching_is_off_until_the_mount_or_the_volume_turns_it_on,
    240 => up_turns_the_setting_on_for_an_existing_volume_which_keeps_it,
];
/// The long form also repeats the suite `posix`. Without `asyncdirs`, the short form runs both.
const LONG_CLAIMS: &[Claim] = &claims![460 => pjdfstest_finds_no_fault];

const FILES: u64 = 600;
/// 0.05 for each file.
const MUTATIONS_LIMIT: u64 = FILES / 20;

pub(crate) fn claims() -> Vec<Claim> {
    let compared = claims![60 => random_calls_end_as_on_ext4, 60 => random_calls_on_two_mounts_end_as_on_ext4];
    let compared = compared.map(|claim| Claim { limit: claim.limit + seconds(2 * sequences()), ..claim });
    let last = claims![180 => a_leader_that_is_killed_during_an_untar_loses_nothing];
    let last = short_or_long(&[][..], &last);
    let long = short_or_long(&[][..], LONG_CLAIMS);
    let posix = short_or_long(Vec::new(), posix::claims());
    [long, CLAIMS, &posix, &compared, &[coherence::histories::claim()], crashes::CLAIMS, last].concat()
}

fn sequences() -> u64 {
    short_or_long(10, 2000)
}

fn pjdfstest_finds_no_fault(room: &mut Room) {
    torture::run(room, "pjdfstest.sh");
}

fn random_calls_end_as_on_ext4(room: &mut Room) {
    like_ext4::compare(&[room.directory()], &room.local_directory(), sequences());
}

fn random_calls_on_two_mounts_end_as_on_ext4(room: &mut Room) {
    like_ext4::compare_on_two_mounts(room, sequences());
}

/// Returns a local directory with `source/tree` and its archive, `tree.tar`.
fn make_source(room: &Room) -> PathBuf {
    let local = room.local_directory();
    for number in 0..FILES {
        let directory = local.join(format!("source/tree/{}", number % 6));
        fs::create_dir_all(&directory).unwrap();
        fs::write(directory.join(number.to_string()), number.to_string().repeat(100)).unwrap();
    }
    let vary = "chown -R 7:8 1; chmod 600 2/*; chmod 4750 3/3; touch -d @1000.5 4 4/*; ln -s 0/0 link";
    Run::shell(vary).within(&local.join("source/tree")).ok();
    Run::shell("tar --format=posix -cf tree.tar -C source tree").within(&local).ok();
    local
}

fn sync(mount: &Path) {
    Run::holdfast().arg("sync").arg(mount).ok();
}

/// Both mounts show the source tree, and agree on the attributes that a copy does not preserve.
fn assert_copied(local: &Path, mounts: [&Path; 2]) {
    let list = r"find tree -printf '%p %i %n %s %C@\n' | sort";
    let [first, second] = mounts.map(|mount| Run::shell(list).within(mount).ok());
    assert_eq!(first, second);
    let source = Manifest::of(&local.join("source"));
    for mount in mounts {
        source.assert_same(&Manifest::of(mount), "the copy differs");
    }
}

fn copy_in_batches(room: &mut Room, command: &str) {
    let ((one, two, _second), local) = (room.directory_twice(), make_source(room));
    assert_batched(&[&two], MUTATIONS_LIMIT, || {
        Run::shell(command).env("LOCAL", &local).within(&two).ok();
        sync(&two);
    });
    assert_copied(&local, [&two, &one]);
}

fn tar_is_batched_and_another_mount_sees_the_same_tree(room: &mut Room) {
    copy_in_batches(room, r#"tar -xpf "$LOCAL/tree.tar""#);
}

fn cp_is_batched_and_another_mount_sees_the_same_tree(room: &mut Room) {
    copy_in_batches(room, r#"cp -a "$LOCAL/source/tree" ."#);
}

fn removing_a_tree_from_before_the_mount_is_batched(room: &mut Room) {
    let ((_, directory, earlier), local) = (room.directory_twice(), make_source(room));
    Run::new("tar").arg("-xf").arg(local.join("tree.tar")).within(&directory).ok();
    earlier.unmount();
    let (one, two, _second) = room.directory_twice();
    assert_eq!(fs::read_dir(two.join("tree")).unwrap().count(), 7);
    // Each directory may take synchronous changes before the mount has its lease.
    assert_batched(&[&two], FILES / 10, || {
        Run::shell("rm -rf tree").within(&two).ok();
        sync(&two);
    });
    assert_eq!(fs::read_dir(one).unwrap().count(), 0);
}

fn a_small_synced_file_takes_one_round_and_two_without_asyncdirs(room: &mut Room) {
    for (options, rounds) in
        [("asyncdirs", (1, false)), ("noasyncdirs", (2, false)), ("noasyncdirs,noinline", (2, true))]
    {
        let mount = room.cluster().mount_with("demo", &["-o", options]);
        let (top, mut number) = (mount.point().join(format!("rounds-{options}")), 0);
        fs::create_dir(&top).unwrap();
        let counts = || [MUTATIONS, "layer=\"shards\",operation=\"put\""].map(|labels| count(mount.point(), labels));
        // Reservations and timers add requests now and then.
        wait::for_state(&format!("with {options}, the mutations and shards are {rounds:?}"), seconds(30), || {
            let before = counts();
            number += 1;
            write_synced(&top.join(number.to_string()), &[7; 4096]).unwrap();
            let after = counts();
            (after[0] - before[0], after[1] > before[1]) == rounds
        });
        mount.unmount();
    }
}

/// Asserts whether a new mount with these options batches its changes.
#[track_caller]
fn assert_mode(cluster: &Cluster, volume: &str, options: &str, is_batched: bool) {
    const CHANGES: u64 = 100;
    let mount = cluster.mount_with(volume, &["-o", options]);
    let top = mount.point().join(format!("{options}-{is_batched}"));
    fs::create_dir(&top).unwrap();
    let work = || {
        (0..CHANGES).for_each(|number| fs::create_dir(top.join(number.to_string())).unwrap());
        sync(&top);
    };
    if is_batched {
        assert_batched(&[&top], CHANGES / 10, work);
    } else {
        let before = count(&top, MUTATIONS);
        work();
        assert!(count(&top, MUTATIONS) - before >= CHANGES, "a mount with '{options}' batches its changes");
    }
    mount.unmount();
}

fn dirsync_sync_and_noasyncdirs_override_the_volume(room: &mut Room) {
    for options in ["dirsync", "sync,asyncdirs", "noasyncdirs"] {
        assert_mode(room.cluster(), "demo", options, false);
    }
}

fn batching_is_off_until_the_mount_or_the_volume_turns_it_on(room: &mut Room) {
    let cluster = &*room.cluster();
    let setting =
        |words: &[&str]| cluster.admin_json(&[&["volume", "--json"][..], words].concat())["asyncdirs"].as_bool();
    assert_eq!(setting(&["create", "plain"]), Some(false));
    assert_mode(cluster, "plain", "defaults", false);
    assert_mode(cluster, "plain", "asyncdirs", true);
    assert_eq!(setting(&["set", "plain", "--asyncdirs", "on"]), Some(true));
    assert_mode(cluster, "plain", "defaults", true);
    assert_eq!(setting(&["set", "plain", "--asyncdirs", "off"]), Some(false));
    assert_eq!(setting(&["create", "batched", "--asyncdirs"]), Some(true));
}

fn up_turns_the_setting_on_for_an_existing_volume_which_keeps_it(room: &mut Room) {
    let data = room.local_directory().join("data");
    for (flags, is_on) in [(&[][..], false), (&["--asyncdirs"][..], true), (&[][..], true)] {
        let mut cluster = Cluster::prepare(&[&["--metanodes", "1"][..], flags].concat());
        cluster.set_data(&data);
        cluster.set_one_process();
        cluster.up();
        assert_eq!(cluster.admin_json(&["volume", "show", "demo", "--json"])["asyncdirs"], is_on);
        cluster.stop();
    }
}

fn a_leader_that_is_killed_during_an_untar_loses_nothing(room: &mut Room) {
    let ((one, two, _second), local) = (room.directory_twice(), make_source(room));
    let cluster = &*room.cluster();
    let leader = wait::until(seconds(30), || {
        let node = cluster.admin_json(&["volume", "show", "demo", "--json"])["leader_node"].as_u64()?;
        cluster.pid("metanode", (0..3).find(|index| health::number_in_role(cluster, "metanode", *index) == node)?)
    });
    // The pipe holds far less than either part of the archive, so tar is in the middle of it.
    let script = r#"{ head -c 500000 "$TAR"; kill -9 "$LEADER"; tail -c +500001 "$TAR"; } | tar -xpif -"#;
    let run = Run::shell(script).env("TAR", local.join("tree.tar")).env("LEADER", leader.unwrap().to_string());
    run.within(&two).ok();
    sync(&two);
    assert_copied(&local, [&two, &one]);
}
