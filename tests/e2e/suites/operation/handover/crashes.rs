//! Single crashes of the worker, at chosen moments.

use super::{Kept, PATIENCE, locked, open, text, without_datanodes};
use holdfast_tests::posix::{errno, space, try_flock, write_deferred, write_sharded, write_synced};
use holdfast_tests::wait::for_state;
use holdfast_tests::{Claim, Room, Run, claims, is_linux, namespace, needing, processes};
use nix::sys::signal::Signal;
use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::thread;

pub(super) const WITHOUT_RESEND: &str = "env HOLDFAST_FUSE_DISABLE=HAS_RESEND";

pub(super) fn claims() -> Vec<Claim> {
    let always = claims![
        120 => on_any_kernel_a_mount_that_cannot_resend_is_mounted_again,
        120 => the_loss_of_a_closed_file_is_reported_after_mounting_again,
        120 => umount_fails_if_the_worker_dies_during_its_last_flush,
        120 => umount_fails_if_a_crash_lost_directory_operations,
        120 => umount_of_a_bind_mount_fails_until_a_crashed_mount_is_replaced,
        120 => a_new_mount_ends_the_session_of_a_replaced_worker,
        120 => a_crash_loop_ends_the_mount_without_a_hang,
        120 => killing_the_keeper_ends_the_mount_and_a_frozen_worker,
        120 => an_aborted_mount_is_detached_unless_its_keeper_was_killed,
    ];
    let resending = claims![
        120 => open_files_survive_a_crash_and_every_loss_is_reported,
        120 => a_script_fails_at_its_next_output_after_a_loss,
        120 => with_asyncdirs_a_crash_revives_no_journal_or_lock_file,
        120 => the_loss_of_a_file_that_was_never_created_is_reported_once,
        120 => a_worker_that_cannot_exit_is_replaced,
        120 => a_late_successor_leaves_the_next_mount_at_its_place_alone,
    ];
    let has_syncfs = is_linux(6, 18) && std::path::Path::new("/dev/loop-control").exists();
    let syncing = claims![120 => syncfs_fails_after_a_loss];
    let syncing = needing("Linux 6.18 and loop devices", has_syncfs, &syncing);
    [&always[..], &needing("Linux 6.9", can_resend(), &resending), &syncing].concat()
}

pub(super) fn can_resend() -> bool {
    is_linux(6, 9)
}

fn on_any_kernel_a_mount_that_cannot_resend_is_mounted_again(room: &mut Room) {
    let mut kept =
        Kept::by(room, if can_resend() { WITHOUT_RESEND } else { "" }, "metrics=127.0.0.1:7412,open_metrics");
    write_synced(&kept.point.join("file"), b"synced").unwrap();
    kept.site.ok("holdfast mount h/v m -o remount,ro,noexec");
    let file = File::open(kept.point.join("file")).unwrap();
    file.lock().unwrap();
    thread::scope(|scope| {
        let crashing = scope.spawn(|| kept.crash());
        while !crashing.is_finished() {
            fs::write(kept.point.join("below"), "").expect_err("only the directory below the mount is writable");
            thread::yield_now();
        }
    });
    kept.keeper.wait_for_line("has mounted the volume again");
    assert!(!kept.keeper.output().contains("uncovered"));
    assert_eq!(errno(file.sync_all()), libc::ENOTCONN);
    drop(locked(&kept.other.join("file")));
    assert_eq!(text(&kept.point.join("file")), "synced");
    assert_eq!(kept.site.ok("findmnt -no VFS-OPTIONS $PWD/m"), "ro,nosuid,nodev,noexec,relatime\n");
    kept.upgrade();
    kept.unmount();
}

