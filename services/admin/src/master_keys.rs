//! The master keys of encrypted volumes. Only their ids pass through here.

use std::time::{Duration, Instant};

use holdfast_common::Backoff;
use holdfast_control::poll_until;
use holdfast_proto::security::{Encryption, KeyHolder, Overview, ReloadMasterKeysRequest, RewrapRequest};

use crate::client::Admin;
use crate::error::{Error, Result};

/// A key command may take 10 s, and one may be running already.
const RELOAD_WAIT: Duration = Duration::from_secs(25);
/// A new leader has heard the others within a few heartbeats.
const OFFLINE_WAIT: Duration = Duration::from_secs(3);

/// A finished rotation.
#[derive(Clone, Debug)]
pub struct Rotation {
    /// The id of the master key that now wraps all volume keys.
    pub master: u64,
    /// The number of volumes that had another one.
    pub rewrapped_count: u64,
    /// The same for stores.
    pub resealed_count: u64,
    /// The state afterwards.
    pub encryption: Encryption,
}

fn encryption_of(overview: Overview) -> Result<Encryption> {
    overview.encryption.ok_or(Error::BadResponse("state of encryption"))
}

impl Admin {
    /// The master keys that volumes use, and that each volume manager has.
    pub async fn encryption(&self) -> Result<Encryption> {
        encryption_of(self.security().await?)
    }

    /// Makes the volume managers read their master keys again, and waits for those that are online.
    pub async fn reload_master_keys(&self) -> Result<Encryption> {
        self.security.clone().reload_master_keys(ReloadMasterKeysRequest {}).await?;
        let started = Instant::now();
        let is_awaited = |holder: &KeyHolder| {
            !holder.is_current && started.elapsed() < holder.report.as_ref().map_or(OFFLINE_WAIT, |_| RELOAD_WAIT)
        };
        poll_until(Backoff::PROMPT, || self.encryption(), |it| !it.volmgrs.iter().any(is_awaited)).await
    }

    /// Wraps all volume keys with the last key of the volume managers' sources. It may be repeated after any failure.
    pub async fn rotate_master_key(&self) -> Result<Rotation> {
        let before = self.reload_master_keys().await?;
        // If only some have a new key, it is chosen, and the refusal names a volume manager without it.
        let newest = before.volmgrs.iter().filter_map(|holder| holder.report.as_ref()?.provided.last().copied());
        let master = newest.min_by_key(|id| before.used.iter().any(|used| used.master == *id)).unwrap_or(0);
        let outdated = || before.used.iter().filter(|it| it.master != master);
        let rewrapped_count = outdated().map(|it| it.volumes_count).sum();
        let resealed_count = outdated().map(|it| it.stores_count).sum();
        loop {
            let encryption = encryption_of(self.security.clone().rewrap(RewrapRequest { master }).await?.into_inner())?;
            if encryption.used.iter().all(|used| used.master == master) {
                return Ok(Rotation { master, rewrapped_count, resealed_count, encryption });
            }
        }
    }
}
