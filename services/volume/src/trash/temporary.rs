//! Recognizes the lock and scratch files that programs deleted in the course of their work (decision 27). Pure.
//!
//! File servers delete users' files with the same system calls, so an entry counts as a user's unless its name says otherwise.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::path::Path;

use holdfast_common::InodeId;

use super::Entry;
use super::selection::PAUSE_NS;

/// The last part of a name, after any dot.
const LOCK_ENDINGS: [&str; 5] = ["lock", "lck", "lockfile", "lockdir", "pid"];
const SCRATCH_ENDINGS: [&str; 4] = ["tmp", "swp", "swx", "swpx"];
/// A lock file holds little more than the name of its owner.
const LOCK_BYTES_MAX: u64 = 1024;
/// With `.lock`, these are lists of dependencies.
const PACKAGE_LISTS: [&str; 8] = ["cargo", "composer", "flake", "gemfile", "pipfile", "poetry", "uv", "yarn"];
/// Each keeps its state in a directory whose name ends with a dot and its own.
const VERSION_CONTROL: [&str; 3] = ["git", "hg", "svn"];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Ordinary,
    Lock,
    Scratch,
}

fn kind(entry: &Entry) -> Kind {
    let name = entry.path.file_name().unwrap_or_default().to_string_lossy().to_ascii_lowercase();
    let (stem, ending) = name.rsplit_once('.').unwrap_or(("", &name));
    let is_of_office = name.starts_with("~$") || name.starts_with(".~lock.");
    let is_lock =
        is_of_office || name.starts_with(".#") || (LOCK_ENDINGS.contains(&ending) && !PACKAGE_LISTS.contains(&stem));
    // Vim tests a directory by creating 4913.
    let is_of_editor = name.ends_with('~') || (name == "4913" && entry.size_bytes == 0);
    if is_lock && entry.size_bytes <= LOCK_BYTES_MAX {
        Kind::Lock
    } else if is_of_editor || SCRATCH_ENDINGS.contains(&ending) {
        Kind::Scratch
    } else {
        Kind::Ordinary
    }
}

type Process<'a> = (&'a [u8], u32);

fn process(entry: &Entry) -> Option<Process<'_>> {
    // Each thread of the kernel's NFS server has an id of its own.
    entry.remover.as_ref().map(|it| (&it.program[..], if it.program == "nfsd" { 0 } else { it.pid }))
}

/// The directory of a version control system that contains the path, and that system.
fn repository(path: &Path) -> Option<(&Path, &'static str)> {
    path.ancestors().skip(1).find_map(|above| {
        let (_, ending) = above.file_name()?.to_str()?.rsplit_once('.')?;
        Some((above, VERSION_CONTROL.into_iter().find(|it| *it == ending)?))
    })
}

/// What each process deleted, apart from lock and scratch files.
#[derive(Default)]
struct Deletions<'a> {
    /// When it deleted a directory, or a name in it.
    times_ns: HashMap<(Process<'a>, InodeId), BTreeSet<i64>>,
    directories: HashSet<(Process<'a>, &'a Path)>,
    processes: HashSet<Process<'a>>,
}

impl<'a> Deletions<'a> {
    fn add(&mut self, entry: &'a Entry) {
        let Some(process) = process(entry).filter(|_| kind(entry) == Kind::Ordinary) else { return };
        self.processes.insert(process);
        self.times_ns.entry((process, entry.parent)).or_default().insert(entry.removed_ns);
        if entry.is_directory {
            self.times_ns.entry((process, entry.inode)).or_default().insert(entry.removed_ns);
            self.directories.insert((process, &entry.path));
        }
    }

    fn is_temporary(&self, entry: &'a Entry) -> bool {
        if let Some((top, system)) = repository(&entry.path).filter(|_| !entry.is_by_tool()) {
            // An old reference or MERGE_HEAD does as much harm as a lock.
            let is_housekeeping =
                |it: Process<'a>| it.0.starts_with(system.as_bytes()) && !self.directories.contains(&(it, top));
            if entry.path.extension().is_some_and(|it| it == "lock") || process(entry).is_some_and(is_housekeeping) {
                return true;
            }
        }
        let Some(process) = process(entry) else { return false };
        let around = entry.removed_ns.saturating_sub(PAUSE_NS)..=entry.removed_ns.saturating_add(PAUSE_NS);
        match kind(entry) {
            Kind::Ordinary => false,
            Kind::Scratch if entry.is_by_tool() => false,
            // A script releases its lock with rm, rmdir or unlink, which then deletes nothing else.
            Kind::Lock if entry.is_by_tool() => {
                !matches!(process.0, b"find" | b"rsync") && !self.processes.contains(&process)
            }
            Kind::Lock | Kind::Scratch => {
                self.times_ns.get(&(process, entry.parent)).is_none_or(|times| times.range(around).next().is_none())
            }
        }
    }
}

/// The ids of the temporary entries.
pub(super) fn find(entries: &[&Entry]) -> BTreeSet<u64> {
    let mut deletions = Deletions::default();
    entries.iter().for_each(|entry| deletions.add(entry));
    let (mut temporary, mut needed_directories) = (BTreeSet::new(), BTreeSet::new());
    for entry in entries {
        if !needed_directories.contains(&entry.inode) && deletions.is_temporary(entry) {
            temporary.insert(entry.id);
        } else if !entry.was_replaced {
            needed_directories.insert(entry.parent);
        }
    }
    temporary
}