fn the_loss_of_a_closed_file_is_reported_after_mounting_again(room: &mut Room) {
    let kept = Kept::by(room, WITHOUT_RESEND, "noinline,asyncdirs");
    write_synced(&kept.point.join("reserves space"), b"x").unwrap();
    without_datanodes(room.cluster(), || {
        write_deferred(&kept.point.join("closed"), b"lost");
        kept.crash();
    });
    assert_eq!(errno(open(&kept.point.join("closed")).sync_all()), libc::EIO);
}

fn syncfs_fails_after_a_loss(room: &mut Room) {
    let kept = Kept::new(room, "noinline,asyncdirs");
    write_synced(&kept.point.join("reserves space"), b"x").unwrap();
    without_datanodes(room.cluster(), || {
        write_deferred(&kept.point.join("closed"), b"lost");
        kept.crash();
    });
    kept.site.fails("LC_ALL=C sync -f m", "Input/output error");
    // sync(2) discards the error, so it must not consume the report.
    kept.site.fails("holdfast sync m", "'closed'");
    kept.site.ok("echo again > m/closed; sync -f m");
}

fn open_files_survive_a_crash_and_every_loss_is_reported(room: &mut Room) {
    let kept = Kept::new(room, "noinline,asyncdirs");
    let at = |name: &str| kept.point.join(name);
    ["unlinked", "dirty"].iter().for_each(|name| write_synced(&at(name), b"synced").unwrap());
    let ([unlinked, dirty, syncing, wanted], lock) =
        (["unlinked", "dirty", "syncing", "wanted"].map(|name| open(&at(name))), locked(&at("lock")));
    let mut log = File::options().append(true).create(true).custom_flags(libc::O_SYNC).open(at("log")).unwrap();
    fs::remove_file(at("unlinked")).unwrap();
    let (held, listing) = (locked(&kept.other.join("wanted")), fs::read_dir(&kept.point).unwrap());
    let waiter = thread::spawn(move || wanted.lock());
    let interrupted = without_datanodes(room.cluster(), || {
        [&dirty, &syncing].iter().for_each(|file| file.write_all_at(b"lost data", 0).unwrap());
        write_deferred(&at("closed"), b"lost");
        let calls = [thread::spawn(move || syncing.sync_all()), thread::spawn(move || log.write_all(b"once"))];
        ["setlk", "fsync", "write"].iter().for_each(|operation| kept.wait_for_request(operation));
        kept.crash();
        calls
    });
    assert_eq!(interrupted.map(|call| errno(call.join().unwrap())), [libc::EIO; 2]);
    kept.site.fails("holdfast sync m", "lost");
    // Unreported losses outlast further changes of the worker.
    kept.upgrade();
    kept.crash();
    assert_eq!(
        [dirty.sync_all(), open(&at("closed")).sync_all(), lock.write_all_at(b"x", 0)].map(errno),
        [libc::EIO; 3]
    );
    for file in [dirty, unlinked] {
        file.sync_all().unwrap();
        assert_eq!(std::io::read_to_string(file).unwrap(), "synced");
    }
    assert_eq!(text(&at("log")), "", "the append was repeated");
    assert_eq!(listing.map(Result::unwrap).count(), 6);
    assert!(try_flock(&open(&kept.other.join("lock"))).unwrap() && !waiter.is_finished());
    drop(held);
    waiter.join().unwrap().unwrap();
}

