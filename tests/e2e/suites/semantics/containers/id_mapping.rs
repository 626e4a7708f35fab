//! ID-mapped mounts, as a pod with `hostUsers: false` has them.

use holdfast_tests::wait::{for_state, seconds};
use holdfast_tests::{Claim, Cluster, Room, Run, claims};
use std::ffi::CString;
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

pub(super) const CLAIMS: &[Claim] = &claims![
    120 => a_user_namespace_has_its_own_ids_for_permissions_quotas_and_the_trash,
    90 => root_squash_covers_the_root_of_a_user_namespace,
];

/// A user namespace whose ids begin at 100,000, and a bind mount with that map.
struct Container {
    holder: Child,
    point: PathBuf,
}

impl Container {
    fn start(source: &Path, point: PathBuf) -> io::Result<Self> {
        fs::create_dir_all(&point)?;
        let container = Self { holder: Command::new("unshare").args(["--user", "sleep", "600"]).spawn()?, point };
        let process = PathBuf::from(format!("/proc/{}", container.holder.id()));
        let namespace = |process: &Path| fs::read_link(process.join("ns/user")).unwrap();
        for_state("the namespace exists", seconds(30), || namespace(&process) != namespace(Path::new("/proc/self")));
        ["uid_map", "gid_map"].iter().try_for_each(|map| fs::write(process.join(map), "0 100000 65536"))?;
        bind_mapped(source, &container.point, &File::open(process.join("ns/user"))?)?;
        Ok(container)
    }

    fn shell(&self, id: u32, line: &str) -> Run {
        let (pid, id) = (self.holder.id().to_string(), id.to_string());
        let run = Run::new("nsenter").args(["--user", "--target", &pid, "--setuid", &id, "--setgid", &id]);
        run.args(["bash", "-ec", line]).within(&self.point).env("LC_ALL", "C")
    }

    #[track_caller]
    fn refuses(&self, id: u32, line: &str, message: &str) {
        let ended = self.shell(id, line).end();
        assert!(ended.stderr.contains(message), "{}", ended.describe());
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        let _ = (
            Run::new("umount").args(["--internal-only"]).arg(&self.point).end(),
            self.holder.kill(),
            self.holder.wait(),
        );
    }
}

fn bind_mapped(source: &Path, point: &Path, namespace: &File) -> io::Result<()> {
    const OPEN_TREE_CLONE: u32 = 1;
    const MOUNT_ATTR_IDMAP: u64 = 0x10_0000;
    const MOVE_MOUNT_F_EMPTY_PATH: u32 = 4;
    let checked = |result: i64| i32::try_from(result).ok().filter(|it| *it >= 0).ok_or_else(io::Error::last_os_error);
    let [source, point] = [source, point].map(|path| CString::new(path.to_str().unwrap()).unwrap());
    let wanted = [MOUNT_ATTR_IDMAP, 0, 0, u64::from(namespace.as_raw_fd().cast_unsigned())];
    // SAFETY: the paths end with a zero, `wanted` is a `struct mount_attr`, and the descriptor is new.
    unsafe {
        let tree = checked(libc::syscall(libc::SYS_open_tree, libc::AT_FDCWD, source.as_ptr(), OPEN_TREE_CLONE))?;
        let (_owner, empty) = (OwnedFd::from_raw_fd(tree), c"".as_ptr());
        checked(libc::syscall(
            libc::SYS_mount_setattr,
            tree,
            empty,
            libc::AT_EMPTY_PATH,
            &wanted,
            size_of_val(&wanted),
        ))?;
        checked(libc::syscall(
            libc::SYS_move_mount,
            tree,
            empty,
            libc::AT_FDCWD,
            point.as_ptr(),
            MOVE_MOUNT_F_EMPTY_PATH,
        ))?;
    }
    Ok(())
}

