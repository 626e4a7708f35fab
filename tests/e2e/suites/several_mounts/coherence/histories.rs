//! Threads of three mounts make random calls at the same time, on three names and one file. Their history must be linearizable.

use holdfast_tests::linearizable::{Model, is_linearizable};
use holdfast_tests::posix::{Mapping, rename_with, try_flock};
use holdfast_tests::random::{self, Random};
use holdfast_tests::sharing::{number_in, on_all, open};
use holdfast_tests::variables::short_or_long;
use holdfast_tests::{Claim, Room, claims};
use std::fs::{self, File, Permissions};
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::SeqCst};
use std::sync::{Barrier, Mutex};
use std::time::Duration;

const MOUNTS: usize = 3;
const CALLS_OF_CHANGER: usize = 20;
const NAMES: usize = 3;

pub(crate) fn claim() -> Claim {
    let [claim] = claims![60 => histories_of_three_mounts_are_linearizable];
    Claim { limit: claim.limit + Duration::from_secs(2 * rounds()), ..claim }
}

fn rounds() -> u64 {
    short_or_long(8, 2000)
}

/// Names lead to symbolic links, which are told apart by their lengths.
#[derive(Clone, Copy, Debug)]
enum Call {
    Make { name: usize, length: u64 },
    Unlink(usize),
    Rename { from: usize, to: usize, flags: u32 },
    Stat(usize),
    List,
    Chmod(u32),
    Fstat,
    Write(u32),
    Read,
    ReadMapped,
    Lock,
    Unlock,
}

#[derive(Clone, Copy, Debug)]
struct Done {
    thread: usize,
    call: Call,
    /// A number that was read, or an errno.
    outcome: Result<u64, i32>,
    /// A rename whose source another mount moved meanwhile. The kernel may have found one file under both names, and not have asked.
    is_torn: bool,
}

type Timed = (Range<u64>, Done);
type History = Vec<Timed>;

#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct State {
    lengths: [Option<u64>; NAMES],
    mode: u32,
    number: u32,
    locker: Option<usize>,
}

impl Model for State {
    type Call = Done;

    fn after(&self, &Done { thread, call, outcome, is_torn }: &Done) -> impl IntoIterator<Item = Self> {
        let mut next = self.clone();
        let executed = (next.execute(thread, call) == outcome).then_some(next);
        let unchanged = is_torn && [Ok(0), Err(libc::EEXIST)].contains(&outcome);
        executed.into_iter().chain(unchanged.then(|| self.clone()))
    }
}

impl State {
    fn execute(&mut self, thread: usize, call: Call) -> Result<u64, i32> {
        let lengths = &mut self.lengths;
        match call {
            Call::Rename { from, .. } if lengths[from].is_none() => return Err(libc::ENOENT),
            Call::Make { name: to, .. } | Call::Rename { to, flags: libc::RENAME_NOREPLACE, .. }
                if lengths[to].is_some() =>
            {
                return Err(libc::EEXIST);
            }
            Call::Make { name, length } => lengths[name] = Some(length),
            Call::Unlink(name) => _ = lengths[name].take().ok_or(libc::ENOENT)?,
            Call::Rename { from, to, flags: libc::RENAME_EXCHANGE } => {
                lengths[to].ok_or(libc::ENOENT)?;
                lengths.swap(from, to);
            }
            Call::Rename { from, to, .. } => lengths[to] = lengths[from].take(),
            Call::Stat(name) => return lengths[name].ok_or(libc::ENOENT),
            Call::List => return Ok((0..NAMES).map(|name| u64::from(lengths[name].is_some()) << name).sum()),
            Call::Chmod(mode) => self.mode = mode,
            Call::Fstat => return Ok(self.mode.into()),
            Call::Write(number) => self.number = number,
            Call::Read | Call::ReadMapped => return Ok(self.number.into()),
            Call::Lock => return Ok((*self.locker.get_or_insert(thread) == thread).into()),
            Call::Unlock => _ = self.locker.take_if(|locker| *locker == thread),
        }
        Ok(0)
    }
}