fn a_script_fails_at_its_next_output_after_a_loss(room: &mut Room) {
    let kept = Kept::new(room, "noinline,asyncdirs");
    write_synced(&kept.point.join("source"), b"second").unwrap();
    // flock(1) inherits the descriptors, and closes them after the crash.
    let scripts = [
        ("redirected", "exec 3> $f; echo first >&3; pause; echo second >&3"),
        ("duplicated", "exec 3> $f 4>&3; echo first >&3; pause; exec 3>&-; sync $f || true; echo second >&4"),
        ("copied", "exec 3> $f; echo first >&3; pause; cat m/source >&3"),
        ("appended", "exec 3>> $f; echo first >&3; pause; echo second >&3"),
        ("reopened", "echo first >> $f; pause; echo second >> $f"),
        ("resumed", "echo first > $f; pause; dd if=m/source of=$f bs=6 seek=1"),
    ];
    let gate = locked(&kept.site.path().join("gate"));
    let running = without_datanodes(room.cluster(), || {
        let running = scripts.map(|(name, script)| {
            kept.site
                .spawn(&format!("bash -ec 'pause() {{ sync m; echo paused; flock gate true; }}; f=m/{name}; {script}'"))
        });
        for script in &running {
            script.wait_for_line("paused");
        }
        kept.crash();
        running
    });
    drop(gate);
    for (mut script, (name, _)) in running.into_iter().zip(scripts) {
        assert_eq!((script.exit_code(), text(&kept.point.join(name)).as_str()), (Some(1), ""), "{name}");
    }
    kept.site.fails("holdfast sync m", "'redirected'");
    assert_eq!(kept.site.ok("echo again > m/redirected; cat m/redirected"), "again\n");
}

/// Its notifying thread waits for a page, whose read only the successor can answer.
fn a_worker_that_cannot_exit_is_replaced(room: &mut Room) {
    let mut kept = Kept::new(room, "rw");
    write_sharded(&kept.other.join("file"), &[1; 4096]);
    // The release comes after close(2). Until then, a reader elsewhere would bypass its page cache.
    Run::holdfast().arg("sync").arg(&kept.other).ok();
    let (file, worker, path) = (File::open(kept.point.join("file")).unwrap(), kept.worker(), kept.other.join("file"));
    let calls = without_datanodes(room.cluster(), || {
        let reader = thread::spawn(move || file.read_exact_at(&mut [0], 0));
        kept.wait_for_request("read");
        let writer = thread::spawn(move || open(&path).set_len(1));
        for_state("the recall waits for the page", PATIENCE, || processes::is_blocked_notifying(worker));
        kept.crash();
        // With this function, a kernel lets the signal end the wait.
        let is_killable = || text("/proc/kallsyms".as_ref()).contains("invalidate_inode_pages2_range_killable");
        assert!(!processes::has_ended(worker) || is_killable());
        [reader, writer]
    });
    calls.into_iter().for_each(|call| call.join().unwrap().unwrap());
    for_state("the dead worker is reaped", PATIENCE, || processes::state(worker).is_none());
    assert_eq!(fs::read(kept.point.join("file")).unwrap(), [1]);
    kept.unmount();
}

fn umount_fails_if_the_worker_dies_during_its_last_flush(room: &mut Room) {
    let mut kept = Kept::new(room, "noinline,asyncdirs");
    write_synced(&kept.point.join("reserves space"), b"x").unwrap();
    let mut umount = without_datanodes(room.cluster(), || {
        write_deferred(&kept.point.join("file"), b"lost");
        let umount = kept.site.spawn("holdfast umount m");
        for_state("it is unmounted", PATIENCE, || !namespace::is_mounted(&kept.point));
        processes::signal(kept.worker(), Signal::SIGKILL);
        umount
    });
    umount.wait_for_line("may be lost");
    assert_eq!([umount.exit_code(), kept.keeper.exit_code()], [Some(32); 2]);
}

fn umount_fails_if_a_crash_lost_directory_operations(room: &mut Room) {
    let mut kept = Kept::new(room, "asyncdirs");
    // On a slow machine the last batch may leave before the worker is frozen.
    let loses_a_name = |attempt| {
        let (worker, name) = (kept.worker(), |number| format!("{attempt}/{number}"));
        kept.site.ok(&format!("mkdir m/{attempt}; holdfast sync m || holdfast sync m"));
        (0..50).for_each(|number| fs::create_dir(kept.point.join(name(number))).unwrap());
        processes::signal(worker, Signal::SIGSTOP);
        kept.crash();
        !kept.other.join(name(49)).exists()
    };
    assert!((0..4).any(loses_a_name), "no attempt left a change unsent");
    kept.site.fails("holdfast umount m", "may be lost");
    assert_eq!(kept.keeper.exit_code(), Some(32));
}

