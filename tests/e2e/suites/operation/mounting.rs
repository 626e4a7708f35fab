//! Mounting and unmounting as a system does it: bind mounts, stalled flushes, fstab, the system log, cgroups.

use holdfast_tests::command::{Ended, holdfast_binary, tagged_command};
use holdfast_tests::hosts::Hosts;
use holdfast_tests::namespace;
use holdfast_tests::posix::write_synced;
use holdfast_tests::wait::{self, seconds};
use holdfast_tests::{Claim, Cluster, Room, Run, claims, processes, variables};
use nix::sys::signal::Signal;
use std::fs;
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd};
use std::os::unix::net::UnixDatagram;
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::ExitStatus;

const CLAIMS: &[Claim] = &claims![
    120 => umount_returns_while_a_bind_mount_or_another_namespace_keeps_the_mount,
    120 => umount_of_a_bind_mount_waits_for_a_flush,
    180 => umount_waits_for_a_slow_flush,
    180 => a_new_mount_waits_for_the_flush_of_the_former_one,
    240 => an_exiting_process_does_not_wait_for_an_outage_and_its_data_is_kept,
    120 => a_new_mount_leaves_the_session_of_one_that_is_still_in_use,
    120 => umount_fails_if_the_mount_process_dies_during_its_last_flush,
    120 => the_metrics_port_is_free_when_umount_returns,
    120 => the_watchdog_survives_the_kill_of_its_mounts_cgroup,
    120 => sizes_durations_and_codes_are_accepted_as_people_type_them,
    120 => an_fstab_mount_is_ordered_after_the_service_and_waits_for_the_cluster,
    120 => up_and_a_mount_without_retry_cover_their_directories_while_they_wait,
    120 => a_direct_read_that_waits_for_the_cluster_can_be_killed,
    120 => the_type_fuse_mounts_like_the_others,
    120 => a_background_mount_logs_to_syslog_or_else_to_a_file,
];

pub(crate) fn claims() -> Vec<Claim> {
    CLAIMS.to_vec()
}

fn umount(point: &Path) -> Run {
    Run::holdfast().arg("umount").arg(point).limit(seconds(100))
}

fn bind(from: &Path, to: &Path) {
    Run::new("mount").arg("--bind").arg(from).arg(to).ok();
}

fn signal_metanodes(cluster: &Cluster, signal: Signal) {
    (0..3).for_each(|index| assert!(processes::signal(cluster.pid("metanode", index).unwrap(), signal)));
}

/// Leaves data in a mount with `asyncdirs` that it cannot commit until the metanodes get SIGCONT.
fn write_and_stall(cluster: &Cluster, path: &Path) {
    let mut file = fs::File::create(path).unwrap();
    // The first write reserves space.
    std::io::Write::write_all(&mut file, b"first ").unwrap();
    file.sync_all().unwrap();
    // Shorter than a lease: the write and the close need no metanode.
    signal_metanodes(cluster, Signal::SIGSTOP);
    std::io::Write::write_all(&mut file, b"last").unwrap();
}

/// Runs a command, which must not return during the stall. The long run stalls for longer than any fixed limit of a shutdown.
fn outlasts_the_stall(cluster: &Cluster, command: Run, short_seconds: u64) {
    let stall = seconds(if std::env::var_os(variables::WHOLE).is_some() { 25 } else { short_seconds });
    let running = std::thread::spawn(move || command.end());
    let is_early = wait::until(stall, || running.is_finished().then_some(())).is_some();
    signal_metanodes(cluster, Signal::SIGCONT);
    let ended = running.join().unwrap();
    assert!(!is_early && succeeded(&ended), "returned early: {is_early}: {}", ended.describe());
}

fn succeeded(ended: &Ended) -> bool {
    ended.status.is_some_and(|status| status.success())
}

fn umount_returns_while_a_bind_mount_or_another_namespace_keeps_the_mount(room: &mut Room) {
    let bound = room.local_directory();
    let mounted = room.cluster().mount_again("demo");
    bind(mounted.point(), &bound);
    umount(&bound).ok();
    fs::write(mounted.point().join("still mounted"), "yes").unwrap();

    let mut container = tagged_command("unshare", "container").args(["--mount", "sleep", "100"]).spawn().unwrap();
    wait::for_state("the namespace exists", seconds(30), || processes::name(container.id()) == "sleep");
    umount(mounted.point()).ok();
    assert!(!processes::has_ended(mounted.pid()));
    container.kill().unwrap();
    container.wait().unwrap();
    wait::for_state("the mount ends with the namespace", seconds(30), || processes::has_ended(mounted.pid()));
}

