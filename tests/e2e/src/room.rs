//! A room: one process with its claims, run one after another on the main thread, in the output format of `cargo test`.
//! (The kernel ends a child together with the thread that started it, as the guard asks it to; so clusters are started
//! from the one thread that lives as long as the room.)

use crate::Mounted;
use crate::cluster::Cluster;
use crate::loop_disk::{self, LoopDisk};
use crate::selection::Selection;
use crate::watchdog::Watchdog;
use crate::{diagnose, namespace, processes, variables};
use nix::sys::resource::{UsageWho, getrusage};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// Multiplies the limit of every test, because suites share the cores and the disk.
const LOAD_FACTOR: u32 = 2;

/// Size of a suite's own file system, whose image is sparse.
const FILE_SYSTEM_BYTES: u64 = 32 << 30;

/// One behaviour and what proves it.
#[derive(Clone, Copy)]
pub struct Claim {
    /// The claim in words.
    pub name: &'static str,
    /// Its time limit on an idle machine, including a cluster's start.
    pub limit: Duration,
    /// The proof: panics if the claim does not hold.
    pub body: fn(&mut Room),
    /// What this machine lacks to run it.
    pub lacks: Option<&'static str>,
}

/// These tests, which are reported as skipped unless the machine has `what` they need.
#[must_use]
pub fn needing(what: &'static str, is_present: bool, claims: &[Claim]) -> Vec<Claim> {
    claims.iter().map(|claim| Claim { lacks: claim.lacks.or((!is_present).then_some(what)), ..*claim }).collect()
}

/// Whether the kernel has at least this version.
#[must_use]
pub fn is_linux(major: u32, minor: u32) -> bool {
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").expect("/proc is mounted");
    release.split(['.', '-']).map_while(|number| number.parse::<u32>().ok()).ge([major, minor])
}

/// `claims![seconds => function, ...]`: the functions' names are the claims.
#[macro_export]
macro_rules! claims {
    ($($limit:literal => $claim:ident),* $(,)?) => {
        [$($crate::Claim { name: stringify!($claim), limit: std::time::Duration::from_secs($limit), body: $claim, lacks: None }),*]
    };
}

/// What the claims of a room share.
pub struct Room {
    root: PathBuf,
    cluster: Option<Cluster>,
    /// Additional arguments of `up` for the shared cluster.
    arguments: &'static [&'static str],
    plain: Option<PathBuf>,
    claim: &'static str,
}

impl Room {
    /// The room's cluster; started by the first claim that asks, and anew after a claim that failed.
    pub fn cluster(&mut self) -> &mut Cluster {
        assert!(self.plain.is_none(), "this claim needs a cluster, not {}", variables::PLAIN_DIRECTORY);
        self.cluster.get_or_insert_with(|| {
            if std::env::var_os(variables::SMALL).is_none_or(|value| value.is_empty()) {
                return Cluster::start(self.arguments);
            }
            let mut cluster = Cluster::prepare(&[self.arguments, &["--metanodes", "1"]].concat());
            cluster.set_one_process();
            cluster.up();
            cluster
        })
    }

    /// Removes the shared cluster; the next claim that asks gets a new one.
    pub fn drop_cluster(&mut self) {
        self.cluster = None;
    }

    /// An empty directory of this claim's own, on the mounted volume.
    ///
    /// # Panics
    /// If it cannot be made.
    #[track_caller]
    pub fn directory(&mut self) -> PathBuf {
        let base = match &self.plain {
            Some(plain) => plain.join(format!("room-{}", std::process::id())),
            None => self.cluster().mount(),
        };
        let directory = base.join(self.claim);
        std::fs::create_dir_all(&directory).expect("a directory can be made on the volume");
        directory
    }

    /// The same, as the first and a further mount see it, and the guard of that one.
    ///
    /// # Panics
    /// If it cannot be made or mounted.
    pub fn directory_twice(&mut self) -> (PathBuf, PathBuf, Mounted) {
        self.directory_twice_with(&[])
    }

    /// The same, with additional arguments for the second mount.
    ///
    /// # Panics
    /// If it cannot be made or mounted.
    pub fn directory_twice_with(&mut self, arguments: &[&str]) -> (PathBuf, PathBuf, Mounted) {
        let one = self.directory();
        let cluster = self.cluster();
        let second = cluster.mount_with("demo", arguments);
        let two = second.point().join(one.strip_prefix(cluster.mount()).expect("it is on the mount"));
        (one, two, second)
    }

    /// An empty directory of this claim's own, on the local disk.
    ///
    /// # Panics
    /// If it cannot be made.
    pub fn local_directory(&self) -> PathBuf {
        let directory = self.root.join("local").join(self.claim);
        std::fs::create_dir_all(&directory).expect("a directory can be made on the local disk");
        directory
    }
}

