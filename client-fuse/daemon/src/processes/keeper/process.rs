//! A worker as its keeper sees it.
//!
//! A dead worker may not exit: a thread that sends a notification waits uninterruptibly until a successor answers the request that holds
//! the page or directory. Its descriptors stay open and no SIGCHLD comes, so the keeper also watches its main thread in `/proc`.

use std::fs::File;
use std::io::ErrorKind;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use holdfast_common::Backoff;
use procfs_core::FromRead as _;
use procfs_core::process::{Stat, StatFlags, Status};
use tokio::process::Child;
use tokio::time::{Interval, MissedTickBehavior, interval, sleep, timeout};

use super::hangs::{Activity, Alarm, Hangs, LOOK_INTERVAL};
use crate::mounting::{Descriptors, Unrecoverable};
use crate::processes::channel::Channel;
use crate::processes::heartbeat;
use crate::processes::protocol::{Build, Order, Report};

/// The unit of CPU times in `/proc`.
const CLOCK_TICK: Duration = Duration::from_millis(10);
/// Time for a dying worker to dump core. Its successor must attach within the session's lease of 10 s.
const DUMP_TIMEOUT: Duration = Duration::from_secs(3);
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) enum Event {
    Report(Report, Descriptors),
    /// It is reported again and again.
    Died,
}

#[derive(Debug, thiserror::Error)]
#[error("worker {pid} exited unexpectedly ({how})")]
pub(super) struct Death {
    pid: u32,
    how: String,
}

/// It is killed when this is dropped.
pub(super) struct Worker {
    child: Child,
    channel: Channel,
    looks: Interval,
    heartbeat: File,
    hangs: Hangs,
    unread: Option<Event>,
    /// The generation for which it is to suspend. Answers about others are from abandoned upgrades.
    successor: Option<u32>,
    serving_since: Option<Instant>,
    pub(super) pid: u32,
    pub(super) generation: u32,
}

impl Worker {
    pub(super) fn new(child: Child, channel: Channel, heartbeat: File, generation: u32) -> Self {
        let (pid, mut looks) = (child.id().unwrap_or(0), interval(LOOK_INTERVAL));
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            child,
            channel,
            looks,
            heartbeat,
            hangs: Hangs::default(),
            unread: None,
            successor: None,
            serving_since: None,
            pid,
            generation,
        }
    }

    pub(super) fn served(&self) -> Duration {
        self.serving_since.map(|since| since.elapsed()).unwrap_or_default()
    }

    pub(super) fn order(&mut self, order: Order) {
        self.order_with(order, &Descriptors::default());
    }

    /// A worker that cannot be reached is killed, which becomes its next event.
    pub(super) fn order_with(&mut self, order: Order, attached: &Descriptors) {
        self.successor = if let Order::Suspend(successor) = order { Some(successor) } else { None };
        if self.channel.send_with(order, attached).is_err() {
            self.kill();
        }
    }

    pub(super) fn kill(&mut self) {
        // It may have exited.
        let _ = self.child.start_kill();
    }

    /// Waits for an event, and leaves it unread. May be cancelled.
    pub(super) async fn peek(&mut self) -> &Event {
        let event = self.next().await;
        self.unread.insert(event)
    }

    /// May be cancelled.
    pub(super) async fn next(&mut self) -> Event {
        let mut is_dead = false;
        loop {
            if let Some(event) = self.unread.take() {
                return event;
            }
            tokio::select! {
                biased;
                received = self.channel.receive() => self.unread = self.interpret(received),
                // One look later, so that its last message is not missed.
                _ = self.looks.tick() => if std::mem::replace(&mut is_dead, self.is_main_thread_dead()) {
                    return Event::Died;
                } else {
                    self.kill_if_hung();
                },
            }
        }
    }

    fn kill_if_hung(&mut self) {
        let Some(count) = self.serving_since.and_then(|_| heartbeat::read(&self.heartbeat)) else { return };
        match self.hangs.look(count, || activity_of(self.pid)) {
            // If the worker only waits for a full log, this blocks as well, and saves it.
            Some(Alarm::Silent) => tracing::warn!("worker {} does not respond", self.pid),
            Some(Alarm::Hung) => {
                self.kill();
                tracing::error!("worker {} hangs, and was killed", self.pid);
            }
            None => {}
        }
    }

    fn interpret(&mut self, received: std::io::Result<(Report, Descriptors)>) -> Option<Event> {
        match received {
            Ok((Report::Suspended { successor, .. }, _)) if Some(successor) != self.successor => None,
            Ok((report, attached)) => {
                if matches!(report, Report::Mounted(_) | Report::Serving) {
                    self.serving_since = Some(Instant::now());
                }
                Some(Event::Report(report, attached))
            }
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => Some(Event::Died),
            Err(error) => {
                tracing::error!(pid = self.pid, %error, "invalid message from a worker; killing it");
                self.kill();
                Some(Event::Died)
            }
        }
    }

    /// Waits for a report that `accept` recognizes. Any other event is an error.
    pub(super) async fn expect<T>(&mut self, accept: impl FnOnce(Report, Descriptors) -> Option<T>) -> Result<T> {
        match self.next().await {
            Event::Report(Report::Exited(Err(reason)), _) => bail!(reason),
            Event::Report(Report::Unrecoverable(reason), _) => Err(Unrecoverable(reason).into()),
            Event::Report(report, attached) => accept(report, attached).context("unexpected message from the worker"),
            Event::Died => Err(self.reap().await.into()),
        }
    }

    /// Waits until a successor has reached the cluster. Returns its version.
    pub(super) async fn prepared(&mut self) -> Result<Build> {
        self.expect(|report, _| if let Report::Prepared(build) = report { Some(build) } else { None }).await
    }

    pub(super) async fn serve(&mut self) -> Result<()> {
        self.order(Order::Serve);
        self.expect(|report, _| matches!(report, Report::Serving).then_some(())).await
    }

    /// Waits until a dying worker can neither read a request nor write to the ledger. The kernel does not resend a request that is
    /// being read at that moment.
    pub(super) async fn reap(&mut self) -> Death {
        for limit in [DUMP_TIMEOUT, KILL_TIMEOUT] {
            let _ = timeout(limit, self.stopped()).await;
            self.kill();
        }
        let status = self.child.try_wait().ok().flatten();
        Death {
            pid: self.pid,
            how: status.map_or("a thread still waits in the kernel".to_owned(), |it| it.to_string()),
        }
    }

    /// Like [`Self::reap`], but also waits for notifying threads, which a disconnected mount no longer blocks. A worker that outlives
    /// its keeper stays a zombie in a container without an init process.
    pub(super) async fn reap_disconnected(&mut self) {
        self.reap().await;
        let _ = timeout(KILL_TIMEOUT, self.child.wait()).await;
    }

    async fn stopped(&mut self) {
        let mut pauses = Backoff::LOCAL;
        while matches!(self.child.try_wait(), Ok(None)) && !self.has_only_blocked_threads() {
            sleep(pauses.next_pause()).await;
        }
    }

    fn status(&self) -> Option<Status> {
        Status::from_file(format!("/proc/{}/status", self.pid)).ok()
    }

    fn is_main_thread_dead(&self) -> bool {
        // The parent differs if `/proc` is that of another PID namespace.
        let ours = self.status().filter(|it| it.ppid.cast_unsigned() == std::process::id());
        ours.is_some_and(|it| it.state.starts_with('Z') || it.core_dumping == Some(true))
    }

    fn has_only_blocked_threads(&self) -> bool {
        let blocked_count = threads_of(self.pid).filter(is_blocked_notifying).count() as u64;
        // A listing can skip threads while others exit, so it is compared with their number.
        blocked_count > 0
            && self.status().is_some_and(|it| it.threads == blocked_count + 1)
            && self.is_main_thread_dead()
    }
}

