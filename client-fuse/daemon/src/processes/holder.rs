//! Holds the descriptors of mounts in another container, and gives them to the next keeper if theirs exits (decision 33).
//!
//! Calls on an orphaned mount wait, so no orphan is held for long.

use std::collections::BTreeMap;
use std::io;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use nix::sys::socket::UnixAddr;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;

use super::channel::{self, Channel};
use super::deposit::{Deposit, Message};
use crate::mounting::Descriptors;
use crate::umount::flush::is_trusted;

/// Covers the kubelet's first four pauses between restarts of a container, the longest of which is 80 s.
const ORPHAN_TIMEOUT: Duration = Duration::from_secs(120);

/// The state of a held mount.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Custody {
    /// It has a keeper.
    Kept,
    /// Its keeper is about to exit.
    Leaving,
    /// Its keeper has flushed and exited.
    Suspended,
    /// Its keeper has exited without a flush.
    Crashed,
}

impl Custody {
    fn is_orphan(self) -> bool {
        matches!(self, Self::Suspended | Self::Crashed)
    }
}

#[derive(Default)]
struct Held {
    /// By the number of the keeper's connection. A detached mount may share its mount point with a later one.
    mounts: BTreeMap<u64, (Custody, Deposit)>,
    is_closed: bool,
}

impl Held {
    fn at(&self, point: &Path) -> Option<(u64, Custody)> {
        let mut all = self.mounts.iter().filter(|(_, (_, deposit))| deposit.connection.point() == point);
        let found = all.clone().rfind(|(_, (custody, _))| custody.is_orphan()).or_else(|| all.next_back());
        found.map(|(keeper, (custody, _))| (*keeper, *custody))
    }

    fn orphan_at(&self, point: &Path) -> Option<u64> {
        self.at(point).filter(|(_, custody)| custody.is_orphan()).map(|(keeper, _)| keeper)
    }

    fn answer(&mut self, keeper: u64, channel: &Channel, message: Message, descriptors: Descriptors) -> io::Result<()> {
        match message {
            Message::Claim(point) => {
                let orphan = self.orphan_at(&point).and_then(|former| self.mounts.remove(&former));
                let Some((_, deposit)) = orphan else { return channel.send(None::<()>) };
                let (_, deposit) = self.mounts.entry(keeper).or_insert((Custody::Kept, deposit));
                channel.send_with(&deposit.connection, &deposit.descriptors)?;
            }
            Message::Deposit(connection) => {
                let custody = self.mounts.get(&keeper).map_or(Custody::Kept, |(custody, _)| *custody);
                self.mounts.insert(keeper, (custody, Deposit { connection, descriptors }));
            }
            Message::Leave => {
                self.mounts.entry(keeper).and_modify(|(custody, _)| *custody = Custody::Leaving);
                channel.send(!self.is_closed && self.mounts.contains_key(&keeper))?;
            }
            Message::Release => drop(self.mounts.remove(&keeper)),
        }
        Ok(())
    }

    fn orphan(&mut self, keeper: u64) {
        let Some((custody, deposit)) = self.mounts.get_mut(&keeper) else { return };
        *custody = if deposit.is_suspended() { Custody::Suspended } else { Custody::Crashed };
        if !deposit.can_continue() {
            deposit.disconnect();
            // With these, a new mount reports the lost writes.
            let needed = [Descriptors::LEDGER, Descriptors::GENERATIONS, Descriptors::WORKERS];
            deposit.descriptors.0.retain(|(name, _)| needed.contains(&name.as_str()));
        }
    }

    fn abandon(&mut self, keeper: u64) {
        if let Some((_, deposit)) = self.mounts.remove(&keeper) {
            deposit.disconnect();
        }
    }
}

/// Serves mounts that have the option `holder=SOCKET`.
#[derive(Clone)]
pub struct Holder {
    listener: Arc<UnixListener>,
    held: watch::Sender<Held>,
}

