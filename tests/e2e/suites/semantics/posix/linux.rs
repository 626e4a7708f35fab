//! The parts that Linux adds: ACLs, O_TMPFILE, chattr, access and birth times, overlayfs.

use super::attributes::{enterable, nobody_can};
use holdfast_tests::posix::{DirectoryStream, errno, link_open};
use holdfast_tests::{Claim, Room, Run, claims};
use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

pub(crate) const CLAIMS: &[Claim] = &claims![
    60 => acls_are_enforced_follow_the_mode_and_are_passed_on,
    60 => acls_survive_a_restore_and_a_round_trip_by_rsync,
    30 => an_unnamed_file_appears_whole_when_it_is_linked,
    60 => immutable_and_append_only_files_refuse_even_root,
    30 => the_first_read_after_a_change_sets_the_access_time,
    30 => allocating_and_punching_take_the_set_user_bit_away,
    60 => a_change_by_a_user_outside_the_group_clears_the_set_group_bit,
    180 => a_listing_ends_although_its_names_are_renamed,
    60 => the_upper_layer_of_an_overlay_hides_and_moves_lower_files,
];

fn shell(line: &str, within: &Path) -> String {
    Run::shell(line).within(within).ok()
}

fn acls_are_enforced_follow_the_mode_and_are_passed_on(room: &mut Room) {
    let d = enterable(room);
    for (line, mode, may_read) in [
        ("echo x > file; chmod 600 file", "600", false),
        ("setfacl -m u:65534:r file", "640", true),
        ("chmod 600 file", "600", false),
        ("chmod 644 file; setfacl -n -m u:65534:- file", "644", false),
        ("setfacl -b file", "604", true),
        ("setfacl -d -m u:65534:rx,g::-,o::- .; umask 077; mkdir sub; echo x > sub/file; mv sub/file .", "640", true),
        ("setfacl -k .; rm file; umask 077; echo x > file", "600", false),
    ] {
        let shown = shell(&format!("{line}; stat -c %a file"), &d);
        assert_eq!((shown.trim(), nobody_can("cat file", &d)), (mode, may_read), "{line}");
    }
}

fn acls_survive_a_restore_and_a_round_trip_by_rsync(room: &mut Room) {
    let (d, local) = (room.directory(), room.local_directory());
    let make = "mkdir -p t/a; setfacl -m u:7:rx,d:g:8:rw t/a; mkdir t/a/b; echo x > t/a/b/f; ln t/a/b/f t/h; ln -s h t/s; touch -h -d @7.5 t/s; setfattr -n user.x -v y t/h";
    let show = "getfacl -n t t/a t/a/b t/h; getfattr -d t/h; stat -c '%h %a %y' t/a/b/f t/s";
    let wanted = shell(&format!("{make}; {show}"), &d);
    assert!(wanted.contains("default:group:8:rw-"), "{wanted}");
    assert_eq!(shell(&format!("getfacl -R t > kept; setfacl -R -b t; setfacl --restore kept; {show}"), &d), wanted);
    assert_eq!(shell(&format!("rsync -aHAX t {0}; rm -r t; rsync -aHAX {0}/t .; {show}", local.display()), &d), wanted);
}

fn an_unnamed_file_appears_whole_when_it_is_linked(room: &mut Room) {
    let d = room.directory();
    let unnamed = |flags| File::options().write(true).custom_flags(libc::O_TMPFILE | flags).open(&d).unwrap();
    let mut file = unnamed(0);
    file.write_all(b"whole").unwrap();
    let before = file.metadata().unwrap();
    assert_eq!((before.nlink(), fs::read_dir(&d).unwrap().count()), (0, 0));
    link_open(&file, &d.join("file")).unwrap();
    drop(file);
    let after = fs::metadata(d.join("file")).unwrap();
    assert_eq!((after.nlink(), after.created().unwrap()), (1, before.created().unwrap()));
    assert_eq!(fs::read(d.join("file")).unwrap(), b"whole");
    assert_eq!(errno(link_open(&unnamed(libc::O_EXCL), &d.join("never"))), libc::ENOENT);
}

fn immutable_and_append_only_files_refuse_even_root(room: &mut Room) {
    let d = enterable(room);
    shell("mkdir sub; echo x | tee file sub/inner other; chown 65534 file", &d);
    let changes = [
        "echo y > file",
        "rm file",
        "mv file gone",
        "mv other file",
        "ln file link",
        "chmod 600 file",
        "touch -d 2001-01-01 file",
        "setfattr -n user.a file",
        "rm sub/inner",
        "mv sub/inner .",
    ];
    let additions = ["echo y >> file", "touch sub/new"];
    for flag in ['i', 'a'] {
        let shown = shell(&format!("chattr +{flag} file sub; lsattr file | cut -d' ' -f1"), &d);
        assert!(shown.contains(flag) && !nobody_can(&format!("chattr -{flag} file"), &d));
        for line in changes.iter().chain(&additions) {
            let is_refused = Run::shell(line).within(&d).end().stderr.contains("not permitted");
            assert_eq!(is_refused, flag == 'i' || changes.contains(line), "+{flag}: {line}");
        }
        shell(&format!("chattr -{flag} file sub"), &d);
    }
    assert_eq!(shell("cat file; rm -r file sub", &d), "x\ny\n");
}