fn a_user_namespace_has_its_own_ids_for_permissions_quotas_and_the_trash(room: &mut Room) {
    let point = room.local_directory().join("mapped");
    let cluster = room.cluster();
    cluster.admin_ok(&["volume", "create", "mapped", "--trash", "1d"]);
    let [one, two] = [(); 2].map(|()| cluster.mount_again("mapped"));
    let container = Container::start(one.point(), point).unwrap();
    container
        .shell(0, "mkdir home small; chown 7:8 home; echo x > secret; chmod 600 secret; touch -d 2020-01-01 home")
        .ok();
    container.shell(7, "echo x | tee home/own home/given; chmod 4711 home/own; setfacl -m u:9:r home/own").ok();
    let owner = |name| two.point().join(name).metadata().map(|it| (it.uid(), it.gid(), it.mode() & 0o4700)).unwrap();
    assert_eq!(["secret", "home", "home/own"].map(owner), [(0, 0, 0o600), (7, 8, 0o700), (7, 7, 0o4700)]);
    container.refuses(7, "cat secret", "Permission denied");
    container.refuses(8, "chmod 777 home/own", "not permitted");

    // The kernel still takes the former owner for the owner of an open file.
    let given = two.point().join("home/given");
    let change = "perl -e 'open F, q(home/given); open G, q(>home/ready); sleep 1 until -e q(home/go); chmod(04755, *F) or die $!'";
    std::thread::scope(|scope| {
        scope.spawn(|| container.refuses(7, change, "not permitted"));
        for_state("the file is open", seconds(30), || two.point().join("home/ready").exists());
        std::os::unix::fs::chown(&given, Some(9), None).unwrap();
        fs::write(two.point().join("home/go"), "").unwrap();
    });
    assert_eq!(container.shell(9, "stat -c %u home/given; chmod 600 home/given").ok(), "9\n");

    cluster.admin_ok(&["quota", "set", "mapped/small", "--size", "1M"]);
    container.refuses(0, "head -c 2M /dev/zero > small/file", "quota exceeded");

    fs::copy(holdfast_tests::command::holdfast_binary(), container.point.with_file_name("holdfast")).unwrap();
    container.shell(0, "rm secret").ok();
    let restore =
        "cd home; rm own; ../../holdfast trash list --mine ..; ../../holdfast trash restore --mine own; cat own";
    let printed = container.shell(7, restore).ok();
    assert!(printed.ends_with("x\n") && !printed.contains("secret"), "{printed}");
}

fn root_squash_covers_the_root_of_a_user_namespace(room: &mut Room) {
    let (cluster, local) = (Cluster::start(&["--secure"]), room.local_directory());
    let directory = cluster.mount().join("shared");
    fs::create_dir(&directory).unwrap();
    Run::shell("chmod 1777 .; echo x > secret; chmod 600 secret").within(&directory).ok();
    let file = local.join("guests.pem").display().to_string();
    cluster.admin_ok(&["credential", "create", "guests", "--volume", "demo", "--root-squash", "--out", &file]);
    let start = |option: &str| {
        let mount = cluster.mount_with("demo", &["-o", &format!("credential={file}{option}")]);
        (Container::start(&mount.point().join("shared"), local.join("mapped")), mount)
    };
    assert_eq!(start("").0.err().and_then(|error| error.raw_os_error()), Some(libc::EINVAL));
    let (container, mount) = start(",idmap");
    let container = container.unwrap();
    assert_eq!(container.shell(0, "echo x > made; stat -c %u made").ok(), "65534\n");
    assert_eq!(container.shell(7, "echo y > own; chmod 600 own; cat own").ok(), "y\n");
    for line in ["cat secret", "cat own", "echo z > own"] {
        container.refuses(0, line, "Permission denied");
    }
    let by_host = Run::new("cat").arg(mount.point().join("shared").join("own")).end();
    assert!(by_host.stderr.contains("Permission denied"), "{}", by_host.describe());
    drop(container);
}
