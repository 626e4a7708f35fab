//! Programs that stand after every step of writing, closing and renaming, and hold every kind of lock, when their mount meets its fate.

use crate::posix::{errno, lock_bytes, try_flock, try_lock_bytes, write_synced};
use crate::sharing::open;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;

const FORMER: &[u8] = b"former";
/// No whole number of pages.
const WRITE_BYTES: usize = 5000;
const LOCKS: [(i32, i32); 4] = [
    (libc::F_SETLK, libc::F_RDLCK),
    (libc::F_SETLK, libc::F_WRLCK),
    (libc::F_OFD_SETLK, libc::F_RDLCK),
    (libc::F_OFD_SETLK, libc::F_WRLCK),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// Of the file "new".
    Create,
    /// Of the file "old", which has [`FORMER`].
    Truncate,
    Write,
    Sync,
    Close,
    /// Of "new" to "old".
    Rename,
}

const PROGRAMS: [&[Step]; 3] = [
    &[Step::Create, Step::Write, Step::Write, Step::Close, Step::Rename],
    &[Step::Truncate, Step::Write, Step::Write, Step::Close],
    &[Step::Create, Step::Write, Step::Sync, Step::Write, Step::Close],
];

/// Each beginning of each program, with the name of its directory. The longest come first: they wait for commits, while data is held back for only a second.
fn beginnings() -> impl Iterator<Item = (String, &'static [Step])> {
    let of_length =
        |count| (0..PROGRAMS.len()).filter_map(move |at| Some((format!("{at}.{count}"), PROGRAMS[at].get(..count)?)));
    (1..=5).rev().flat_map(of_length)
}

fn written(steps: &[Step]) -> Vec<u8> {
    let count = steps.iter().filter(|step| **step == Step::Write).count();
    (1..=u8::MAX).take(count).flat_map(|number| [number; WRITE_BYTES]).collect()
}

fn take(directory: &Path, steps: &[Step]) -> io::Result<Option<File>> {
    let mut file: Option<File> = None;
    for (at, step) in steps.iter().enumerate() {
        match (step, &mut file) {
            (Step::Create, _) => file = Some(File::create_new(directory.join("new"))?),
            (Step::Truncate, _) => file = Some(File::create(directory.join("old"))?),
            (Step::Write, Some(file)) => file.write_all(&written(&steps[..=at])[written(&steps[..at]).len()..])?,
            (Step::Sync, Some(file)) => file.sync_all()?,
            (Step::Close, _) => file = None,
            (Step::Rename, _) => fs::rename(directory.join("new"), directory.join("old"))?,
            (Step::Write | Step::Sync, None) => unreachable!("each program opens its file first"),
        }
    }
    Ok(file)
}

/// The files that are still open.
#[derive(Debug)]
pub struct Standing {
    locked: Vec<File>,
    /// Of each beginning.
    written: Vec<Option<File>>,
}

impl Standing {
    /// Takes the locks and the steps in a directory. `elsewhere` is the same one on another mount.
    ///
    /// # Errors
    /// A call fails.
    ///
    /// # Panics
    /// If a lock does not hold for the other mount.
    pub fn begin(directory: &Path, elsewhere: &Path) -> io::Result<Self> {
        let locked: Vec<File> = locked_files(directory).collect();
        for (at, (file, other)) in locked.iter().zip(locked_files(elsewhere)).enumerate() {
            let is_free = match LOCKS.get(at) {
                Some(&(command, kind)) => {
                    lock_bytes(file, command, kind, (0, 1)).and_then(|_| try_lock_bytes(&other, 0, 1))
                }
                None if at == LOCKS.len() => file.lock_shared().and_then(|()| try_flock(&other)),
                None => file.lock().and_then(|()| try_flock(&other)),
            };
            assert!(!is_free?, "lock {at} does not hold elsewhere");
        }
        for (name, _) in beginnings() {
            fs::create_dir(directory.join(&name))
                .and_then(|()| write_synced(&directory.join(name).join("old"), FORMER))?;
        }
        let written =
            beginnings().map(|(name, steps)| take(&directory.join(name), steps)).collect::<io::Result<_>>()?;
        Ok(Self { locked, written })
    }

    /// The mount is back without its session. `left` is what another one has [found](judge).
    ///
    /// # Panics
    /// If a lost lock or write is not told, or the mounts differ.
    #[track_caller]
    pub fn hear_losses(self, directory: &Path, left: &[Vec<u8>]) {
        for (((name, steps), file), left) in beginnings().zip(self.written).zip(left) {
            if *left != written(steps) {
                let file = file.unwrap_or_else(|| open(&directory.join(name).join("new")));
                assert_eq!(errno(file.sync_all()), libc::EIO, "the loss after {steps:?}");
            }
        }
        self.locked.into_iter().for_each(|file| assert_eq!(errno(file.write_at(b"x", 0)), libc::EIO));
        assert!(judge(directory) == left, "the mounts differ");
    }
}

/// One for each of [`LOCKS`], and two for flock(2).
fn locked_files(directory: &Path) -> impl Iterator<Item = File> {
    (0..LOCKS.len() + 2).map(|at| open(&directory.join(format!("lock{at}"))))
}

fn content(path: &Path) -> Option<Vec<u8>> {
    path.try_exists().expect("a name can be looked up").then(|| fs::read(path).expect("a file can be read"))
}

/// Waits for each lock, and judges what is left of each program. Answers that, to be compared with what another mount shows.
///
/// # Panics
/// If a file has lost what was promised, or has what nobody wrote.
#[must_use]
#[track_caller]
pub fn judge(directory: &Path) -> Vec<Vec<u8>> {
    for file in locked_files(directory) {
        file.lock().and_then(|()| lock_bytes(&file, libc::F_SETLKW, libc::F_WRLCK, (0, 1))).expect("a lock is free");
    }
    let judge_one = |(name, steps): (String, &[Step])| {
        let [new, old] = ["new", "old"].map(|file| content(&directory.join(&name).join(file)));
        let (is_renamed, is_in_place) = (steps.contains(&Step::Rename), steps[0] == Step::Truncate);
        let (left, other, expected) =
            if is_renamed || is_in_place { (old, new, None) } else { (new, old, Some(FORMER)) };
        assert_eq!(other.as_deref(), expected, "the other name after {steps:?}");
        let commits = |step: &Step| matches!(step, Step::Sync | Step::Rename) || (is_in_place && *step == Step::Close);
        let promised = written(&steps[..steps.iter().rposition(commits).unwrap_or(0)]);
        let left = left.unwrap_or_else(|| panic!("no file after {steps:?}"));
        assert!(
            left.starts_with(&promised) && written(steps).starts_with(&left),
            "{} bytes after {steps:?}",
            left.len()
        );
        left
    };
    let left: Vec<Vec<u8>> = beginnings().map(judge_one).collect();
    let cut_count = beginnings().zip(&left).filter(|((_, steps), left)| **left != written(steps)).count();
    eprintln!("{cut_count} of {} programs have lost a suffix", left.len());
    left
}
