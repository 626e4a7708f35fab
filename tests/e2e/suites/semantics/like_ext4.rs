//! Random sequences of system calls by several users, on a volume and on ext4: every result and errno is equal, and in the end every
//! attribute and byte. Times, inode numbers, blocks and the sizes of directories are each file system's own. A sequence that differs is
//! shrunk before it is shown.

use holdfast_tests::posix::{self, Mapping, act_as};
use holdfast_tests::random::{self, Random};
use holdfast_tests::variables::short_or_long;
use holdfast_tests::{Claim, Room, Run, attribute, claims};
use std::collections::BTreeSet;
use std::fmt::Debug;
use std::fs::{self, File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt, PermissionsExt, lchown, symlink};
use std::path::{Path, PathBuf};
use std::time::Duration;

const STEPS: usize = 100;
const PROGRESS_INTERVAL: u64 = 500;
const NAMES: [&str; 9] = ["a", "a", "b", "b", "d", "e", "d/a", "d/e", "e/a"];
const IDS: [u32; 4] = [0, 0, 1000, 1001];
/// Sgid comes with execution by the group: without, Linux drops it by the caller's groups, which FUSE does not tell.
const MODES: [u32; 9] = [0o777, 0o777, 0o666, 0o644, 0o600, 0o750, 0o1777, 0o4777, 0o2777];
const XATTRS: [&[u8]; 4] = [b"user.a", b"user.b", b"system.posix_acl_access", b"system.posix_acl_default"];

fn sequences() -> u64 {
    short_or_long(20, 2000)
}

pub(crate) fn claims() -> Vec<Claim> {
    let claims = claims![60 => random_calls_end_as_on_ext4, 60 => random_calls_on_two_mounts_end_as_on_ext4];
    let longer = |claim: Claim| Claim { limit: claim.limit + Duration::from_secs(2 * sequences()), ..claim };
    claims.map(longer).to_vec()
}

fn random_calls_end_as_on_ext4(room: &mut Room) {
    compare(&[room.directory()], &room.local_directory(), sequences());
}

fn random_calls_on_two_mounts_end_as_on_ext4(room: &mut Room) {
    compare_on_two_mounts(room, sequences());
}

/// With `sharedmaps`, so that every descriptor can be mapped, and then with no options.
pub(crate) fn compare_on_two_mounts(room: &mut Room, sequences_count: u64) {
    let [(_, one, _first), (_, two, _second)] = [(); 2].map(|()| room.directory_twice_with(&["-o", "sharedmaps"]));
    compare_with(&[one, two], true, &room.local_directory(), sequences_count);
    let (one, two, _third) = room.directory_twice();
    compare(&[one, two], &room.local_directory(), sequences_count / 2);
}

pub(crate) fn compare(ours: &[PathBuf], local: &Path, sequences_count: u64) {
    compare_with(ours, false, local, sequences_count);
}

fn compare_with(ours: &[PathBuf], shares_maps: bool, local: &Path, sequences_count: u64) {
    Run::shell("mkfs.ext4 -q -b 4096 image 256M; mkdir ext4; mount -o loop image ext4").within(local).ok();
    let ext4 = vec![local.join("ext4"); ours.len()];
    let difference = |steps: &[u64]| {
        let [wanted, seen] = [&ext4, ours].map(|bases| Sequence::run(bases, shares_maps, steps));
        let at = wanted.iter().zip(&seen).position(|(wanted, seen)| wanted != seen)?;
        Some(format!("{}\next4: {}\nours: {}", wanted[..at].join("\n"), wanted[at], seen[at]))
    };
    let mut random = random::fresh("sequences");
    for number in 1..=sequences_count {
        let steps: Vec<u64> = (0..STEPS).map(|_| random.bits()).collect();
        if let Some(found) = difference(&steps) {
            panic!("sequence {number}:\n{}", shrink(steps, found, difference));
        }
        if number % PROGRESS_INTERVAL == 0 {
            eprintln!("{number} of {sequences_count} sequences agree");
        }
    }
    Run::shell("umount ext4; rm -r ext4 image").within(local).ok();
}

/// Leaves out each step without which there is still a difference, and answers the last one found.
fn shrink(mut steps: Vec<u64>, mut found: String, difference: impl Fn(&[u64]) -> Option<String>) -> String {
    for at in (0..steps.len()).rev() {
        let fewer = [&steps[..at], &steps[at + 1..]].concat();
        if let Some(shorter) = difference(&fewer) {
            (steps, found) = (fewer, shorter);
        }
    }
    found
}

/// One file system's side. The choices of a step follow from its own seed and the results so far.
struct Sequence {
    random: Random,
    files: Vec<File>,
    /// The same directory on each mount.
    roots: Vec<PathBuf>,
    /// The mounts have the option `sharedmaps`.
    shares_maps: bool,
    /// The mount of the present step, and that of each file.
    mount: usize,
    mounts: Vec<usize>,
    /// The choices and the result of the present step.
    line: String,
}