fn umount_of_a_bind_mount_waits_for_a_flush(room: &mut Room) {
    let bound = room.local_directory();
    let cluster = room.cluster();
    let mounted = cluster.mount_with("demo", &["-o", "asyncdirs"]);
    bind(mounted.point(), &bound);
    write_and_stall(cluster, &bound.join("bound"));
    outlasts_the_stall(cluster, umount(&bound), 1);
    assert_eq!(fs::read(cluster.mount().join("bound")).unwrap(), b"first last");
    mounted.unmount();
}

fn umount_waits_for_a_slow_flush(room: &mut Room) {
    let cluster = room.cluster();
    let mounted = cluster.mount_with("demo", &["-o", "asyncdirs"]);
    write_and_stall(cluster, &mounted.point().join("slow"));
    outlasts_the_stall(cluster, umount(mounted.point()), 2);
    assert_eq!(fs::read(cluster.mount().join("slow")).unwrap(), b"first last");
}

/// No signal interrupts the close at an exit. A process that was not killed waits for 60 s, which only the long form tries.
fn an_exiting_process_does_not_wait_for_an_outage_and_its_data_is_kept(room: &mut Room) {
    // The name of its file, its last statement, its wait status, and its deadline.
    const ENDS: [(&str, &str, i32, u64); 2] =
        [("killed", "kill 9, $$", libc::SIGKILL, 45), ("exited", "POSIX::_exit(0)", 0, 120)];
    let (cluster, ends) = (room.cluster(), variables::short_or_long(&ENDS[..1], &ENDS[..]));
    let mounted = cluster.mount_with("demo", &["-o", "noinline"]);
    let signal_datanodes =
        |signal| (0..6).all(|index| processes::signal(cluster.pid("datanode", index).unwrap(), signal));
    write_synced(&mounted.point().join("reserves space"), b"x").unwrap();
    assert!(signal_datanodes(Signal::SIGSTOP));
    let ended = Vec::from_iter(ends.iter().map(|(name, end, _, limit)| {
        let script = format!("open(FILE, '>', $ARGV[0]) && syswrite(FILE, 'kept') or die $!; {end}");
        Run::new("perl").args(["-MPOSIX", "-e", &script]).arg(mounted.point().join(name)).limit(seconds(*limit)).end()
    }));
    assert!(signal_datanodes(Signal::SIGCONT));
    for ((name, _, status, _), ended) in ends.iter().zip(ended) {
        assert_eq!(ended.status.map(ExitStatus::into_raw), Some(*status), "{}", ended.describe());
        assert_eq!(fs::read(cluster.mount().join(name)).unwrap(), b"kept");
    }
    mounted.unmount();
}

/// The datanodes are stopped here, so that the new mount could open its session, and fence the former one.
fn a_new_mount_waits_for_the_flush_of_the_former_one(room: &mut Room) {
    let cluster = room.cluster();
    let mounted = cluster.mount_with("demo", &["-o", "noinline,asyncdirs"]);
    let (point, path) = (mounted.point(), mounted.point().join("former"));
    let signal_datanodes =
        |signal| (0..6).all(|index| processes::signal(cluster.pid("datanode", index).unwrap(), signal));
    write_synced(&point.join("reserves space"), b"x").unwrap();
    assert!(signal_datanodes(Signal::SIGSTOP));
    fs::write(&path, "kept").unwrap();
    nix::mount::umount(point).unwrap();
    let mount = Run::holdfast().arg("mount").arg(format!("{}/demo", cluster.ready().volmgr)).arg(point);
    let mounting = std::thread::spawn(move || mount.ok());
    // Longer than a mount waits for a former one that has nothing to flush.
    let is_early = wait::until(seconds(6), || mounting.is_finished().then_some(())).is_some();
    assert!(signal_datanodes(Signal::SIGCONT) && !is_early);
    mounting.join().unwrap();
    assert_eq!(fs::read(&path).unwrap(), b"kept");
    umount(point).ok();
}