impl Call {
    /// `unique` is below 512, and no other call has it.
    fn draw(random: &mut Random, unique: u32) -> Self {
        let (from, flags) = (random.index(NAMES), [0, libc::RENAME_NOREPLACE, libc::RENAME_EXCHANGE][random.index(3)]);
        match random.below(16) {
            0..3 => Self::Make { name: from, length: unique.into() },
            3 => Self::Unlink(from),
            4..8 => Self::Rename { from, to: (from + 1 + random.index(NAMES - 1)) % NAMES, flags },
            8 => Self::Stat(from),
            9..11 => Self::Chmod(unique),
            11..13 => Self::Write(unique),
            13 => Self::Read,
            14 => Self::Lock,
            _ => Self::Unlock,
        }
    }

    fn only_looks(self) -> bool {
        matches!(self, Self::Stat(_) | Self::List | Self::Fstat | Self::Read | Self::ReadMapped)
    }

    fn make(self, directory: &Path, file: &File, map: &mut Mapping) -> io::Result<u64> {
        let path = |name: usize| directory.join(name.to_string());
        match self {
            Self::Make { name, length } => symlink("x".repeat(length.try_into().unwrap()), path(name))?,
            Self::Unlink(name) => fs::remove_file(path(name))?,
            Self::Rename { from, to, flags } => rename_with(&path(from), &path(to), flags)?,
            Self::Stat(name) => return Ok(fs::symlink_metadata(path(name))?.len()),
            Self::List => {
                let number = |entry: fs::DirEntry| entry.file_name().to_str().unwrap().parse::<u32>().unwrap();
                return fs::read_dir(directory)?.map(|entry| Ok(1 << number(entry?))).sum();
            }
            Self::Chmod(mode) => file.set_permissions(Permissions::from_mode(mode))?,
            Self::Fstat => return Ok((file.metadata()?.mode() & 0o777).into()),
            Self::Write(number) => file.write_all_at(&number.to_le_bytes(), 0)?,
            Self::Read => return Ok(number_in(file).into()),
            Self::ReadMapped => return Ok(u32::from_le_bytes(*map.bytes().first_chunk().unwrap()).into()),
            Self::Lock => return Ok(try_flock(file)?.into()),
            Self::Unlock => file.unlock()?,
        }
        Ok(0)
    }
}

fn histories_of_three_mounts_are_linearizable(room: &mut Room) {
    let (one, two, second) = room.directory_twice_with(&["-o", "sharedmaps"]);
    let third = room.cluster().mount_with("demo", &["-o", "sharedmaps"]);
    let three = third.point().join(two.strip_prefix(second.point()).unwrap());
    let (mut random, mut judged_count) = (random::fresh("histories"), 0);
    for round in 0..rounds() {
        // A directory of its own: a contested one is not cached any more.
        let [first, second, third] = [&one, &two, &three].map(|mount| mount.join(round.to_string()));
        let all = record([&first, &second, &third], random.bits());
        let history: History = all.iter().filter_map(|call| with_exceptions(call, &all)).collect();
        judged_count += history.len();
        if !is_linearizable(State::default(), &history) {
            let lines: Vec<_> = shrink(history).iter().map(|call| format!("{call:?}")).collect();
            panic!("round {round} is not linearizable:\n{}", lines.join("\n"));
        }
    }
    eprintln!("{judged_count} calls were judged");
}