fn shown<T: Debug>(result: io::Result<T>) -> String {
    format!("{:?}", result.map_err(|error| error.raw_os_error()))
}

fn attributes(of: Metadata) -> String {
    format!("{:o} {}:{} {} links {:?}", of.mode(), of.uid(), of.gid(), of.nlink(), (!of.is_dir()).then_some(of.len()))
}

fn content(file: &File) -> io::Result<(usize, u32)> {
    let mut bytes = vec![0; 1 << 20];
    file.read_at(&mut bytes, 0).map(|count| (count, holdfast_common::checksum::crc32c(&bytes[..count])))
}

fn paths_in(directory: &Path) -> io::Result<BTreeSet<PathBuf>> {
    fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect()
}

/// Everything below a path, a line each.
fn describe(path: &Path, lines: &mut Vec<String>) {
    let found = fs::symlink_metadata(path).unwrap();
    let listed = attribute::list(path).unwrap();
    let names: BTreeSet<_> = listed.split(|byte| *byte == 0).filter(|name| !name.is_empty()).collect();
    let xattrs: Vec<_> =
        names.iter().map(|name| (String::from_utf8_lossy(name), attribute::get(path, name).unwrap())).collect();
    let bytes = found.is_file().then(|| content(&File::open(path).unwrap()).unwrap());
    let below = if found.is_dir() { paths_in(path).unwrap() } else { BTreeSet::new() };
    lines.push(format!("{path:?} {} {xattrs:?} {bytes:?} {below:?}", attributes(found)));
    below.iter().for_each(|path| describe(path, lines));
}

impl Sequence {
    fn run(bases: &[PathBuf], shares_maps: bool, steps: &[u64]) -> Vec<String> {
        let roots: Vec<_> = bases.iter().map(|base| base.join("s")).collect();
        let root = &roots[0].clone();
        for directory in [root, &root.join("d")] {
            fs::create_dir(directory)
                .and_then(|()| fs::set_permissions(directory, Permissions::from_mode(0o777)))
                .unwrap();
        }
        let mut sequence = Self {
            random: Random::new(0),
            files: Vec::new(),
            roots,
            shares_maps,
            mount: 0,
            mounts: Vec::new(),
            line: String::new(),
        };
        let mut lines: Vec<String> = steps.iter().map(|seed| sequence.step(*seed)).collect();
        lines.extend(
            sequence.files.drain(..).map(|file| shown(file.metadata().map(attributes)) + &shown(content(&file))),
        );
        for root in &sequence.roots {
            std::env::set_current_dir(root).unwrap();
            describe(Path::new("."), &mut lines);
        }
        std::env::set_current_dir("/").and_then(|()| fs::remove_dir_all(root)).unwrap();
        lines
    }

    fn pick<T: Copy + Debug>(&mut self, from: &[T]) -> T {
        let picked = from[self.random.index(from.len())];
        self.line += &format!("{picked:?} ");
        picked
    }