fn threads_of(pid: u32) -> impl Iterator<Item = Stat> {
    let tasks = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    tasks.flat_map(|task| Stat::from_file(task.path().join("stat")))
}

/// An exiting thread does not count: the last one closes the files of its process, which can also sleep uninterruptibly.
fn is_blocked_notifying(thread: &Stat) -> bool {
    thread.comm == "fuse-notify" && thread.state == 'D' && thread.flags & StatFlags::PF_EXITING.bits() == 0
}

fn activity_of(pid: u32) -> Activity {
    let mut activity = Activity::default();
    // A notifying thread waits for the worker itself.
    for thread in threads_of(pid).filter(|thread| !is_blocked_notifying(thread)) {
        activity.is_busy |= matches!(thread.state, 'R' | 'D');
        activity.user_time += CLOCK_TICK * u32::try_from(thread.utime).unwrap_or(0);
    }
    activity
}

#[cfg(test)]
mod tests {
    use std::process::Stdio;

    use tokio::io::AsyncReadExt as _;

    use super::*;

    /// A process whose last thread is `fuse-notify`. Closing an inotify descriptor with a watch sleeps uninterruptibly.
    const SLOW_TO_EXIT: &str = "
import ctypes, threading, time
libc = ctypes.CDLL(None)
def notify():
    with open('/proc/thread-self/comm', 'w') as name:
        name.write('fuse-notify')
    for _ in range(8):
        assert libc.inotify_add_watch(libc.inotify_init(), b'/', 0x400) > 0
    while 'zombie' not in open('/proc/self/status').read():
        time.sleep(0.01)
    print(flush=True)
    time.sleep(60)
threading.Thread(target=notify).start()
libc.pthread_exit(None)
";

    #[test]
    fn only_a_notifying_thread_that_is_not_exiting_counts_as_blocked() {
        let is_blocked = |start: &str| {
            is_blocked_notifying(&Stat::from_read(format!("{start}{}", " 0".repeat(41)).as_bytes()).unwrap())
        };
        assert!(is_blocked("12 (fuse-notify) D 7 7 7 0 -1 4194368 4 0"));
        assert!(!is_blocked("12 (fuse-notify) D 7 7 7 0 -1 4195404 0 0"));
        assert!(!is_blocked("12 (fuse-notify) S 7 7 7 0 -1 4194368 0 0"));
        assert!(!is_blocked("12 (fuse-0) D 7 7 7 0 -1 4194368 0 0"));
    }

    #[tokio::test]
    async fn a_worker_that_closes_its_files_slowly_is_reaped() {
        let mut python = tokio::process::Command::new("python3");
        let mut child = python.args(["-c", SLOW_TO_EXIT]).stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
        child.stdout.as_mut().unwrap().read_u8().await.unwrap();
        let mut worker = Worker::new(child, Channel::pair().unwrap().0, tempfile::tempfile().unwrap(), 0);
        worker.kill();
        assert_eq!(worker.reap().await.how, "signal: 9 (SIGKILL)");
    }
}