fn umount_fails_if_the_mount_process_dies_during_its_last_flush(room: &mut Room) {
    let cluster = room.cluster();
    let mounted = cluster.mount_with("demo", &["-o", "asyncdirs"]);
    write_and_stall(cluster, &mounted.point().join("lost"));
    let namespace::MountLine { major, minor, .. } = namespace::fuse_mounts_below(mounted.point())[0];
    let lock = fs::File::open(format!("/run/holdfast/mount-{major}:{minor}")).unwrap();
    let command = umount(mounted.point());
    let unmounting = std::thread::spawn(move || command.end());
    let has_begun = wait::until(seconds(10), || (lock.metadata().unwrap().len() > 0).then_some(())).is_some();
    let worker = mounted.worker();
    processes::signal(mounted.pid(), Signal::SIGKILL);
    // The worker is killed only when the keeper has exited, and could finish the flush until then.
    wait::for_state("the worker has ended", seconds(30), || processes::has_ended(worker));
    signal_metanodes(cluster, Signal::SIGCONT);
    let ended = unmounting.join().unwrap();
    assert!(has_begun && !succeeded(&ended) && ended.stderr.contains("may be lost"), "{}", ended.describe());
}

fn the_metrics_port_is_free_when_umount_returns(room: &mut Room) {
    let point = room.local_directory();
    let source = format!("{}/demo", room.cluster().ready().volmgr);
    // Each is followed by a probe of the port, or by the next mount, without a pause.
    let script = r#"for round in 1 2 3; do
        "$H" mount "$SOURCE" "$POINT" -o metrics=127.0.0.1:7410
        : < /dev/tcp/127.0.0.1/7410
        "$H" umount "$POINT"
        if : < /dev/tcp/127.0.0.1/7410; then exit 1; fi
        "$H" mount "$SOURCE" "$POINT" -o metrics=127.0.0.1:7410,asyncdirs
        head -c 1M /dev/zero > "$POINT/unflushed"
        umount --internal-only "$POINT"
    done"#;
    Run::shell(script).env("H", holdfast_binary()).env("SOURCE", source).env("POINT", &point).ok();
}

/// A copy of the mount's FUSE descriptor stands in for a thread that is stuck in the kernel: both keep the connection open.
fn the_watchdog_survives_the_kill_of_its_mounts_cgroup(room: &mut Room) {
    let point = room.local_directory();
    let source = format!("{}/demo", room.cluster().ready().volmgr);
    let hierarchy =
        namespace::mounts().into_iter().find(|mount| mount.kind == "cgroup2").expect("cgroup v2 is mounted");
    let own = fs::read_to_string("/proc/self/cgroup").unwrap();
    let own = own.lines().find_map(|line| line.strip_prefix("0::/")).unwrap();
    let root = hierarchy.point.join(own).join(format!("holdfast-test-{}", std::process::id()));
    fs::create_dir_all(root.join("unit")).unwrap();
    // In the new cgroup namespace, the test's cgroup is the root.
    let script = r#"echo $$ > "$ROOT/cgroup.procs"
        exec unshare --cgroup sh -ec 'mount -t cgroup2 none /sys/fs/cgroup
            (echo 0 > /sys/fs/cgroup/unit/cgroup.procs; exec "$H" mount "$SOURCE" "$POINT" --json)
            umount /sys/fs/cgroup'"#;
    let run =
        Run::shell(script).env("H", holdfast_binary()).env("SOURCE", source).env("POINT", &point).env("ROOT", &root);
    let device = fuse_device_of(run.end().json()["pid"].as_i64().unwrap());
    fs::write(root.join("unit/cgroup.kill"), "1").unwrap();
    let ended = Run::new("stat").arg("-f").arg(&point).limit(seconds(20)).end();
    drop(device);
    namespace::detach(&point);
    for cgroup in [root.join("unit"), root] {
        wait::for_state("the cgroup is empty", seconds(30), || fs::remove_dir(&cgroup).is_ok());
    }
    assert!(ended.status.is_some(), "the killed mount hangs: {}", ended.describe());
    assert!(!succeeded(&ended), "{}", ended.describe());
}