/// The first mount is asked by the current directory, the second by a directory's handle, the third by paths.
fn record(mounts: [&Path; MOUNTS], seed: u64) -> History {
    fs::create_dir_all(mounts[0].join("names"))
        .and_then(|()| std::env::set_current_dir(mounts[0].join("names")))
        .unwrap();
    let file = open(&mounts[0].join("file"));
    file.set_len(4096).and_then(|()| file.set_permissions(Permissions::from_mode(0o0))).unwrap();
    let handle = File::open(mounts[1].join("names")).unwrap();
    let ways = [PathBuf::from("."), format!("/proc/self/fd/{}", handle.as_raw_fd()).into(), mounts[2].join("names")];
    // Mounts that change nothing keep their caches for longer.
    let changers_count = 1 + Random::new(seed).index(MOUNTS);
    let (clock, ended_count) = (AtomicU64::new(0), AtomicUsize::new(0));
    let (history, together) = (Mutex::new(History::new()), Barrier::new(MOUNTS + changers_count));
    on_all(&mounts, MOUNTS + changers_count, |thread, mount| {
        let (mut random, file) = (Random::new(seed.wrapping_add(thread as u64)), open(&mount.join("file")));
        let mut map = Mapping::new(&file, 4096, true).unwrap();
        let mut timed = |call: Call| {
            let began = clock.fetch_add(1, SeqCst);
            let outcome =
                call.make(&ways[thread % MOUNTS], &file, &mut map).map_err(|error| error.raw_os_error().unwrap());
            (began..clock.fetch_add(1, SeqCst), Done { thread, call, outcome, is_torn: false })
        };
        together.wait();
        let own = if thread < MOUNTS {
            watch(timed, || changers_count * CALLS_OF_CHANGER - ended_count.load(SeqCst))
        } else {
            let uniques = (thread * CALLS_OF_CHANGER..).take(CALLS_OF_CHANGER);
            let calls = uniques.map(|unique| timed(Call::draw(&mut random, unique.try_into().unwrap())));
            calls.inspect(|_| _ = ended_count.fetch_add(1, SeqCst)).collect()
        };
        history.lock().unwrap().extend(own);
        // A close would end its lock.
        together.wait();
    });
    std::env::set_current_dir("/").unwrap();
    let mut history = history.into_inner().unwrap();
    history.sort_by_key(|(time, _)| time.start);
    history
}

/// Looks at everything over and over, and once more when no change is left. Of equal looks in a row it keeps the first, the last, and the
/// first behind each change.
fn watch(mut timed: impl FnMut(Call) -> Timed, changes_left: impl Fn() -> usize) -> History {
    let looks = [Call::List, Call::Fstat, Call::Read, Call::ReadMapped].into_iter().chain((0..NAMES).map(Call::Stat));
    let mut rows: Vec<(Call, Vec<(usize, Timed)>)> = looks.map(|look| (look, Vec::new())).collect();
    let mut left_count = usize::MAX;
    while left_count > 0 {
        left_count = changes_left();
        for (look, row) in &mut rows {
            let next = timed(*look);
            if let Some([(before, (_, one)), (since, (_, another))]) = row.last_chunk()
                && before == since
                && [one.outcome, another.outcome] == [next.1.outcome; 2]
            {
                row.pop();
            }
            row.push((left_count, next));
        }
        std::thread::yield_now();
    }
    rows.into_iter().flat_map(|(_, row)| row).map(|(_, look)| look).collect()
}

/// The exceptions of docs/reference/semantics.md. Nothing for a look beside a change that it may show earlier or later than other mounts do.
fn with_exceptions((time, done): &Timed, history: &History) -> Option<Timed> {
    let mut is_torn = false;
    for (_, other) in history.iter().filter(|(its, _)| its.start < time.end && time.start < its.end && its != time) {
        let is_own = other.thread % MOUNTS == done.thread % MOUNTS;
        match (done.call, other.call) {
            (Call::ReadMapped, Call::Write(_)) => return None,
            // The first mount opened the file before it was shared, and so may read it from pages.
            (Call::Read, Call::Write(_)) if done.thread.is_multiple_of(MOUNTS) => return None,
            (Call::Stat(_), Call::Unlink(_) | Call::Rename { .. }) if done.outcome == Err(libc::ESTALE) => return None,
            (Call::Read, Call::Write(_))
            | (Call::Fstat, Call::Chmod(_))
            | (Call::Stat(_), Call::Make { .. } | Call::Unlink(_) | Call::Rename { .. })
                if is_own =>
            {
                return None;
            }
            (Call::Rename { from, .. }, Call::Rename { from: one, to: another, .. }) => {
                is_torn |= other.outcome.is_ok() && [one, another].contains(&from);
            }
            (Call::Rename { from, .. }, Call::Unlink(name)) => is_torn |= done.outcome.is_err() && name == from,
            _ => {}
        }
    }
    Some((time.clone(), Done { is_torn, ..*done }))
}

/// Leaves out each call that changed nothing, as long as the rest is still wrong.
fn shrink(mut history: History) -> History {
    for at in (0..history.len()).rev() {
        let (done, fewer) = (history[at].1, [&history[..at], &history[at + 1..]].concat());
        if (done.call.only_looks() || done.outcome.is_err()) && !is_linearizable(State::default(), &fewer) {
            history = fewer;
        }
    }
    history
}