fn the_first_read_after_a_change_sets_the_access_time(room: &mut Room) {
    let d = room.directory();
    let (path, old) = (d.join("file"), "find . -maxdepth 0 -atime +1; find file -atime +1");
    assert_eq!(shell(&format!("echo x > file; touch -a -d '3 days ago' file .; {old}"), &d), ".\nfile\n");
    let before = fs::metadata(&path).unwrap();
    File::options().read(true).custom_flags(libc::O_NOATIME).open(&path).unwrap().read_exact(&mut [0]).unwrap();
    assert_eq!(fs::metadata(&path).unwrap().atime(), before.atime());
    assert_eq!(shell(&format!("(cat file; ls) > /dev/null; {old}"), &d), "");
    assert_eq!(fs::metadata(&path).unwrap().ctime_nsec(), before.ctime_nsec());
    assert_eq!(shell("touch -a -d @77 file; stat -c %X file", &d), "77\n");
}

fn allocating_and_punching_take_the_set_user_bit_away(room: &mut Room) {
    let d = enterable(room);
    for line in ["fallocate -l 9000 file", "fallocate -p -l 10 file", "fallocate -z -l 10 file"] {
        assert_eq!(shell(&format!("echo x > file; chmod 6777 file; {line}; stat -c %a file"), &d), "6777\n");
        assert!(nobody_can(line, &d));
        assert_eq!(shell("stat -c %a file", &d), "777\n", "{line}");
    }
}

/// Also if the group may not execute the file, as in Linux 6.2 and later.
fn a_change_by_a_user_outside_the_group_clears_the_set_group_bit(room: &mut Room) {
    let d = enterable(room);
    shell("echo source > source; chmod 644 source", &d);
    for line in [
        "echo y | dd of=file conv=notrunc",
        "echo y >> file",
        "echo y > file",
        "truncate -s 1 file",
        "fallocate -l 9000 file",
        "fallocate -p -l 10 file",
        "cat source 1<> file",
    ] {
        for (groups, mode) in [("--clear-groups", "666\n"), ("--groups 7", "2666\n")] {
            let change = format!("setpriv --reuid 65534 --regid 65534 {groups} sh -c '{line}'");
            let script = format!("echo x > file; chown 0:7 file; chmod 2666 file; {change}; stat -c %a file");
            assert_eq!(shell(&script, &d), mode, "{change}");
        }
    }
    shell("chown 65534:7 file; chmod 2666 file", &d);
    assert!(nobody_can("chgrp 65534 file", &d));
    assert_eq!(shell("stat -c %a file", &d), "666\n");
}

/// POSIX leaves it open, and ext4 shows some of the new names.
fn a_listing_ends_although_its_names_are_renamed(room: &mut Room) {
    // Long names, so that one call does not get all.
    const COUNT: usize = 1000;
    let d = room.directory();
    let mut stream = DirectoryStream::open(&d).unwrap();
    while stream.entry().is_some() {}
    (0..COUNT).for_each(|number| drop(File::create(d.join(format!("{number:0>200}"))).unwrap()));
    stream.seek(0);
    let names = std::iter::from_fn(|| stream.entry()).map(|(name, ..)| String::from_utf8(name).unwrap());
    let rename = |name: &String| fs::rename(d.join(name), d.join(format!("{name}x"))).unwrap();
    assert_eq!(names.filter(|name| !name.starts_with('.')).inspect(rename).take(2 * COUNT).count(), COUNT);
}

fn the_upper_layer_of_an_overlay_hides_and_moves_lower_files(room: &mut Room) {
    let (d, local) = (room.directory(), room.local_directory());
    shell("mkdir upper work", &d);
    shell("mkdir -p all lower/d; cd lower; echo x | tee a b c d/e", &local);
    let mount =
        format!("mount -t overlay none -o lowerdir=lower,upperdir={0}/upper,workdir={0}/work all; cd all", d.display());
    shell(&format!("unshare -m sh -ec '{mount}; echo y >> a; rm -r b d; mv c moved; mkdir d'"), &local);
    assert_eq!(
        shell(&format!("unshare -m sh -ec '{mount}; echo * d/* $(cat a moved)'"), &local),
        "a d moved d/* x y x\n"
    );
    assert_eq!(shell("stat -c '%F %t:%T' upper/c", &d), "character special file 0:0\n");
}
