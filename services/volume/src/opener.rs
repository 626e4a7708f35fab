//! Opens and closes sessions.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_client::handover::Standby;
use holdfast_client::{
    Connections, DiskCache, Error, FileSystem, MountBuilder, MountConfig, RateLimits, StreamSettings,
};
use holdfast_common::VolumeId;
use holdfast_process::identity::MountIdentity;
use holdfast_proto::meta::{SessionKind, Tenure};

use crate::credentials;
use crate::unreachable::give_up;

/// Longest wait for a volume to answer.
const DEADLINE: Duration = Duration::from_secs(30);
const MEMORY_BYTES_DEFAULT: usize = 256 << 20;

/// The settings of a session.
#[derive(Clone, Debug)]
pub struct Opener {
    /// The kind of program that holds it.
    pub kind: SessionKind,
    /// `HOST[:PORT][,HOST...]`.
    pub volmgr: String,
    /// The volume's name.
    pub volume: String,
    /// Finds the volume even if it was renamed.
    pub volume_id: Option<VolumeId>,
    /// The credential.
    pub identity: MountIdentity,
    /// Shown by `holdfast client list`.
    pub description: String,
    /// Fences the session that has this key. The default is random.
    pub client_key: Option<Vec<u8>>,
    /// Excludes the sessions of other tenures.
    pub tenure: Option<Tenure>,
    /// Budget for caches and pending writes.
    pub memory_bytes: usize,
    /// Whether small synced writes go to the metanodes first. `None` follows `$HOLDFAST_INLINE`, or else the volume.
    pub inlines: Option<bool>,
    /// May be shared with other sessions.
    pub disk_cache: Option<DiskCache>,
    /// Shared with other sessions. By default it has its own.
    pub connections: Option<Arc<Connections>>,
    /// The zone that reads prefer.
    pub zone: Option<String>,
    /// The session's own limits.
    pub rate_limits: RateLimits,
    /// Bounds of readahead, flush jobs and connections.
    pub streams: StreamSettings,
    /// Whether all changes are refused after a lock was lost.
    pub has_strict_locks: bool,
    /// Longest wait of a call for the cluster, if not the default.
    pub timeout: Option<Duration>,
    /// `None` follows the volume's setting. Off by default, so that a change is durable when it returns.
    pub async_directories: Option<bool>,
}

/// Jobs copy in bulk, and gain nothing from inline writes and hedged reads.
fn needs_low_latency(kind: SessionKind) -> bool {
    !matches!(kind, SessionKind::Command | SessionKind::Csi)
}

fn inlines_by_default() -> Result<Option<bool>, Error> {
    match &*std::env::var_os("HOLDFAST_INLINE").unwrap_or_default().to_string_lossy() {
        "" => Ok(None),
        "yes" => Ok(Some(true)),
        "no" => Ok(Some(false)),
        other => Err(Error::Mount(format!("invalid HOLDFAST_INLINE '{other}': expected yes or no"))),
    }
}

impl Opener {
    /// The defaults for this kind of session.
    #[must_use]
    pub fn new(kind: SessionKind, volmgr: &str, volume: &str, identity: MountIdentity) -> Self {
        Self {
            kind,
            volmgr: volmgr.to_owned(),
            volume: volume.to_owned(),
            volume_id: None,
            identity,
            description: String::new(),
            client_key: None,
            tenure: None,
            memory_bytes: MEMORY_BYTES_DEFAULT,
            inlines: (!needs_low_latency(kind)).then_some(false),
            disk_cache: None,
            connections: None,
            zone: None,
            rate_limits: RateLimits::default(),
            streams: StreamSettings::default(),
            has_strict_locks: false,
            timeout: None,
            async_directories: Some(false),
        }
    }

    /// Opens the session. A failure names its likely cause, which may include addresses and the credential's path.
    pub fn open(&self) -> BoxFuture<'_, Result<FileSystem, Error>> {
        Box::pin(async move { self.explained(Box::pin(self.builder()?.mount())).await })
    }

    /// Prepares to take over the session of another process. Fails like [`Self::open`].
    pub fn standby(&self) -> BoxFuture<'_, Result<Standby, Error>> {
        Box::pin(async move { self.explained(Box::pin(self.builder()?.standby())).await })
    }

    fn builder(&self) -> Result<MountBuilder, Error> {
        let defaults = MountConfig::new(&self.volmgr, &self.volume)?;
        let config = MountConfig {
            client_key: self.client_key.clone().unwrap_or(defaults.client_key),
            description: self.description.clone(),
            memory_bytes: self.memory_bytes,
            ..defaults
        };
        let mut builder = FileSystem::builder(config).kind(self.kind).hedged_reads(needs_low_latency(self.kind));
        builder = builder.connections(self.connections.clone()).rate_limits(self.rate_limits).streams(self.streams);
        builder = builder.tenure(self.tenure).strict_locks(self.has_strict_locks);
        if let Some(timeout) = self.timeout {
            builder = builder.timeout(timeout);
        }
        if let Some(zone) = &self.zone {
            builder = builder.zone(zone);
        }
        if let Some(is_on) = if self.inlines.is_some() { self.inlines } else { inlines_by_default()? } {
            builder = builder.inline_writes(is_on);
        }
        if let Some(is_on) = self.async_directories {
            builder = builder.async_directories(is_on);
        }
        Ok(credentials::configure(&self.identity, builder)
            .volume_id(self.volume_id)
            .disk_cache(self.disk_cache.clone()))
    }

    async fn explained<T>(&self, opening: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        tokio::select! {
            opened = opening => opened.map_err(|error| credentials::explain(&self.identity, error)),
            error = Box::pin(give_up(&self.volmgr, &self.identity, &self.volume, DEADLINE)) => Err(error),
        }
    }
}

/// Ends a session without waiting for pending writes. An abandoned session would delay snapshots until it expires.
pub async fn close(fs: &FileSystem) {
    if let Err(error) = Box::pin(fs.shutdown_within(Duration::ZERO)).await {
        tracing::debug!(%error, "the session ended with an error");
    }
}
