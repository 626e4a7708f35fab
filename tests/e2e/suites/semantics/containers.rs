//! Bind mounts, overlays, mappings and other uses of files that the kernel does not report to a FUSE server.

mod id_mapping;

use holdfast_tests::posix::Mapping;
use holdfast_tests::wait::{for_state, seconds};
use holdfast_tests::{Claim, Room, Run, claims, is_linux, needing, suite_folder};
use std::fs::{self, File};
use std::path::Path;

const CLAIMS: &[Claim] = &claims![
    180 => a_bound_file_outlives_its_name_and_a_cached_one_does_not,
    120 => a_bound_file_outlives_an_upgrade_of_its_mount,
    60 => removed_fifos_and_directories_keep_their_attributes,
    60 => a_copy_up_keeps_privileges_and_a_chown_clears_them,
    90 => a_store_through_a_mapping_moves_the_modification_time,
    120 => holdfast_sync_includes_the_pages_of_mappings,
    90 => a_running_program_and_a_writer_on_another_mount_exclude_each_other,
];
const SYNCS: &[Claim] = &claims![90 => what_sync_has_flushed_survives_a_crash];

pub(crate) fn claims() -> Vec<Claim> {
    let syncs =
        needing("Linux 6.18 and loop devices", is_linux(6, 18) && Path::new("/dev/loop-control").exists(), SYNCS);
    [CLAIMS, &syncs, &needing("Linux 6.12", is_linux(6, 12), id_mapping::CLAIMS)].concat()
}

/// Runs a script of `containers/` in a local directory and a mount namespace of its own, with the two mounts in `A` and `B`.
fn run(room: &mut Room, script: &str) {
    let (one, two, _second) = room.directory_twice();
    let folder = suite_folder!();
    let line = format!(". '{}'; . '{}'", folder.join("common.sh").display(), folder.join(script).display());
    let run = Run::new("unshare").args(["--mount", "--propagation", "slave", "bash", "-euxc", &line]);
    let run = run.env("A", one).env("B", two).env("HOLDFAST", holdfast_tests::command::holdfast_binary());
    run.env("VOLMGR", &room.cluster().ready().volmgr).within(&room.local_directory()).ok();
}

fn a_bound_file_outlives_its_name_and_a_cached_one_does_not(room: &mut Room) {
    run(room, "bound.sh");
}

fn a_bound_file_outlives_an_upgrade_of_its_mount(room: &mut Room) {
    run(room, "upgraded.sh");
}

fn removed_fifos_and_directories_keep_their_attributes(room: &mut Room) {
    run(room, "special.sh");
}

fn a_copy_up_keeps_privileges_and_a_chown_clears_them(room: &mut Room) {
    run(room, "copy-up.sh");
}

fn a_running_program_and_a_writer_on_another_mount_exclude_each_other(room: &mut Room) {
    run(room, "running.sh");
}

fn what_sync_has_flushed_survives_a_crash(room: &mut Room) {
    run(room, "syncfs.sh");
}

fn a_store_through_a_mapping_moves_the_modification_time(room: &mut Room) {
    let (one, two, _second) = room.directory_twice();
    fs::write(one.join("file"), [1; 8192]).unwrap();
    let file = File::options().read(true).write(true).open(one.join("file")).unwrap();
    let mut mapping = Mapping::new(&file, 8192, true).unwrap();
    let modified = |mount: &Path| mount.join("file").metadata().unwrap().modified().unwrap();
    for byte in [2, 3] {
        let before = modified(&one);
        mapping.bytes()[5000] = byte;
        // The kernel by itself would wait for 30 s.
        for_state("the time moves", seconds(25), || modified(&one) > before);
        assert_eq!(fs::read(two.join("file")).unwrap()[5000], byte);
    }
}

fn holdfast_sync_includes_the_pages_of_mappings(room: &mut Room) {
    const BYTES: usize = 16 << 20;
    for options in ["defaults", "nosyncfs"] {
        let (one, two, second) = room.directory_twice_with(&["-o", options]);
        fs::write(two.join("file"), vec![1; BYTES]).unwrap();
        let file = File::options().read(true).write(true).open(two.join("file")).unwrap();
        let mut mapping = Mapping::new(&file, BYTES, true).unwrap();
        // The command's process would close its copy of the descriptor, which writes the pages back.
        drop(file);
        mapping.bytes().fill(2);
        let written = || holdfast_tests::sharing::bytes(second.point(), r#"layer="fuse",operation="write""#);
        Run::holdfast().arg("sync").arg(&two).ok();
        assert!(written() >= 2 * BYTES as u64, "with {options}, the mount has got {} bytes", written());
        assert!(fs::read(one.join("file")).unwrap() == vec![2; BYTES]);
    }
}