    fn path(&mut self) -> &'static Path {
        let path = Path::new(self.pick(&NAMES));
        if self.roots.len() > 1 {
            // Two exceptions of docs/reference/semantics.md: without a look the kernel goes by a former owner, or a directory's former place.
            let _ = (fs::symlink_metadata(path), fs::metadata(path));
        }
        path
    }

    fn file(&mut self) -> usize {
        self.pick(&Vec::from_iter(0..self.files.len()))
    }

    fn step(&mut self, seed: u64) -> String {
        self.random = Random::new(seed);
        self.mount = self.pick(&Vec::from_iter(0..self.roots.len()));
        std::env::set_current_dir(&self.roots[self.mount]).unwrap();
        act_as(self.pick(&IDS));
        let result = match self.random.below(10) {
            0..2 => self.on_names(),
            2..4 => self.on_attributes(),
            4..7 if !self.files.is_empty() => self.on_data(),
            7..9 if !self.files.is_empty() => self.on_handles(),
            _ => self.open(),
        };
        act_as(0);
        std::mem::take(&mut self.line) + &result
    }

    fn open(&mut self) -> String {
        let flags = match self.pick(&["open", "create", "create", "create", "exclusive", "empty", "append", "tmpfile"])
        {
            "create" => libc::O_CREAT,
            "exclusive" => libc::O_CREAT | libc::O_EXCL,
            "empty" => libc::O_CREAT | libc::O_TRUNC,
            "append" => libc::O_CREAT | libc::O_APPEND,
            "tmpfile" => libc::O_TMPFILE,
            _ => 0,
        };
        let opened =
            File::options().read(true).write(true).custom_flags(flags).mode(self.pick(&MODES)).open(self.path());
        self.mounts.extend(opened.is_ok().then_some(self.mount));
        shown(opened.map(|file| self.files.push(file)))
    }

    fn on_names(&mut self) -> String {
        let (call, path) =
            (self.pick(&["mkdir", "rmdir", "unlink", "link", "symlink", "rename", "rename"]), self.path());
        shown(match call {
            "mkdir" => fs::DirBuilder::new().mode(self.pick(&MODES)).create(path),
            "rmdir" => fs::remove_dir(path),
            "unlink" => fs::remove_file(path),
            "link" => fs::hard_link(path, self.path()),
            "symlink" => symlink(self.path(), path),
            _ => posix::rename_with(path, self.path(), self.pick(&[0, 0, 1, 2, 4, 5])),
        })
    }

    fn on_attributes(&mut self) -> String {
        let calls = ["stat", "list", "chmod", "chown", "setxattr", "setxattr", "getxattr", "removexattr"];
        let (call, path, name) = (self.pick(&calls), self.path(), XATTRS[self.pick(&[0, 1, 2, 3])]);
        match call {
            "stat" => shown(fs::metadata(path).map(attributes)),
            "list" => shown(paths_in(&Path::new(".").join(path.parent().unwrap()))),
            "chmod" => shown(fs::set_permissions(path, Permissions::from_mode(self.pick(&MODES)))),
            "chown" => shown(lchown(path, Some(self.pick(&IDS)), Some(self.pick(&IDS)))),
            "setxattr" => shown(attribute::set(path, name, &self.acl(), 0)),
            "getxattr" => shown(attribute::get(path, name)),
            _ => shown(attribute::remove(path, name)),
        }
    }

    /// The group class may always execute, for the reason at [`MODES`].
    fn acl(&mut self) -> Vec<u8> {
        let tags = self.pick(&[&[1_u32, 4, 32][..], &[1, 2, 4, 16, 32], &[1, 2, 4, 8, 16, 32]]);
        let entries = tags.iter().flat_map(|tag| [tag | self.pick(&[1, 5, 7, 7]) << 16, self.pick(&IDS[2..])]);
        [2].into_iter().chain(entries).flat_map(u32::to_le_bytes).collect()
    }

    fn on_data(&mut self) -> String {
        let call = self.pick(&["write", "write", "read", "truncate", "fallocate", "copy", "map"]);
        let ([one, other], [at, to]) =
            ([(); 2].map(|()| self.file()), [(); 2].map(|()| self.pick(&[0, 1, 4000, 4096, 9000, 70_000])));
        let (length, mode) = (self.pick(&[1, 100, 4096, 5000, 80_000]), self.pick(&[0, 1, 3, 16, 17]));
        let (file, bytes) = (&self.files[one], self.random.bytes(length));
        match call {
            "write" => shown(file.write_at(&bytes, at)),
            "truncate" => shown(file.set_len(at)),
            "fallocate" => shown(posix::fallocate(file, mode, at, length as u64)),
            "copy" if self.mounts[one] == self.mounts[other] => {
                // An exception of docs/reference/semantics.md: without a look the kernel ends the copy where it last saw the source end.
                shown(file.metadata().and_then(|_| posix::copy_range((file, at), (&self.files[other], to), length)))
            }
            "map" if self.may_map() && file.metadata().unwrap().len() >= length as u64 => {
                shown(Mapping::new(file, length, true).and_then(|mut map| {
                    map.bytes().copy_from_slice(&bytes);
                    if self.roots.len() > 1 { map.sync() } else { Ok(()) }
                }))
            }
            _ => shown(content(file)),
        }
    }

    /// The exception of docs/access/mappings.md: another mount may be writing the file.
    fn may_map(&self) -> bool {
        self.shares_maps || self.roots.len() == 1
    }

    fn on_handles(&mut self) -> String {
        let (call, index, path) =
            (self.pick(&["close", "fstat", "linkat", "flock", "fcntl", "fcntl"]), self.file(), self.path());
        let (kind, range) =
            (self.pick(&[libc::F_RDLCK, libc::F_WRLCK, libc::F_UNLCK]), (self.pick(&[0, 3, 6]), self.pick(&[0, 2, 4])));
        // A process is another owner on each mount.
        let commands =
            if self.roots.len() > 1 { &[libc::F_OFD_SETLK][..] } else { &[libc::F_SETLK, libc::F_OFD_SETLK] };
        let (command, file) = (self.pick(commands), &self.files[index]);
        match (call, kind) {
            ("close", _) => format!("{} {:?}", self.mounts.remove(index), nix::unistd::close(self.files.remove(index))),
            ("fstat", _) => shown(file.metadata().map(attributes)),
            ("linkat", _) if self.mounts[index] != self.mount => String::new(),
            // The kernel judges this link by the mode that it saw last, which may be from before a write dropped suid.
            ("linkat", _) => shown(file.metadata().and_then(|_| posix::link_open(file, path))),
            ("flock", libc::F_RDLCK) => format!("{:?}", file.try_lock_shared()),
            ("flock", libc::F_WRLCK) => format!("{:?}", file.try_lock()),
            ("flock", _) => shown(file.unlock()),
            _ => shown(posix::lock_bytes(file, command, kind, range).map(drop)),
        }
    }
}