fn fuse_device_of(pid: i64) -> OwnedFd {
    let mut links = fs::read_dir(format!("/proc/{pid}/fd")).unwrap().map(|entry| entry.unwrap());
    let device =
        links.find(|link| fs::read_link(link.path()).is_ok_and(|path| path == Path::new("/dev/fuse"))).unwrap();
    let number: i64 = device.file_name().to_str().unwrap().parse().unwrap();
    let descriptor_from = |call, first: i64, second: i64| {
        // SAFETY: both calls take only integers.
        let made = i32::try_from(unsafe { libc::syscall(call, first, second, 0_i64) }).unwrap();
        assert!(made >= 0, "{}", std::io::Error::last_os_error());
        // SAFETY: the descriptor is new, and has no other owner.
        unsafe { OwnedFd::from_raw_fd(made) }
    };
    let process = descriptor_from(libc::SYS_pidfd_open, pid, 0);
    descriptor_from(libc::SYS_pidfd_getfd, process.as_raw_fd().into(), number)
}

fn sizes_durations_and_codes_are_accepted_as_people_type_them(room: &mut Room) {
    let cluster = room.cluster();
    let made = cluster.admin_json(&["volume", "create", "typed", "--code", "EC4P2", "--quota", "10 GiB", "--json"]);
    assert_eq!((made["code"].as_str(), made["quota_bytes"].as_u64()), (Some("4+2"), Some(10 << 30)));
    for (quota, bytes) in [("1.5T", Some(3 << 39)), ("10Gi", Some(10 << 30)), ("none", None)] {
        assert_eq!(
            cluster.admin_json(&["volume", "set", "typed", "--quota", quota, "--json"])["quota_bytes"].as_u64(),
            bytes
        );
    }
    assert!(cluster.admin_json(&["volume", "create", "open", "--quota", "none", "--json"])["quota_bytes"].is_null());
    let set = cluster.admin_json(&["cluster", "set", "--grace", "1h30m", "--scrub-period", "1w", "--json"]);
    assert_eq!((set["grace_ms"].as_u64(), set["scrub_period_ms"].as_u64()), (Some(5_400_000), Some(604_800_000)));
    Run::holdfast().args(["profile", "--seconds", "1s"]).arg(cluster.mount()).ok();
}

fn machine(room: &mut Room) -> Hosts {
    room.drop_cluster();
    let mut hosts = Hosts::new(1);
    hosts.host(1).ok("./holdfast install --prefix /usr; mkdir /mnt/a");
    hosts
}

const UP: &str = "holdfast up --no-mount --json > ready 2> log & until [ -s ready ]; do kill -0 $!; sleep 0.1; done";

