//! The limits of files, through system calls.

use std::ffi::OsStr;
use std::fs::{self, File, FileTimes};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, symlink};
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use holdfast_tests::posix::{errno, fallocate, lock_bytes, read_uncached, seek, write_synced};
use holdfast_tests::variables::short_or_long;
use holdfast_tests::{Claim, Room, attribute, claims};
use nix::fcntl::{OFlag, openat};
use nix::sys::stat::{Mode, mkdirat};

use super::Volume;

pub(super) const CLAIMS: &[Claim] = &claims![
    60 => names_and_link_targets_reach_their_limits_in_every_range_of_bytes,
    60 => sizes_times_and_inline_writes_reach_their_limits,
    60 => extended_attributes_and_acls_reach_their_limits,
    300 => directories_nest_beyond_the_longest_path,
];

pub(super) const LONG_CLAIMS: &[Claim] = &claims![180 => a_file_takes_16384_locks];

/// Control characters, ASCII, both sides of DEL, CJK in UTF-8, and bytes that are no text.
const PATTERNS: [&[u8]; 7] = [b"\x01\n", b"n", b"~", b"\x7f", "文".as_bytes(), b"\x80", b"\xff"];
const FILE_BYTES_MAX: u64 = (1 << 63) - 4096;

fn repeated(prefix: &str, pattern: &[u8], length: usize) -> Vec<u8> {
    prefix.bytes().chain(pattern.iter().copied().cycle()).take(length).collect()
}

fn create(path: &Path) -> File {
    File::options().read(true).write(true).create_new(true).open(path).unwrap()
}

fn names_and_link_targets_reach_their_limits_in_every_range_of_bytes(room: &mut Room) {
    let volume = Volume::new(room.cluster(), "names");
    let name = |prefix, pattern, length| OsStr::from_bytes(&repeated(prefix, pattern, length)).to_owned();
    for (pattern, mount) in PATTERNS.into_iter().flat_map(|pattern| [(pattern, "a"), (pattern, "b")]) {
        let directory = volume.join(mount).join("d").join(name(mount, pattern, 255));
        let [file, moved, linked, link] = ["", "m", "l", "s"].map(|prefix| directory.join(name(prefix, pattern, 255)));
        fs::create_dir(&directory).unwrap();
        fs::write(&file, "data").unwrap();
        symlink(name("", pattern, 4095), &link).unwrap();
        fs::hard_link(&file, &linked).unwrap();

        let too_long = directory.join(name("", pattern, 256));
        let refused = [
            fs::write(&too_long, ""),
            fs::create_dir(&too_long),
            fs::rename(&file, &too_long),
            fs::hard_link(&file, &too_long),
            symlink(name("", pattern, 4096), &moved),
        ];
        assert_eq!(refused.map(errno), [libc::ENAMETOOLONG; 5]);
    }
    let snapshot = "文".repeat(85);
    volume.ok(&format!("holdfast snapshot create names {snapshot}"));
    volume.fails(&format!("holdfast snapshot create names {snapshot}x"), "long");
    for (pattern, mount) in PATTERNS.into_iter().flat_map(|pattern| [(pattern, "a"), (pattern, "b")]) {
        let directory = Path::new("d").join(name(mount, pattern, 255));
        let [file, moved, link] = ["", "m", "s"].map(|prefix| directory.join(name(prefix, pattern, 255)));
        let (live, past) = (volume.join(mount), volume.join("a/.snapshots").join(&snapshot));
        fs::rename(live.join(&file), live.join(&moved)).unwrap();
        fs::remove_file(live.join(&link)).unwrap();
        assert_eq!(fs::read(past.join(&file)).unwrap(), b"data");
        assert_eq!(fs::read_link(past.join(&link)).unwrap(), name("", pattern, 4095));
    }
    // The two names that end with `~` count as temporary, and stay in the trash.
    volume.ok("holdfast trash restore names/d --yes; test $(find a/d -type l -printf . | wc -c) = 12");
    volume.remove_all();
}

