//! A mount outlives its worker: upgrades, failed upgrades and crashes.

mod crashes;
mod incidents;
mod limits;
mod load;
mod upgrades;

use crate::site::{Process, Site};
use holdfast_tests::processes::{self, ProcessId};
use holdfast_tests::wait::{for_state, seconds};
use holdfast_tests::{Claim, Cluster, Room, Run, namespace};
use nix::sys::signal::Signal;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

const PATIENCE: Duration = seconds(60);

pub(crate) fn claims() -> Vec<Claim> {
    [upgrades::claims(), crashes::claims(), load::claims(), incidents::claims(), limits::claims()].concat()
}

/// The test's directory, mounted at `m` in a site.
struct Kept {
    keeper: Process,
    site: Site,
    point: PathBuf,
    /// The same directory on the cluster's own mount.
    other: PathBuf,
}

impl Kept {
    fn new(room: &mut Room, options: &str) -> Self {
        Self::by(room, "", options)
    }

    /// `wrapper` precedes the command.
    fn by(room: &mut Room, wrapper: &str, options: &str) -> Self {
        let (other, site) = (room.directory(), Site::of(room.cluster()));
        let source = format!("demo/{}", other.strip_prefix(room.cluster().mount()).unwrap().display());
        Self::of(site, &source, other, wrapper, options)
    }

    fn of(site: Site, source: &str, other: PathBuf, wrapper: &str, options: &str) -> Self {
        let point = site.path().join("m");
        site.ok("chmod 755 .; mkdir m; chown nobody m");
        let keeper =
            site.spawn(&format!("{wrapper} holdfast mount $HOLDFAST_VOLMGR/{source} m --foreground -v -o {options}"));
        keeper.wait_for_line("is mounted");
        Self { keeper, site, point, other }
    }

    fn worker(&self) -> ProcessId {
        processes::worker_of(self.keeper.pid()).expect("a worker runs")
    }

    /// Returns the pause.
    #[track_caller]
    fn upgrade(&self) -> Duration {
        let before = self.worker();
        let output = Run::holdfast().args(["upgrade-mount", "--json"]).arg(&self.point).ok();
        let done: serde_json::Value = serde_json::from_str(&output).unwrap();
        for_state("the old worker has ended", PATIENCE, || processes::has_ended(before));
        assert!(
            done["previous_pid"] == before && done["pid"] == self.worker() && done["keeper_pid"] == self.keeper.pid(),
            "{done}"
        );
        Duration::from_millis(done["pause_ms"].as_u64().unwrap())
    }

    /// Kills the worker, and waits until the next one serves.
    fn crash(&self) {
        let killed = self.worker();
        assert!(processes::signal(killed, Signal::SIGKILL));
        let has_reported = |pid| pid != killed && self.keeper.output().contains(&format!("worker {pid} has"));
        for_state("another worker serves", PATIENCE, || {
            processes::worker_of(self.keeper.pid()).is_some_and(has_reported)
        });
    }

    fn wait_for_request(&self, operation: &str) {
        self.site.wait_for("debug requests m", &format!(r#"any(.operation == "{operation}")"#));
    }

    fn unmount(&mut self) {
        self.site.ok("holdfast umount m");
        assert_eq!(self.keeper.exit_code(), Some(0));
    }
}

impl Drop for Kept {
    fn drop(&mut self) {
        namespace::abort_and_detach_below(self.site.path());
    }
}

fn open(path: &Path) -> File {
    File::options().read(true).write(true).create(true).truncate(false).open(path).unwrap()
}

fn locked(path: &Path) -> File {
    let file = open(path);
    file.lock().unwrap();
    file
}

fn text(path: &Path) -> String {
    fs::read_to_string(path).unwrap()
}

/// Freezes all datanodes meanwhile, so that nothing can be flushed or fetched.
fn without_datanodes<T>(cluster: &Cluster, work: impl FnOnce() -> T) -> T {
    let pids = Vec::from_iter((0..6).map(|index| cluster.pid("datanode", index).unwrap()));
    assert!(pids.iter().all(|pid| processes::signal(*pid, Signal::SIGSTOP)));
    for_state("they are frozen", PATIENCE, || pids.iter().all(|pid| processes::state(*pid) == Some('T')));
    let result = work();
    assert!(pids.iter().all(|pid| processes::signal(*pid, Signal::SIGCONT)));
    result
}
