//! Modes and quotas refuse a write when it is made, and never afterwards.

use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::thread::ScopedJoinHandle;

use holdfast_tests::load::StopGuard;
use holdfast_tests::posix::Mapping;
use holdfast_tests::wait::{self, seconds};
use holdfast_tests::{Claim, Room, claims};

use super::Volume;

pub(super) const CLAIMS: &[Claim] = &claims![
    120 => two_mounts_that_fill_a_quota_lose_no_accepted_write,
    90 => unflushed_files_that_are_moved_or_given_away_do_not_exceed_a_quota,
    90 => quotas_count_existing_files_nest_and_show_in_df,
    120 => a_change_of_mode_under_running_writers_loses_no_accepted_write,
    60 => each_mode_refuses_what_it_forbids,
];

const EXCEEDED: &str = "Disk quota exceeded";
const BLOCK_BYTES: usize = 4096;
const FILE_BLOCKS: u8 = 40;

/// Writes files until a call fails with `errno`. Returns what was accepted for each.
fn write_until(errno: i32, directory: &Path, files_count: &AtomicUsize, stop: &AtomicBool) -> Vec<Vec<u8>> {
    let mut accepted = Vec::new();
    loop {
        assert!(!stop.load(Relaxed), "stopped before a write was refused");
        let written = File::create_new(directory.join(accepted.len().to_string())).and_then(|mut file| {
            let data = accepted.push_mut(Vec::new());
            let mut blocks = (1..=FILE_BLOCKS).map(|byte| [byte; BLOCK_BYTES]);
            let written = blocks.try_for_each(|block| file.write(&block).map(|count| data.extend(&block[..count])));
            nix::unistd::close(file).unwrap();
            written
        });
        if let Err(error) = written {
            assert_eq!(error.raw_os_error(), Some(errno));
            return accepted;
        }
        files_count.fetch_add(1, Relaxed);
    }
}

/// Writes below `d` on both mounts, and checks each one's files on the other. Returns the accepted bytes.
fn write_on_both(volume: &Volume, errno: i32, meanwhile: impl FnOnce(&[AtomicUsize; 2])) -> usize {
    volume.ok("mkdir -p a/d/0 b/d/1");
    let (counts, paths) = (&[0, 0].map(AtomicUsize::new), &["a/d/0", "b/d/1"].map(|path| volume.join(path)));
    let stop = &AtomicBool::new(false);
    let accepted = std::thread::scope(|scope| {
        let _guard = StopGuard(stop);
        let writers = [0, 1].map(|at| scope.spawn(move || write_until(errno, &paths[at], &counts[at], stop)));
        meanwhile(counts);
        wait::for_state("both writers are refused", seconds(90), || writers.iter().all(ScopedJoinHandle::is_finished));
        writers.map(|writer| writer.join().unwrap())
    });
    volume.ok("holdfast sync a/; holdfast sync b/");
    for (files, path) in accepted.iter().zip(["b/d/0", "a/d/1"]) {
        for (name, data) in files.iter().enumerate() {
            assert!(fs::read(volume.join(&format!("{path}/{name}"))).unwrap() == *data, "{path}/{name}");
        }
    }
    accepted.iter().flatten().map(Vec::len).sum()
}

fn two_mounts_that_fill_a_quota_lose_no_accepted_write(room: &mut Room) {
    let mut volume = Volume::new(room, "filled");
    volume.ok("mkdir b/d; holdfast quota set ./b/d --size 16M");
    let accepted_bytes = write_on_both(&volume, libc::EDQUOT, |_| ());
    assert!((15 << 20..=16 << 20).contains(&accepted_bytes), "{accepted_bytes}");
    assert_eq!(volume.query("quota list filled", ".[].used_bytes"), accepted_bytes.to_string());
    volume.ok("head -c 2M /dev/zero > b/outside; rm -r a/d/*");
    volume.wait_for("quota list filled", ".[0] | .used_bytes == 0 and .used_inodes == 0");
    volume.ok("head -c 8M /dev/zero > b/d/again");
    volume.unmount();
}

fn unflushed_files_that_are_moved_or_given_away_do_not_exceed_a_quota(room: &mut Room) {
    let mut volume = Volume::new(room, "moved");
    let fill = "head -c 20K /dev/zero";
    let steps = [
        format!("{fill} > new; mv new $place/$n"),
        format!("{{ mv new $place/$n; {fill}; }} > new"),
        format!("{fill} > $place.$n; chown $user $place.$n"),
    ];
    for (number, step) in steps.iter().enumerate() {
        for (mount, user) in [("a", 100 + number), ("b", 200 + number)] {
            let owner = if step.contains("chown") { format!("moved --user {user}") } else { format!("moved/{user}") };
            volume.ok(&format!("mkdir {mount}/{user}; holdfast quota set {owner} --size 100K"));
            let steps = format!("cd {mount}; place={user}; user={user}; for n in $(seq 6); do {step} || exit; done");
            volume.fails(&steps, EXCEEDED);
            volume.ok(&format!("holdfast sync {mount}/"));
        }
    }
    assert_eq!(volume.query("quota list moved", "map(.used_bytes) | max"), (100 << 10).to_string());
    volume.unmount();
}