fn a_new_mount_leaves_the_session_of_one_that_is_still_in_use(room: &mut Room) {
    let mut hosts = machine(room);
    let host = hosts.host(1);
    host.ok(UP);
    // The second mount's replacement session must not have the first key, which the third mount takes.
    host.ok("mkdir /mnt/{first,second,keyed}; holdfast mount localhost/demo /mnt/a; mount --bind /mnt/a /mnt/first
        exec 8> /mnt/first/lock; flock 8; holdfast umount /mnt/a
        holdfast mount localhost/demo /mnt/a 8>&-
        [ $(flock -nE 9 /mnt/a/lock true; echo $?) = 9 ]; echo kept >&8; sync /mnt/first/lock; exec 8>&-
        holdfast umount /mnt/first
        worker=$(holdfast upgrade-mount /mnt/a --json | jq .pid); kill -KILL $worker
        until [ ! -e /proc/$worker ] && touch /mnt/a/recovered; do sleep 0.1; done
        mount --bind /mnt/a /mnt/second; exec 8> /mnt/second/lock; flock 8; holdfast umount /mnt/a
        holdfast mount localhost/demo /mnt/a 8>&-
        [ $(flock -nE 9 /mnt/a/lock true; echo $?) = 9 ]; echo kept >&8; sync /mnt/second/lock; exec 8>&-
        holdfast mount localhost/demo /mnt/keyed -o client_key=one");
    host.refuses("holdfast mount localhost/demo /mnt/first -o client_key=one", "would lose its session");
}

fn up_and_a_mount_without_retry_cover_their_directories_while_they_wait(room: &mut Room) {
    let mut hosts = machine(room);
    let host = hosts.host(1);
    host.ok("holdfast up --mount /mnt/a > log 2>&1 & up=$!
        until : < /dev/tcp/127.0.0.1/7400; do kill -0 $up; sleep 0.01; done
        until touch /mnt/a/early; do kill -0 $up; sleep 0.01; done
        until grep -q Ctrl-C log; do kill -0 $up; sleep 0.1; done
        ls /mnt/a/early; umount /mnt/a; kill -STOP $up
        # A busy machine may miss the wait of one mount.
        export LC_ALL=C seen=
        until [ $seen ]; do
            holdfast mount localhost/demo /mnt/a --foreground & mounting=$!
            while [ ! $seen ] && kill -0 $mounting; do [[ $(ls /mnt/a 2>&1) = *'not connected' ]] && seen=1; sleep 0.1; done
            kill $mounting || true; wait $mounting || true
        done
        kill -CONT $up; kill $up; wait $up");
    assert_eq!(host.ok("ls /mnt/a"), "");
}

/// The kernel waits for it uninterruptibly, and sends no interrupt.
fn a_direct_read_that_waits_for_the_cluster_can_be_killed(room: &mut Room) {
    machine(room).host(1).ok(&format!(
        "{UP}; up=$!
        holdfast mount localhost/demo /mnt/a; head -c 1M /dev/urandom > /mnt/a/file; umount /mnt/a
        holdfast mount localhost/demo /mnt/a; exec 7< /mnt/a/file; kill -STOP $up
        dd iflag=direct bs=4k count=1 of=/dev/null <&7 & reader=$!
        until grep -q '(dd) D' /proc/$reader/stat; do sleep 0.1; done
        kill -KILL $reader; wait $reader || [ $? = 137 ]
        kill -CONT $up"
    ));
}

/// The test does what systemd does: it runs the generator, and then mount(8) with the environment of the drop-in.
fn an_fstab_mount_is_ordered_after_the_service_and_waits_for_the_cluster(room: &mut Room) {
    let mut hosts = machine(room);
    let host = hosts.host(1);
    host.ok(r"printf '%s\n' 'localhost:/demo /mnt/a holdfast _netdev,nofail,acl,lazytime,memory=1Gi 0 0' \
            'localhost/demo /mnt/b\040c fuse.holdfast _netdev,noauto 0 0' 'host:/export /mnt/nfs nfs _netdev,noauto 0 0' > /etc/fstab
        mkdir units; /usr/lib/systemd/system-generators/holdfast-generator units early late");
    assert_eq!(host.ok("cd units; ls -d *.d"), "mnt-a.mount.d\nmnt-b\\x20c.mount.d\n");
    host.ok("grep -x After=mnt-a.mount units/$(sed -n 's/^Wants=//p' units/mnt-a.mount.d/holdfast.conf)");
    host.ok("grep -x After=holdfast.service units/mnt-a.mount.d/holdfast.conf");
    host.refuses("mount /mnt/a", "cannot reach a volume manager");
    host.refuses("mount /mnt/a -o retry=1s", "still unavailable after 1 s");
    assert_eq!(host.ok("ls /mnt/a"), "", "a mount that gives up uncovers its directory");

    // The volume must exist when the cluster comes back, as after a reboot.
    host.ok(&format!("{UP}; kill $!; wait $!; rm ready"));
    host.ok(&format!(
        "env $(sed -n 's/^Environment=//p' units/mnt-a.mount.d/holdfast.conf) mount /mnt/a 2> said & mounting=$!
        until grep -q retrying said; do kill -0 $mounting; sleep 0.1; done
        [[ $(LC_ALL=C touch /mnt/a/early 2>&1) = *'not connected' ]]
        {UP}
        wait $mounting"
    ));
    // `mount -a` recognizes what is mounted by its source.
    assert_eq!(
        host.ok("mount -a; findmnt -rno SOURCE,FSTYPE /mnt/a").replace("fuseblk", "fuse"),
        "localhost:/demo fuse.holdfast\n"
    );
    host.ok("echo text > /mnt/a/file; holdfast info /mnt/a/file; mount -o remount,ro /mnt/a");
    host.ok("mount -o remount,strictlocks /mnt/a 2>&1 | grep 'does not change .*strictlocks'; umount /mnt/a");
    host.refuses("mount -t holdfast localhost:/missing /mnt/a -o retry=1h", "no volume named missing");
}

fn the_type_fuse_mounts_like_the_others(room: &mut Room) {
    let mut hosts = machine(room);
    let host = hosts.host(1);
    let listed = || host.ok("findmnt -rno SOURCE,FSTYPE,VFS-OPTIONS /mnt/a").replace("fuseblk", "fuse");
    host.ok(UP);
    host.ok("mount -t fuse holdfast#localhost/demo /mnt/a -o nosymfollow,noexec,allow_dev,silent,memory=64M,retry=1min
        mkdir -m 777 /mnt/a/part; echo text > /mnt/a/part/file; holdfast info /mnt/a/part/file; holdfast upgrade-mount /mnt/a");
    assert_eq!(listed(), "holdfast#localhost/demo fuse.holdfast rw,nosuid,noexec,relatime,nosymfollow\n");
    host.refuses("mount -t fuse holdfast#localhost/demo /mnt/a", "already mounted");
    host.ok("mount -o remount,ro /mnt/a; umount holdfast#localhost/demo");
    host.refuses("mount -t fuse holdfast#localhost/demo /mnt/a -o odd", "unknown mount option 'odd'");
    host.refuses("mount -t fuse holdfast#demo /mnt/a", "invalid source");

    host.ok(
        r"printf '%s\n' 'holdfast#localhost,127.0.0.1:/demo/part /mnt/a fuse defaults,_netdev,nofail,nodev,x-note 0 0' \
            'sshfs#host:/ /mnt/other fuse _netdev,noauto 0 0' > /etc/fstab
        mkdir units; /usr/lib/systemd/system-generators/holdfast-generator units early late
        mount -a; mount -a; grep text /mnt/a/file; mount -o remount,ro /mnt/a",
    );
    assert_eq!(host.ok("cd units; ls -d *.d"), "mnt-a.mount.d\n");
    assert_eq!(listed(), "holdfast#localhost,127.0.0.1:/demo/part fuse.holdfast ro,nosuid,nodev,relatime\n");

    host.ok(r"umount /mnt/a; mkdir /run/bin; cp $(type -P holdfast) /run/bin
        echo '/run/bin/holdfast#localhost/demo/part /mnt/a fuse suid 0 0' > /etc/fstab
        mount -a; mount -a; holdfast info /mnt/a/file; mount -o remount,ro /mnt/a");
    assert_eq!(listed(), "/run/bin/holdfast#localhost/demo/part fuse.holdfast ro,nodev,relatime\n");
    host.refuses(r"mount -t fuse holdfast#localhost/demo/$'\xe9' /mnt/a", "must be UTF-8");

    host.ok("umount /mnt/a; chown nobody /mnt/a; mknod -m 666 /run/fuse c 10 229; mount --bind /run/fuse /dev/fuse
        install -m 600 -o nobody holdfast-data/volmgr/admin.pem /run/nobody.pem
        cd /; mount -t fuse holdfast#:/demo/part /mnt/a -o setuid=nobody,credential=/run/nobody.pem
        runuser -u nobody -- grep text /mnt/a/file; umount /mnt/a");
}

fn a_background_mount_logs_to_syslog_or_else_to_a_file(room: &mut Room) {
    let mut hosts = machine(room);
    let host = hosts.host(1);
    // A static binary cannot look up getrandom(2) with dlsym(3), so it polls /dev/random before it reads /dev/urandom.
    host.ok("mount -t tmpfs tmpfs /var/log; mkdir /run/dev; cp -a /dev/{null,fuse,random,urandom} /run/dev; mount --bind /run/dev /dev");
    host.ok(UP);
    // The process reports the abort as its last act.
    let abort = || {
        host.ok("holdfast mount localhost/demo /mnt/a
            echo 1 > /sys/fs/fuse/connections/$(findmnt -rno MAJ:MIN /mnt/a | cut -d: -f2)/abort
            while grep -q ' /mnt/a ' /proc/mounts; do sleep 0.1; done")
    };
    abort();
    let has_logged = || succeeded(&host.run("grep '/mnt/a: .*was aborted' /var/log/holdfast-mount/mount.log.*"));
    wait::for_state("the file has the error", seconds(30), has_logged);

    let syslog = UnixDatagram::bind(host.path("/dev/log")).unwrap();
    syslog.set_read_timeout(Some(seconds(30))).unwrap();
    abort();
    let mut buffer = [0; 4096];
    let mut messages = std::iter::from_fn(|| {
        let length = syslog.recv(&mut buffer).ok()?;
        Some(String::from_utf8_lossy(&buffer[..length]).into_owned())
    });
    let message = messages.find(|message| message.contains("was aborted")).expect("syslog gets the error");
    assert!(message.starts_with("<27>holdfast-mount[") && message.contains("]: /mnt/a: "), "{message}");
}
