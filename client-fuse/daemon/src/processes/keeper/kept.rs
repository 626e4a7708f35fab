//! A mount, as far as it outlives its workers.

use std::io;
use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use nix::sys::socket::UnixAddr;

use super::launcher::Launcher;
use super::process::Worker;
use crate::mounting::Descriptors;
use crate::processes::channel::Channel;
use crate::processes::control::Listener;
use crate::processes::deposit::{Deposit, Message};
use crate::processes::protocol::{Order, Report};
use crate::umount::{Lock, flush::is_trusted};
use holdfast_client_fuse::Watchdog;

/// The period at which a keeper without a holder looks for one.
const RECONNECT_PAUSE: Duration = Duration::from_millis(250);

pub(super) struct Kept {
    pub(super) mount: Deposit,
    pub(super) control: Listener,
    /// The connection on which the descriptors were deposited.
    pub(super) holder: Option<Channel>,
    watchdog: Option<Watchdog>,
    /// Dropped last, because `umount` returns then.
    pub(super) lock: Option<Lock>,
}

pub(super) fn connect_to_holder(socket: &Path) -> Option<Channel> {
    let holder = Channel::connect(UnixAddr::new(socket).ok()?).ok()?;
    is_trusted(holder.0.peer_cred().ok()?.uid()).then_some(holder)
}

impl Kept {
    pub(super) fn new(mut mount: Deposit, holder: Option<Channel>, launcher: &Launcher) -> Self {
        let device = mount.connection.device;
        let lock = mount.descriptors.take(Descriptors::LOCK).ok().map(|file| Lock::adopt(device, file));
        let mut kept = Self { mount, control: Listener::bind(device), holder: None, watchdog: None, lock };
        kept.holder = kept.send_descriptors(holder, launcher);
        kept.update_watchdog();
        kept
    }

    /// Gives the current descriptors to the holder, if one runs.
    pub(super) fn deposit(&mut self, launcher: &Launcher) {
        let (was_held, holder) = (self.holder.is_some(), self.holder.take());
        self.holder = self.send_descriptors(holder, launcher);
        if was_held != self.holder.is_some() {
            self.update_watchdog();
        }
    }

    fn send_descriptors(&self, holder: Option<Channel>, launcher: &Launcher) -> Option<Channel> {
        let holder = holder.or_else(|| connect_to_holder(launcher.holder.as_ref()?))?;
        let sent = launcher.inheritance().and_then(|mut all| {
            self.add_descriptors(&mut all)?;
            holder.send_with(Message::Deposit(self.mount.connection.clone()), &all)
        });
        if sent.is_err() {
            // A holder that still runs must not take the closed socket for this keeper's death.
            let _ = holder.send(Message::Release);
        }
        sent.ok().map(|()| holder)
    }

    /// Returns when it is time to [`Self::deposit`] again. May be cancelled.
    pub(super) async fn lacks_holder(&self) {
        match &self.holder {
            Some(holder) => while holder.receive::<bool>().await.is_ok() {},
            None => tokio::time::sleep(RECONNECT_PAUSE).await,
        }
    }

    /// A holder takes the watchdog's place: it decides whether the mount ends with this process.
    fn update_watchdog(&mut self) {
        let is_needed = self.holder.is_none() && self.mount.is_connected();
        self.watchdog = if is_needed { Watchdog::start(self.mount.connection.device) } else { None };
    }

    /// Makes the mount end with this process.
    pub(super) fn release(&mut self) {
        if let Some(holder) = self.holder.take() {
            // It may have exited.
            let _ = holder.send(Message::Release);
            self.update_watchdog();
        }
    }

    /// Fails all calls from now on. Returns the lock.
    pub(super) fn disconnect(mut self) -> Option<Lock> {
        self.mount.disconnect();
        self.release();
        self.lock
    }

    /// Leaves the mount, and the files of its lock, to the holder. The process must exit next.
    pub(super) fn leave(self) {
        std::mem::forget(self.lock);
    }

    fn add_descriptors(&self, all: &mut Descriptors) -> io::Result<()> {
        all.add_all(&self.mount.descriptors)?;
        all.add(Descriptors::LOCK, &self.lock)
    }

    /// Passes the descriptors to a prepared successor, with its predecessor's state if there is one.
    pub(super) async fn hand_to(&self, successor: &mut Worker, mut state: Descriptors) -> Result<()> {
        self.add_descriptors(&mut state)?;
        successor.order_with(Order::TakeOver, &state);
        successor.expect(|report, _| matches!(report, Report::Resumed).then_some(())).await
    }
}
