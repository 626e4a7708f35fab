//! A kernel judges who may change a file by the owner that it saw last. The mount and the table have the last word.

use holdfast_tests::posix::{act_as, errno, fallocate};
use holdfast_tests::sharing::open;
use holdfast_tests::{Claim, Room, Run, attribute, claims};
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, fchown};
use std::time::SystemTime;

pub(crate) const CLAIMS: &[Claim] = &claims![
    60 => a_former_owner_changes_nothing_after_a_chown_on_another_mount,
    60 => sgid_is_only_for_members_of_the_group_that_another_mount_has_set,
    60 => only_root_keeps_the_suid_that_another_mount_has_set,
    60 => capabilities_stand_in_for_the_owner,
];

const FORMER: u32 = 1000;
const HEIR: u32 = 1001;

fn as_former<T>(call: impl FnOnce() -> T) -> T {
    act_as(FORMER);
    let outcome = call();
    act_as(0);
    outcome
}

fn a_former_owner_changes_nothing_after_a_chown_on_another_mount(room: &mut Room) {
    let changes: [fn(&File) -> io::Result<()>; 4] = [
        |file| file.set_permissions(Permissions::from_mode(0o4777)),
        |file| fchown(file, Some(FORMER), None),
        |file| file.set_modified(SystemTime::UNIX_EPOCH),
        |file| {
            // Version 2; owner, group and others may do all.
            let acl = [2, 0x7_0001, 0, 0x7_0004, 0, 0x7_0020, 0].map(u32::to_le_bytes).concat();
            attribute::set_open(file, b"system.posix_acl_access", &acl)
        },
    ];
    let (one, two, _second) = room.directory_twice();
    let shown = || fs::metadata(one.join("file")).map(|it| (it.mode(), it.uid(), it.mtime(), it.ctime_nsec())).unwrap();
    let file = open(&two.join("file"));
    for change in changes {
        fchown(&file, Some(FORMER), None).and_then(|()| as_former(|| change(&file))).unwrap();
        chown(one.join("file"), Some(HEIR), None).unwrap();
        let before = shown();
        assert_eq!((errno(as_former(|| change(&file))), shown()), (libc::EPERM, before));
    }
}

fn sgid_is_only_for_members_of_the_group_that_another_mount_has_set(room: &mut Room) {
    let (one, two, _second) = room.directory_twice();
    let file = open(&two.join("file"));
    for (group, mode) in [(FORMER, 0o2755), (HEIR, 0o755)] {
        fchown(&file, Some(FORMER), Some(FORMER)).and_then(|()| chown(one.join("file"), None, Some(group))).unwrap();
        as_former(|| file.set_permissions(Permissions::from_mode(0o2755))).unwrap();
        assert_eq!(fs::metadata(one.join("file")).unwrap().mode() & 0o7777, mode);
    }
}

fn only_root_keeps_the_suid_that_another_mount_has_set(room: &mut Room) {
    let (one, two, _second) = room.directory_twice();
    let file = open(&two.join("file"));
    for (user, mode) in [(FORMER, 0o777), (0, 0o4777)] {
        fs::set_permissions(one.join("file"), Permissions::from_mode(0o4777)).unwrap();
        act_as(user);
        let allocated = fallocate(&file, 0, 0, 5000);
        act_as(0);
        assert_eq!(allocated.and_then(|()| fs::metadata(one.join("file"))).unwrap().mode() & 0o7777, mode);
    }
}

fn capabilities_stand_in_for_the_owner(room: &mut Room) {
    let directory = room.directory();
    chown(&directory, Some(FORMER), None).unwrap();
    let script = "touch file; chown 33 file; chown 34 file; chmod 600 file; touch -cd @7 file; stat -c '%u %a %Y' file";
    let capable = ["--reuid", "1000", "--inh-caps", "+chown,+fowner", "--ambient-caps", "+chown,+fowner"];
    assert_eq!(Run::new("setpriv").args(capable).args(["sh", "-ec", script]).within(&directory).ok(), "34 600 7\n");
}