fn with_asyncdirs_a_crash_revives_no_journal_or_lock_file(room: &mut Room) {
    let kept = Kept::new(room, "asyncdirs");
    kept.site.ok("git init -q m/repo; touch m/repo/file; sqlite3 m/db 'create table t(n)'; holdfast sync m");
    for command in
        ["sqlite3 m/db 'insert into t values(1)'", "git -C m/repo add file; git -C m/repo rm -q --cached file"]
    {
        kept.site.ok(&format!("{command}; kill -STOP {}", kept.worker()));
        kept.crash();
        assert_eq!(kept.site.ok("find m/ -name '*.lock' -o -name '*-journal'"), "", "{command}");
    }
    assert_eq!(kept.site.ok("sqlite3 m/db 'select count(*) from t'"), "1\n");
}

fn the_loss_of_a_file_that_was_never_created_is_reported_once(room: &mut Room) {
    let mut kept = Kept::new(room, "asyncdirs");
    // On a slow machine the batch may leave before the worker is frozen.
    let loses_the_file = |attempt: &u32| {
        let (worker, name) = (kept.worker(), format!("{attempt}/d/file"));
        kept.site.ok(&format!(
            "holdfast sync m || true; mkdir -p m/{attempt}/d; echo x > m/{attempt}/d/first; holdfast sync m"
        ));
        fs::write(kept.point.join(&name), "lost").unwrap();
        processes::signal(worker, Signal::SIGSTOP);
        kept.crash();
        fs::remove_file(kept.other.join(name)).is_err()
    };
    let attempt = (0..4).find(loses_the_file).expect("no attempt left the creation unsent");
    kept.site.fails("holdfast sync m", &format!("'{attempt}/d'"));
    kept.site.ok("holdfast sync m");
    kept.unmount();
}

/// New workers start only when the returned file is closed.
fn delay_successors(kept: &Kept) -> File {
    let script = format!("#!/bin/sh\nflock {}/gate true\nexec holdfast \"$@\"\n", kept.site.path().display());
    fs::write(kept.site.path().join("wrapper"), script).unwrap();
    let first = kept.worker();
    kept.site.ok("chmod +x wrapper; holdfast upgrade-mount m --binary wrapper");
    for_state("the old worker has ended", PATIENCE, || processes::has_ended(first));
    locked(&kept.site.path().join("gate"))
}

fn umount_of_a_bind_mount_fails_until_a_crashed_mount_is_replaced(room: &mut Room) {
    let mut kept = Kept::by(room, WITHOUT_RESEND, "rw");
    kept.site.ok("mkdir bound; mount --bind m bound");
    let (gate, worker) = (delay_successors(&kept), kept.worker());
    processes::signal(worker, Signal::SIGKILL);
    // The keeper has closed its sockets when it starts the wrapper.
    let is_waiting = |pid| processes::command_line(pid).starts_with(&format!("flock {}", kept.site.path().display()));
    for_state("the successor waits", PATIENCE, || processes::all().into_iter().any(is_waiting));
    kept.site.fails("holdfast umount bound", "may be lost");
    drop(gate);
    kept.keeper.wait_for_line("has mounted the volume again");
    kept.unmount();
}

/// The kernel usually gives the next mount the same id and device number. With `syncfs`, the unmount would wait for the successor.
fn a_late_successor_leaves_the_next_mount_at_its_place_alone(room: &mut Room) {
    let mut kept = Kept::new(room, "client_key=former,nosyncfs");
    let (gate, source) = (delay_successors(&kept), kept.site.ok("findmnt -no SOURCE $PWD/m"));
    processes::signal(kept.worker(), Signal::SIGKILL);
    kept.site.ok(&format!("holdfast umount -l m; holdfast mount {} m -o nosyncfs; echo text > m/file", source.trim()));
    drop(gate);
    assert_eq!(kept.keeper.exit_code(), Some(0));
    // This one runs in the background.
    kept.site.ok("holdfast upgrade-mount m; grep text m/file; holdfast umount m");
}