fn sizes_times_and_inline_writes_reach_their_limits(room: &mut Room) {
    let volume = Volume::new(room.cluster(), "sizes");
    let file = create(&volume.join("a/d/largest"));
    file.write_all_at(b"old", FILE_BYTES_MAX - 3).unwrap();
    volume.ok("holdfast snapshot create sizes old");
    file.write_all_at(b"new", FILE_BYTES_MAX - 3).unwrap();
    let refused = [
        file.write_all_at(b"x", FILE_BYTES_MAX),
        file.set_len(FILE_BYTES_MAX + 1),
        fallocate(&file, 0, FILE_BYTES_MAX, 1),
    ];
    assert_eq!(refused.map(errno), [libc::EFBIG; 3]);
    file.sync_all().unwrap();
    for (path, wanted) in [("b/d/largest", b"new"), ("b/.snapshots/old/d/largest", b"old")] {
        let (other, mut bytes) = (File::open(volume.join(path)).unwrap(), [0; 4]);
        assert_eq!(other.read_at(&mut bytes, FILE_BYTES_MAX - 3).unwrap(), 3);
        assert_eq!((&bytes[..3], other.metadata().unwrap().len()), (&wanted[..], FILE_BYTES_MAX));
        assert!(seek(&other, 0, libc::SEEK_DATA).unwrap() >= FILE_BYTES_MAX - 4096);
    }

    for nanoseconds in [1, 999_999_999] {
        file.set_times(FileTimes::new().set_modified(UNIX_EPOCH + Duration::new(1 << 32, nanoseconds))).unwrap();
        let seen = fs::metadata(volume.join("b/d/largest")).unwrap();
        assert_eq!((seen.mtime(), seen.mtime_nsec()), (1 << 32, nanoseconds.into()));
    }
    for (time, kept) in [("2400-01-01", "2262-04-11"), ("1600-01-01", "1677-09-21")] {
        volume.ok(&format!("export TZ=UTC; touch -d {time} a/d/dated; stat -c %y b/d/dated | grep ^{kept}"));
    }
    drop(file);

    // The sizes add up to more than 64 bits hold.
    volume.ok(&format!(
        "mkdir a/d/sparse; truncate -s {FILE_BYTES_MAX} a/d/sparse/{{1..7}}; printf data 1<> a/d/sparse/1
        holdfast du --apparent-size ./a/d; holdfast snapshot create sizes sparse"
    ));
    assert_eq!(volume.query("clone sizes/d/sparse sizes/d/copy", ".shared_bytes"), "4096");
    volume.ok("rm -r a/d/sparse a/d/copy; holdfast trash restore sizes/d/copy
        holdfast snapshot rollback sizes sparse --yes; test $(head -c 4 b/d/sparse/1) = data");

    // The longer write is not refused: it goes to the datanodes.
    for length in [64 << 10, (64 << 10) + 1] {
        let data = repeated("", b"inline", length);
        write_synced(&volume.join(&format!("a/d/{length}")), &data).unwrap();
        assert!(read_uncached(&volume.join(&format!("b/d/{length}"))).unwrap() == data);
    }
    volume.remove_all();
}

fn acl(entries_count: u32) -> Vec<u8> {
    // The tags of the owner, of named users, and of the group, the mask and others.
    let entries = [(1, 0)].into_iter().chain((5..=entries_count).map(|uid| (2, uid))).chain([(4, 0), (16, 0), (32, 0)]);
    let bytes = entries.flat_map(|(tag, id): (u8, u32)| [tag, 0, 7, 0].into_iter().chain(id.to_le_bytes()));
    [2, 0, 0, 0].into_iter().chain(bytes).collect()
}

fn extended_attributes_and_acls_reach_their_limits(room: &mut Room) {
    let volume = Volume::new(room.cluster(), "attributes");
    volume.ok("touch a/d/values a/d/names; mkdir a/d/acl; holdfast snapshot create attributes empty");
    let [values, names, directory] = ["a/d/values", "a/d/names", "a/d/acl"].map(|path| volume.join(path));
    let name = |number: usize| repeated(&format!("user.{number}"), PATTERNS[number % PATTERNS.len()], 255);
    let value = vec![0xff; 64 << 10];
    assert_eq!(errno(attribute::set(&values, b"user.a", &[&value[..], b"x"].concat(), 0)), libc::E2BIG);
    assert_eq!(errno(attribute::set(&values, &repeated("user.", b"n", 256), b"", 0)), libc::ERANGE);
    attribute::set(&values, b"system.posix_acl_access", &acl(8), 0).unwrap();
    (0..16).for_each(|number| attribute::set(&values, &name(number), &value, 0).unwrap());
    assert_eq!(errno(attribute::set(&values, b"user.a", b"x", 0)), libc::ENOSPC);
    (0..256).for_each(|number| attribute::set(&names, &name(number), b"", 0).unwrap());
    assert_eq!(errno(attribute::set(&names, b"user.a", b"", 0)), libc::ENOSPC);
    // The kernel passes an ACL of at most one page to a mount.
    let has_small_pages = volume.ok("getconf PAGESIZE") == "4096\n";
    let (entries_max, refusal) = if has_small_pages { (511, libc::E2BIG) } else { (512, libc::ENOSPC) };
    for kind in [&b"system.posix_acl_access"[..], b"system.posix_acl_default"] {
        attribute::set(&directory, kind, &acl(entries_max), 0).unwrap();
        assert_eq!(errno(attribute::set(&directory, kind, &acl(entries_max + 1), 0)), refusal);
    }

    volume.ok("mkdir b/d/acl/heir; holdfast snapshot create attributes full");
    (0..16).for_each(|number| attribute::set(&values, &name(number), b"", 0).unwrap());
    attribute::remove(&names, &name(6)).unwrap();
    let past = volume.join("b/.snapshots/full/d");
    assert!((0..16).all(|number| attribute::get(&past.join("values"), &name(number)).unwrap() == value));
    assert_eq!(attribute::list(&past.join("names")).unwrap().len(), 64 << 10);
    assert_eq!(
        attribute::get(&past.join("acl/heir"), b"system.posix_acl_default").unwrap().len(),
        acl(entries_max).len()
    );
    volume.remove_all();
}

/// Depth has no limit. The paths exceed PATH_MAX by their names, and in the long form by their levels.
fn directories_nest_beyond_the_longest_path(room: &mut Room) {
    let volume = Volume::new(room.cluster(), "deep");
    let levels = short_or_long(100, 2100);
    for (name, depth) in [(repeated("", b"\xff", 255), 20), (b"n".to_vec(), levels)] {
        let (name, mut directory) = (OsStr::from_bytes(&name), File::open(volume.join("b/d")).unwrap());
        for _ in 0..depth {
            mkdirat(&directory, name, Mode::S_IRWXU).unwrap();
            directory = openat(&directory, name, OFlag::O_DIRECTORY, Mode::empty()).unwrap().into();
        }
        let file = File::from(openat(&directory, name, OFlag::O_CREAT | OFlag::O_RDWR, Mode::S_IRWXU).unwrap());
        file.write_all_at(b"data", 0).and_then(|()| file.sync_all()).unwrap();
    }
    assert_eq!(volume.ok("find a/d -type f -printf '%d %s\\n' | sort -n"), format!("21 4\n{} 4\n", levels + 1));
    volume.ok("holdfast du ./a/d; holdfast clone ./a/d ./a/deep; rm -r a/deep");
    volume.ok("holdfast trash restore deep/deep 2>&1 | grep 'paths over 4,096 bytes'");
    volume.remove_all();
}

fn a_file_takes_16384_locks(room: &mut Room) {
    let volume = Volume::new(room.cluster(), "locks");
    let file = create(&volume.join("a/d/locked"));
    // They do not touch, or they would merge.
    let lock = |kind, number: u64| lock_bytes(&file, libc::F_OFD_SETLK, kind, (FILE_BYTES_MAX - 2 * number, 1));
    (0..16_384).for_each(|number| _ = lock(libc::F_WRLCK, number).unwrap());
    assert_eq!(errno(lock(libc::F_WRLCK, 16_384).map(drop)), libc::ENOLCK);
    lock(libc::F_UNLCK, 0).and_then(|_| lock(libc::F_WRLCK, 16_384)).unwrap();
    volume.ok("holdfast lock list locks > /dev/null");
    drop(file);
    volume.remove_all();
}
