//! The process that the user starts. It holds the mount's descriptors, and runs one worker after another to serve it (decision 25).
//!
//! It never talks to the cluster and never waits for the mount, so that neither can block it.

mod crashes;
mod hangs;
mod kept;
mod launcher;
mod process;
mod recovery;
mod succession;
mod upgrade;

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use holdfast_process::signals::Signals;

use self::crashes::Crashes;
use self::kept::Kept;
use self::launcher::Launcher;
pub(super) use self::launcher::{OWN_BINARY, open_binary};
use self::process::{Event, Worker};
use super::control::Listener;
use super::deposit::Deposit;
use super::protocol::{Order, Report, Task};
use crate::mounting::Descriptors;
use crate::processes::request::Invocation;

/// A worker that has not aborted this long after a second signal hangs, and is killed.
const ABORT_TIMEOUT: Duration = Duration::from_secs(15);

struct Keeper {
    launcher: Launcher,
    worker: Worker,
    crashes: Crashes,
    /// The worker was told to stop, or the file system is gone.
    is_ending: bool,
    /// The holder keeps the mount for another keeper.
    is_leaving: bool,
    signals_count: u32,
    /// `None` while nothing is mounted.
    kept: Option<Kept>,
}

/// Mounts, and returns when the mount has ended. Must be called on the main thread, whose death kills the workers.
pub fn run(args: &Invocation, on_ready: impl FnOnce()) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.context("cannot start the runtime")?.block_on(async {
        let (mut signals, mut launcher) = (Signals::listen()?, Launcher::new(args)?);
        let kept = succession::claim(&args.target, &mut launcher).await?;
        let worker =
            launcher.start(kept.as_ref().map_or(Task::Mount, |it| Task::Succeed(it.mount.connection.clone())))?;
        let crashes = Crashes::default();
        let mut keeper =
            Keeper { launcher, worker, crashes, is_ending: false, is_leaving: false, signals_count: 0, kept };
        let outcome = keeper.supervise(&mut signals, Some(on_ready)).await;
        keeper.finish().await;
        outcome
    })
}

impl Keeper {
    async fn supervise(&mut self, signals: &mut Signals, mut on_ready: Option<impl FnOnce()>) -> Result<()> {
        if let Some(inherited) = self.kept.as_ref().map(|kept| kept.mount.connection.clone()) {
            self.adopt_unless(&inherited, signals.next()).await?;
            self.announce(on_ready.take())?;
        }
        let nobody = Listener::default();
        while !self.is_leaving {
            let held = self.kept.as_ref().filter(|_| self.launcher.holder.is_some() && !self.is_ending);
            tokio::select! {
                biased;
                event = self.worker.next() => match event {
                    Event::Report(Report::Mounted(connection), descriptors) => {
                        self.kept = Some(Kept::new(Deposit { connection, descriptors }, None, &self.launcher));
                        self.announce(on_ready.take())?;
                    }
                    Event::Report(Report::Unmounted, _) => self.begin_ending(),
                    Event::Report(Report::Aborted, _) => self.stop(),
                    Event::Report(Report::Exited(outcome), _) => return outcome.map_err(|reason| anyhow!(reason)),
                    Event::Report(..) => {}
                    Event::Died => self.recover_unless(signals.next()).await?,
                },
                () = signals.next() => self.leave_or_stop(signals).await,
                Some(()) = async { held?.lacks_holder().await; Some(()) } => {
                    self.kept.iter_mut().for_each(|kept| kept.deposit(&self.launcher));
                }
                () = tokio::time::sleep(ABORT_TIMEOUT), if self.signals_count > 1 => self.worker.kill(),
                caller = self.kept.as_ref().map_or(&nobody, |kept| &kept.control).accept() => {
                    self.answer(&caller, signals).await;
                }
            }
        }
        Ok(())
    }

    fn announce(&mut self, on_ready: Option<impl FnOnce()>) -> Result<()> {
        on_ready.into_iter().for_each(|announce| announce());
        self.worker.order_with(Order::Log, &Descriptors::one(Descriptors::LOG, std::io::stderr())?);
        Ok(())
    }

    async fn finish(mut self) {
        if self.is_leaving {
            self.worker.kill();
            self.worker.reap().await;
            self.kept.into_iter().for_each(Kept::leave);
        } else {
            let _lock = self.kept.and_then(Kept::disconnect);
            self.worker.reap_disconnected().await;
        }
    }

    /// Answers a signal.
    async fn leave_or_stop(&mut self, signals: &mut Signals) {
        if self.may_leave() {
            tokio::select! {
                prepared = self.prepare_to_leave() => match prepared {
                    Ok(()) => self.is_leaving = true,
                    Err(error) => tracing::warn!("cannot pass the mount on: {error:#}"),
                },
                () = signals.next() => self.stop(),
            }
        }
        if !self.is_leaving {
            self.stop();
        }
    }

    fn stop(&mut self) {
        self.signals_count += 1;
        self.begin_ending();
        if self.signals_count > 2 {
            self.worker.kill();
        } else {
            self.worker.order(Order::Stop);
        }
    }

    /// The next mount may need the addresses while this one still flushes.
    fn begin_ending(&mut self) {
        self.is_ending = true;
        if let Some(kept) = &mut self.kept {
            kept.control = Listener::default();
            kept.mount.descriptors.take_all(Descriptors::METRICS);
            kept.release();
        }
    }
}