/// A suite's name and the function that lists its tests.
pub type Suite = (&'static str, fn() -> Vec<Claim>);

/// Runs the suite that the first argument names. Without one, lists the suites in libtest's format.
/// `up_arguments` gives the additional arguments of a suite's shared cluster.
/// `download` fetches what a suite needs, before the suite leaves the machine's network.
#[must_use]
pub fn run(suites: &[Suite], up_arguments: fn(&str) -> &'static [&'static str], download: fn(&str)) -> ExitCode {
    let names: Vec<&str> = suites.iter().map(|(name, _)| *name).collect();
    let inherited = std::env::var(variables::FILTER).unwrap_or_default();
    let selection = Selection::parse(std::env::args().skip(1), &inherited, &names);
    let Some(name) = &selection.suite else {
        let is_wanted = |(suite, claims): &&Suite| claims().iter().any(|claim| selection.wants(suite, claim.name));
        suites.iter().filter(is_wanted).for_each(|(name, _)| println!("{name}: test"));
        return ExitCode::SUCCESS;
    };
    let Some((_, claims)) = suites.iter().find(|(suite, _)| suite == name) else {
        eprintln!("there is no suite '{name}'; the suites are: {}", names.join(", "));
        return ExitCode::FAILURE;
    };
    let claims = claims();
    let wanted: Vec<Claim> = claims.iter().copied().filter(|claim| selection.wants(name, claim.name)).collect();
    if selection.list {
        wanted.iter().for_each(|claim| println!("{}: test", claim.name));
        return ExitCode::SUCCESS;
    }
    if wanted.iter().any(|claim| claim.lacks.is_none()) {
        download(name);
    }
    if let Err(error) = prepare() {
        eprintln!("{error:#}");
        return ExitCode::FAILURE;
    }
    let plain = std::env::var_os(variables::PLAIN_DIRECTORY).map(PathBuf::from);
    let root = crate::cluster::room_directory();
    let disk = loop_disk::chosen_type().map(|_| LoopDisk::new(FILE_SYSTEM_BYTES, &root));
    let mut room = Room { root: root.clone(), cluster: None, arguments: up_arguments(name), plain, claim: "" };
    let failed = run_all(&mut room, &wanted, claims.len() - wanted.len());
    room.drop_cluster();
    leave(&root, disk, room.plain.as_deref());
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::from(101) }
}

/// Before the first thread: a mount namespace of our own, and the promise to die with who started us.
fn prepare() -> anyhow::Result<()> {
    namespace::enter()?;
    nix::sys::prctl::set_pdeathsig(nix::sys::signal::Signal::SIGKILL)?;
    Ok(())
}

fn run_all(room: &mut Room, wanted: &[Claim], filtered_out: usize) -> usize {
    let started = Instant::now();
    let counts = Arc::new((AtomicUsize::new(0), AtomicUsize::new(0)));
    println!("\nrunning {} tests", wanted.len());
    for Claim { name, lacks, .. } in wanted {
        if let Some(what) = lacks {
            println!("test {name} ... skipped (needs {what})");
        }
    }
    let runnable: Vec<_> = wanted.iter().filter(|claim| claim.lacks.is_none()).collect();
    let skipped = wanted.len() - runnable.len();
    let (for_dog, total) = (Arc::clone(&counts), runnable.len());
    let dog = Watchdog::start(&room.root, move |name| {
        // What was not run has not passed.
        let passed = for_dog.0.load(Ordering::Relaxed);
        println!("test {name} ... FAILED (could not be ended)");
        print_result(passed, total - passed, skipped, filtered_out, started);
        std::process::exit(101);
    });
    for claim in runnable {
        let ok = run_one(room, claim, &dog);
        let count = if ok { &counts.0 } else { &counts.1 };
        count.fetch_add(1, Ordering::Relaxed);
    }
    // Removing the last cluster may hang too.
    dog.watch("the room's end", Duration::from_secs(60));
    room.drop_cluster();
    dog.release();
    let (passed, failed) = (counts.0.load(Ordering::Relaxed), counts.1.load(Ordering::Relaxed));
    print_result(passed, failed, skipped, filtered_out, started);
    failed
}

fn run_one(room: &mut Room, claim: &Claim, dog: &Watchdog) -> bool {
    let started = Instant::now();
    room.claim = claim.name;
    eprintln!("---- {}", claim.name);
    dog.watch(claim.name, claim.limit * LOAD_FACTOR);
    let held = catch_unwind(AssertUnwindSafe(|| (claim.body)(room))).is_ok();
    if !held {
        diagnose::print_logs(&room.root);
        // What the failure left behind must not fail the next claim.
        room.drop_cluster();
    }
    let helped = dog.release();
    if helped {
        room.drop_cluster();
    }
    let ok = held && !helped;
    let word = if ok { "ok" } else { "FAILED" };
    println!("test {} ... {word} ({:.1} s)", claim.name, started.elapsed().as_secs_f64());
    ok
}

fn print_result(passed: usize, failed: usize, skipped: usize, filtered_out: usize, started: Instant) {
    let word = if failed == 0 { "ok" } else { "FAILED" };
    println!(
        "\ntest result: {word}. {passed} passed; {failed} failed; {skipped} ignored; 0 measured; {filtered_out} filtered out; \
         finished in {:.2}s, using {}s of CPU\n",
        started.elapsed().as_secs_f64(),
        cpu_seconds()
    );
}

/// Of this process and the descendants that were waited for.
fn cpu_seconds() -> i64 {
    let usages = [UsageWho::RUSAGE_SELF, UsageWho::RUSAGE_CHILDREN].into_iter().flat_map(getrusage);
    usages.map(|it| (it.user_time() + it.system_time()).tv_sec()).sum()
}

/// The last guard: no process with our tag, no mount below our directory, and then no directory.
fn leave(root: &Path, disk: Option<LoopDisk>, plain: Option<&Path>) {
    let left = processes::tagged(&processes::room_tag());
    if !left.is_empty() {
        eprintln!("harness: killing what a claim left running: {left:?}");
        processes::kill_all(&left, Duration::from_secs(10));
    }
    namespace::abort_and_detach_below(root);
    drop(disk);
    crate::cluster::remove_directory(root);
    if let Some(plain) = plain {
        crate::cluster::remove_directory(&plain.join(format!("room-{}", std::process::id())));
    }
}