fn quotas_count_existing_files_nest_and_show_in_df(room: &mut Room) {
    let mut volume = Volume::new(room, "nested");
    volume.ok("mkdir -p b/d/e b/other; head -c 1M /dev/zero > b/d/e/f; ln b/d/e/f b/d/link");
    let usage = "[.used_bytes, .limit_bytes, .used_inodes, .limit_inodes]";
    assert_eq!(volume.query("quota set nested/d --size 2M", usage), "[1048576,2097152,2,null]");
    assert_eq!(volume.query("quota set nested/d --inodes 3", usage), "[1048576,2097152,2,3]");
    volume.ok("holdfast quota set nested/d/e --size 1G");
    assert_eq!(volume.ok("df -k --output=size,used,itotal,iused a/d/e | tail -1 | xargs"), "2048 1024 3 2\n");
    volume.fails("head -c 2M /dev/zero > b/d/e/big", EXCEEDED);
    volume.fails("touch b/d/e/fourth", EXCEEDED);
    assert_eq!(fs::rename(volume.join("b/d/e"), volume.join("b/e")).unwrap_err().raw_os_error(), Some(libc::EXDEV));
    assert_eq!(volume.query("quota list nested/d/e", ".[] | .path, .state"), "/d full /d/e ok");
    assert_eq!(volume.query("quota list nested/other", "."), "[]");
    volume.ok("holdfast quota remove nested/d; touch b/d/e/fourth");
    volume.fails("holdfast quota remove nested/d", "no such quota");

    volume.fails("holdfast quota set nested/d --user 7 --inodes 1", "whole volume");
    volume.ok("holdfast quota set nested --user 7 --inodes 1; holdfast quota set nested --group 8 --size 4K");
    volume.ok("touch b/one b/two; chown 7:8 b/one");
    volume.fails("chown 7 b/two", EXCEEDED);
    volume.fails("head -c 8K /dev/zero > b/one", EXCEEDED);
    volume.unmount();
}

fn a_change_of_mode_under_running_writers_loses_no_accepted_write(room: &mut Room) {
    let mut volume = Volume::new(room, "switched");
    write_on_both(&volume, libc::EROFS, |counts| {
        for mode in ["append-only", "read-only"] {
            counts.iter().for_each(|count| count.store(0, Relaxed));
            wait::for_state("both mounts write", seconds(30), || counts.iter().all(|count| count.load(Relaxed) > 5));
            assert_eq!(volume.query(&format!("volume set switched --mode {mode}"), ".mode"), mode);
        }
    });
    volume.unmount();
}

fn each_mode_refuses_what_it_forbids(room: &mut Room) {
    let mut volume = Volume::new(room, "modes");
    volume.ok("mkdir b/d; echo 1 > b/f; holdfast volume set modes --mode append-only; echo 2 >> b/f; echo 3 >> a/f");
    let destructive = [
        "rm f",
        "rmdir d",
        "mv f g",
        "truncate -s 1 f",
        ": > f",
        "echo x | dd of=f conv=notrunc",
        "fallocate -p -l 1 f",
    ];
    let refuse = |lines: &[&str], message| {
        lines
            .iter()
            .for_each(|line| ["a", "b"].iter().for_each(|mount| volume.fails(&format!("cd {mount}; {line}"), message)));
    };
    refuse(&destructive, "Operation not permitted");
    {
        let file = File::options().read(true).write(true).open(volume.join("a/f")).unwrap();
        assert_eq!(fs::read(volume.join("a/f")).unwrap(), b"1\n2\n3\n");
        assert!(file.write_at(b"w", 0).is_err());
        let mut first = [0];
        file.read_exact_at(&mut first, 0).unwrap();
        assert_eq!(&first, b"1", "the refused write is in the page cache");
        let mut mapping = Mapping::new(&file, 6, true).unwrap();
        mapping.bytes()[0] = b'x';
        assert!(mapping.sync().is_err());
        wait::for_state("the refused store is undone", seconds(30), || mapping.bytes()[0] == b'1');
        mapping.bytes()[0] = b'y';
        assert_eq!(fs::read(volume.join("a/f")).unwrap(), b"1\n2\n3\n");
    }
    volume.ok("cp -a b/f b/copy; holdfast volume set modes --mode read-only");
    refuse(&[&destructive[..], &["mkdir e", "echo x >> f", "chmod 600 f", "ln f g"]].concat(), "Read-only file system");
    assert_eq!(volume.ok("cmp a/copy b/f; cat a/f"), "1\n2\n3\n");
    volume.ok("holdfast volume set modes --mode read-write; echo x > a/f; rm b/f");
    volume.unmount();
}