impl Holder {
    /// Replaces the socket of an earlier holder. Needs a runtime.
    pub fn bind(socket: &Path) -> io::Result<Self> {
        // If it remains, the bind fails.
        let _ = std::fs::remove_file(socket);
        let listener = Arc::new(channel::listen(UnixAddr::new(socket)?)?);
        Ok(Self { listener, held: watch::Sender::new(Held::default()) })
    }

    /// Accepts keepers until the future is dropped.
    pub async fn serve(&self) {
        let mut keepers_count = 0;
        let take = |stream: UnixStream| {
            if stream.peer_cred().is_ok_and(|peer| is_trusted(peer.uid())) {
                keepers_count += 1;
                tokio::spawn(self.clone().attend(keepers_count, Channel(stream)));
            }
            ControlFlow::Continue(())
        };
        holdfast_serving::accept(std::slice::from_ref(&*self.listener), take).await
    }

    async fn attend(self, keeper: u64, channel: Channel) {
        let end = loop {
            match channel.receive().await {
                // A reply fails only if the keeper has gone.
                Ok((message, attached)) => {
                    self.held.send_modify(|it| _ = it.answer(keeper, &channel, message, attached))
                }
                Err(error) => break error,
            }
        };
        if end.kind() != io::ErrorKind::UnexpectedEof {
            // Its worker may still serve, so no other must get the mount.
            tracing::warn!(error = %end, "cannot receive the descriptors of a mount");
            return self.held.send_modify(|held| drop(held.mounts.remove(&keeper)));
        }
        self.held.send_modify(|held| held.orphan(keeper));
        let _ = tokio::time::timeout(ORPHAN_TIMEOUT, self.until(|held| !held.mounts.contains_key(&keeper))).await;
        self.held.send_modify(|held| held.abandon(keeper));
    }

    async fn until(&self, condition: impl Fn(&Held) -> bool) {
        // The sender is in `self`, so this cannot fail.
        let _ = self.held.subscribe().wait_for(condition).await;
    }

    /// `None` if nothing is held for this mount point.
    pub fn custody(&self, point: &str) -> Option<Custody> {
        self.held.borrow().at(point.as_ref()).map(|(_, custody)| custody)
    }

    /// Whether the mount at this point waits for a new keeper.
    pub fn is_orphan(&self, point: &str) -> bool {
        self.custody(point).is_some_and(Custody::is_orphan)
    }

    /// Waits until it does.
    pub async fn orphaned(&self, point: &str) {
        self.until(|held| held.orphan_at(point.as_ref()).is_some()).await;
    }

    /// Completes at the first change after this call.
    pub fn changed(&self) -> impl Future<Output = ()> + use<> {
        let mut changes = self.held.subscribe();
        async move { _ = changes.changed().await }
    }

    /// Makes all calls on an orphan fail. It stays mounted.
    pub fn abandon(&self, point: &str) {
        self.held.send_modify(|held| {
            while let Some(keeper) = held.orphan_at(point.as_ref()) {
                held.abandon(keeper);
            }
        });
    }

    /// Precedes the exit. Waits until no mount depends on this process, and abandons those that still do after `limit`.
    pub async fn close(&self, limit: Duration) {
        let is_idle = |held: &Held| held.mounts.values().all(|(custody, _)| *custody == Custody::Kept);
        // In one step, because a keeper may be stopping too.
        let close_if_idle = |held: &mut Held| {
            held.is_closed = is_idle(held);
            held.is_closed
        };
        let closing = async {
            while !self.held.send_if_modified(close_if_idle) {
                self.until(is_idle).await;
            }
        };
        let _ = tokio::time::timeout(limit, closing).await;
        self.held.send_modify(|held| {
            held.is_closed = true;
            held.mounts.values().filter(|(custody, _)| custody.is_orphan()).for_each(|(_, it)| it.disconnect());
        });
    }
}