fn a_new_mount_ends_the_session_of_a_replaced_worker(room: &mut Room) {
    let mut kept = Kept::new(room, "rw");
    kept.crash();
    let (worker, name) = (kept.worker(), format!("/m (pid {})", kept.keeper.pid()));
    assert!(kept.site.ok("holdfast client list demo --json").contains(&name));
    processes::signal(kept.keeper.pid(), Signal::SIGKILL);
    assert_eq!(kept.keeper.exit_code(), None);
    for_state("the worker has ended", PATIENCE, || processes::has_ended(worker));
    let clients = kept.site.ok("holdfast mount $HOLDFAST_VOLMGR/demo m; holdfast client list demo --json");
    assert!(!clients.contains(&name), "{clients}");
    kept.site.ok("holdfast umount m");
}

fn a_crash_loop_ends_the_mount_without_a_hang(room: &mut Room) {
    let mut kept = Kept::new(room, "rw");
    kept.site.ok(r#"printf '#!/bin/sh\nexec holdfast "$@"\n' > wrapper; chmod +x wrapper
        holdfast upgrade-mount m --binary wrapper
        printf '#!/bin/sh\nkill -9 $$\n' > wrapper"#);
    // Once more if the first was the old worker, which was about to die anyway.
    for_state("the keeper gives up", PATIENCE, || {
        processes::worker_of(kept.keeper.pid()).map(|pid| processes::signal(pid, Signal::SIGKILL));
        !processes::is_alive(kept.keeper.pid())
    });
    kept.keeper.wait_for_line("5 workers in a row crashed");
    assert_eq!((kept.keeper.exit_code(), errno(space(&kept.point))), (Some(32), libc::ENOTCONN));
    kept.site.ok("holdfast mount $HOLDFAST_VOLMGR/demo m; holdfast umount m");
}

fn killing_the_keeper_ends_the_mount_and_a_frozen_worker(room: &mut Room) {
    let kept = Kept::new(room, "rw");
    kept.upgrade();
    let (worker, point) = (kept.worker(), kept.point.clone());
    processes::signal(worker, Signal::SIGSTOP);
    for_state("it is frozen", PATIENCE, || processes::state(worker) == Some('T'));
    let caller = thread::spawn(move || fs::create_dir(point.join("directory")));
    processes::signal(kept.keeper.pid(), Signal::SIGKILL);
    assert!([libc::ENOTCONN, libc::ECONNABORTED].contains(&errno(caller.join().unwrap())));
    for_state("nothing is left", PATIENCE, || processes::has_ended(worker));
}

/// The frozen keeper stands for one whose main thread dies later than its watchdog acts.
fn an_aborted_mount_is_detached_unless_its_keeper_was_killed(room: &mut Room) {
    for (signal, code, is_left) in [(Signal::SIGKILL, None, true), (Signal::SIGCONT, Some(32), false)] {
        let mut kept = Kept::new(room, "rw");
        let (keeper, worker) = (kept.keeper.pid(), kept.worker());
        processes::signal(keeper, Signal::SIGSTOP);
        for_state("it is frozen", PATIENCE, || processes::state(keeper) == Some('T'));
        namespace::abort_below(&kept.point);
        kept.keeper.wait_for_line("the FUSE session ended");
        assert_eq!(errno(space(&kept.point)), libc::ENOTCONN);
        processes::signal(keeper, signal);
        for_state("the worker has ended", PATIENCE, || processes::has_ended(worker));
        assert_eq!((kept.keeper.exit_code(), namespace::is_mounted(&kept.point)), (code, is_left));
    }
}
