//! Both sides of the socket on which a keeper accepts upgrades. Each side checks the other's user.
//!
//! The socket has two addresses. The path is reachable from other containers that share the directory. The abstract name serves users
//! without a runtime directory.

use std::fs::File;
use std::ops::ControlFlow;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use nix::sys::socket::UnixAddr;
use nix::unistd::{Uid, geteuid};
use serde::{Deserialize, Serialize};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::timeout;

use super::channel::{self, Channel};
use crate::mounting::Descriptors;
use crate::umount::{flush::is_trusted, keeper_socket};
use holdfast_client_fuse::{Device, MountEntry};

/// Time beyond a request's own limit, for the last steps of the upgrade.
const REPLY_MARGIN: Duration = Duration::from_secs(30);
const DENIED: &str = "permission denied: only root and the user who mounted it can upgrade a mount";

/// Carries the binary.
#[derive(Deserialize, Serialize)]
pub struct Upgrade {
    /// Time for the new binary to start, and for the old one to flush.
    pub timeout: Duration,
    /// Do nothing if the mount already runs that file.
    pub if_changed: bool,
}

/// Also the JSON of `upgrade-mount`.
#[derive(Deserialize, Serialize)]
pub struct Upgraded {
    /// False if the mount already ran that file.
    pub upgraded: bool,
    pub(super) keeper_pid: u32,
    pub(super) previous_pid: u32,
    /// The worker's process id.
    pub pid: u32,
    /// The former worker's version.
    pub previous_version: String,
    /// The worker's version.
    pub version: String,
    /// Keepers and workers of version 0.1.0 report no commit.
    pub previous_commit: Option<String>,
    /// The worker's commit.
    pub commit: Option<String>,
    /// Time for which calls waited.
    pub pause_ms: u64,
}

pub(super) type Reply = Result<Upgraded, String>;

fn addresses(owner: Uid, device: Device) -> impl Iterator<Item = UnixAddr> {
    let name = format!("holdfast-keeper-{device}");
    [UnixAddr::new(&keeper_socket(owner, device)), UnixAddr::new_abstract(name.as_bytes())].into_iter().flatten()
}

/// The default accepts nobody.
#[derive(Default)]
pub(super) struct Listener(Vec<UnixListener>);

impl Listener {
    pub(super) fn bind(device: Device) -> Self {
        let bound = Vec::from_iter(addresses(geteuid(), device).flat_map(channel::listen));
        if bound.is_empty() {
            tracing::warn!("cannot create the control socket; 'holdfast upgrade-mount' will not work on this mount");
        }
        Self(bound)
    }

    /// Waits for an authorized caller. May be cancelled.
    pub(super) async fn accept(&self) -> Channel {
        let take = |stream: UnixStream| {
            if stream.peer_cred().is_ok_and(|peer| is_trusted(peer.uid())) {
                return ControlFlow::Break(Channel(stream));
            }
            let _ = Channel(stream).send(Reply::Err(DENIED.to_owned()));
            ControlFlow::Continue(())
        };
        holdfast_serving::accept(self.0.as_slice(), take).await
    }
}

/// Asks the keeper of a mount to upgrade it.
pub(super) async fn request(mount: &MountEntry, upgrade: &Upgrade, binary: &File) -> Result<Upgraded> {
    let keeper = addresses(mount.owner.into(), mount.device).flat_map(Channel::connect).next().context(
        "cannot reach its keeper. Mounts of 'holdfast up' and of earlier releases have none; unmount and mount those again",
    )?;
    let user = keeper.0.peer_cred()?.uid();
    ensure!(user == mount.owner, "its control socket belongs to user {user}, but the mount to user {}", mount.owner);
    // A keeper that refuses the caller replies without reading.
    let _ = keeper.send_with(upgrade, &Descriptors::one(Descriptors::BINARY, binary)?);
    let reply = timeout(upgrade.timeout.saturating_add(REPLY_MARGIN), keeper.receive::<Reply>()).await;
    let (reply, _) = reply.ok().context("its keeper does not respond")?.context("its keeper did not reply")?;
    reply.map_err(|reason| anyhow!(reason))
}
