//! Repeated upgrades and crashes while programs use the mount.

use super::{Kept, PATIENCE, locked, open, text};
use holdfast_tests::load::StopGuard;
use holdfast_tests::posix::{Mapping, try_flock, try_lock_bytes};
use holdfast_tests::variables::short_or_long;
use holdfast_tests::wait::{for_state, seconds};
use holdfast_tests::{Claim, Room, claims, needing, suite_folder};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

pub(super) fn claims() -> Vec<Claim> {
    let always = claims![900 => repeated_upgrades_under_load_cause_no_error];
    let resending = claims![600 => repeated_crashes_hang_nothing_and_lose_nothing_that_was_synced];
    [&always[..], &needing("Linux 6.9", super::crashes::can_resend(), &resending)].concat()
}

/// Names in the directory that is listed meanwhile. They are long, so that the listing takes many requests.
const NAMES: usize = 600;

/// A divisor of [`NAMES`].
fn rounds() -> u8 {
    short_or_long(6, 50)
}

type Writer = fn(&Path, &[u8]) -> io::Result<()>;
type Step<'a> = &'a (dyn Fn(usize) + Sync);

/// Repeats each step in a thread of its own, with growing numbers. Each runs twice between two disturbances, whose durations are
/// printed.
fn disturb(what: &str, steps: &[Step<'_>], mut disturbance: impl FnMut(u8) -> Duration) {
    let (stop, counts) = (&AtomicBool::new(false), Vec::from_iter(steps.iter().map(|_| AtomicUsize::new(0))));
    let mut times = Vec::new();
    thread::scope(|scope| {
        let _guard = StopGuard(stop);
        for (step, count) in steps.iter().zip(&counts) {
            scope.spawn(move || {
                while !stop.load(Relaxed) {
                    step(count.fetch_add(1, Relaxed));
                }
            });
        }
        for round in 0..rounds() {
            let goals = Vec::from_iter(counts.iter().map(|count| count.load(Relaxed) + 3));
            for_state("every step goes on", PATIENCE, || {
                counts.iter().zip(&goals).all(|(count, goal)| count.load(Relaxed) >= *goal)
            });
            times.push(disturbance(round));
        }
    });
    times.sort();
    eprintln!("{} {what}: median {:.0?}, maximum {:.0?}", rounds(), times[times.len() / 2], times[times.len() - 1]);
}

fn appending(path: &Path) -> io::Result<File> {
    File::options().append(true).create(true).open(path)
}

fn record(number: usize) -> String {
    format!("{number:099}\n")
}

fn repeated_upgrades_under_load_cause_no_error(room: &mut Room) {
    let mut kept = Kept::new(room, "rw");
    let mut programs = kept.site.spawn(&format!("bash {}", suite_folder!().join("load.sh").display()));
    let (here, there) = (|name| kept.point.join(name), |name| kept.other.join(name));
    let names = BTreeSet::from_iter((0..NAMES).map(|number| format!("{number:0250}")));
    fs::create_dir(here("names")).unwrap();
    names.iter().for_each(|name| drop(open(&here("names").join(name))));
    for_state("the programs have started", seconds(400), || !programs.output().is_empty());
    programs.wait_for_line("running");
    {
        let (lock, held) = (locked(&here("lock")), locked(&there("wanted")));
        let [wanted, mapped, mut unlinked] = ["wanted", "mapped", "unlinked"].map(|name| open(&here(name)));
        assert!(try_lock_bytes(&lock, 5, 5).unwrap());
        let waiter = thread::spawn(move || wanted.lock());
        fs::remove_file(here("unlinked")).and_then(|()| mapped.set_len(rounds().into())).unwrap();
        let mut mapping = Mapping::new(&mapped, rounds().into(), true).unwrap();
        let (mut listing, mut unlisted) = (fs::read_dir(here("names")).unwrap(), names);
        upgrade_under_steps(&kept, |round| {
            mapping.bytes()[usize::from(round)] = round;
            unlinked.write_all(&[round]).unwrap();
            assert!(
                listing
                    .by_ref()
                    .take(NAMES / usize::from(rounds()))
                    .all(|it| unlisted.remove(it.unwrap().file_name().to_str().unwrap()))
            );
            open(&here("names").join(format!("too late {round}")));
            let rival = open(&there("lock"));
            assert!(!try_flock(&rival).unwrap() && !try_lock_bytes(&rival, 9, 1).unwrap() && !waiter.is_finished());
        });
        assert!(unlisted.is_empty() && listing.next().is_none());
        let mut read = vec![0; rounds().into()];
        mapping.sync().and_then(|()| unlinked.sync_all()).and_then(|()| unlinked.read_exact_at(&mut read, 0)).unwrap();
        assert!([read, fs::read(there("mapped")).unwrap()].into_iter().all(|bytes| bytes.into_iter().eq(0..rounds())));
        drop(held);
        waiter.join().unwrap().unwrap();
    }
    kept.site.ok("touch stop");
    assert_eq!(programs.exit_code(), Some(0));
    eprint!("{}", programs.output());
    kept.unmount();
}

/// Upgrades while one thread appends, and others check that each mount sees the other's changes at once.
fn upgrade_under_steps(kept: &Kept, mut before_each: impl FnMut(u8)) {
    let mounts = [&kept.point, &kept.other];
    let (log, shared) = (appending(&kept.point.join("log")).unwrap(), mounts.map(|mount| open(&mount.join("shared"))));
    let appended_count = AtomicUsize::new(0);
    let append = |number: usize| {
        (&log).write_all(record(number).as_bytes()).unwrap();
        appended_count.fetch_add(1, Relaxed);
        if number.is_multiple_of(50) {
            log.sync_data().unwrap();
        }
    };
    let share_data = |number: usize| {
        let mut read = [0; 100];
        shared[number % 2].write_all_at(record(number).as_bytes(), 0).unwrap();
        shared[1 - number % 2].read_exact_at(&mut read, 0).unwrap();
        assert_eq!(read, record(number).as_bytes());
    };
    let share_names = |number: usize| {
        let [changed, seen] = [number % 2, 1 - number % 2].map(|index| mounts[index].join("name"));
        assert!(File::create_new(&changed).and_then(|_| fs::exists(&seen)).unwrap());
        assert!(!fs::remove_file(&changed).and_then(|()| fs::exists(&seen)).unwrap());
    };
    disturb("upgrades paused for", &[&append, &share_data, &share_names], |round| {
        before_each(round);
        kept.upgrade()
    });
    assert!(text(&kept.other.join("log")) == String::from_iter((0..appended_count.into_inner()).map(record)));
}

/// Ways to make the content of a new file durable.
const WRITERS: [Writer; 5] = [
    |path, data| {
        let file = File::create_new(path)?;
        file.set_len(data.len() as u64)?;
        let mut mapping = Mapping::new(&file, data.len(), true)?;
        // The kernel stores, so that a failed page fault is an error and not SIGBUS.
        let (mut reader, mut writer) = io::pipe()?;
        writer.write_all(data).and_then(|()| reader.read_exact(mapping.bytes())).map_err(|_| nix::Error::EIO)?;
        mapping.sync()
    },
    |path, data| {
        appending(path)
            .and_then(|mut file| data.chunks(1000).try_for_each(|it| file.write_all(it)).and_then(|()| file.sync_all()))
    },
    |path, data| fs::write(path, data).and_then(|()| File::open(path)?.sync_all()),
    |path, data| {
        let temporary = path.with_extension("new");
        holdfast_tests::posix::write_synced(&temporary, data).and_then(|()| fs::rename(temporary, path))
    },
    |path, data| {
        let file = File::create_new(path)?;
        file.set_len(data.len() as u64).and_then(|()| file.write_all_at(data, 0)).and_then(|()| file.sync_data())
    },
];

fn repeated_crashes_hang_nothing_and_lose_nothing_that_was_synced(room: &mut Room) {
    let kept = &Kept::new(room, "rw");
    let (synced, errors_count) = (&std::sync::Mutex::new(Vec::new()), &AtomicUsize::new(0));
    let content = |number: usize| record(number).repeat(1 + number % 200);
    let check =
        |mount: &Path, name: &str, number| assert!(text(&mount.join(name)) == content(number), "{name} was synced");
    let steps = [0, 1, 2, 3, 4].map(|way| {
        move |number| {
            let name = format!("{way}-{number}");
            if let Err(error) = WRITERS[way](&kept.point.join(&name), content(number).as_bytes()) {
                assert_eq!(error.raw_os_error(), Some(libc::EIO), "{name}: {error}");
                errors_count.fetch_add(1, Relaxed);
            } else {
                synced.lock().unwrap().push((name, number));
            }
        }
    });
    let mut serving_since = Instant::now();
    disturb("crashes were recovered from in", &steps.each_ref().map(|step| step as Step<'_>), |round| {
        if round % 4 == 3 {
            // Otherwise the keeper would take the kills for a crash loop.
            thread::sleep(seconds(2).saturating_sub(serving_since.elapsed()));
        }
        let killed_at = Instant::now();
        kept.crash();
        serving_since = Instant::now();
        serving_since - killed_at
    });
    let (synced, errors_count) = (synced.lock().unwrap(), errors_count.load(Relaxed));
    synced
        .iter()
        .for_each(|(name, number)| [&kept.other, &kept.point].iter().for_each(|mount| check(mount, name, *number)));
    eprintln!("{} files were synced, and {errors_count} failed with EIO", synced.len());
    assert!(synced.len() >= WRITERS.len() * usize::from(rounds()) && errors_count > 0);
}
