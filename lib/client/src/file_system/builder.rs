//! Settings of a mount beyond [`MountConfig`], whose fields are fixed.

use super::FileSystem;
use super::handover::Standby;
use crate::credentials::Source;
use crate::mount::{Identification, Mounted, Options};
use crate::network::Network;
use crate::runtime::Runtime;
use crate::{Connections, DiskCache, Error, MountConfig, RateLimits, Sabotage, StreamSettings};
use holdfast_chunk::VolumeKey;
use holdfast_common::VolumeId;
use holdfast_proto::control::Volume;
use holdfast_proto::meta::{SessionKind, Tenure};
use holdfast_proto::storage::Secret;
use holdfast_transport::Identity;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// A mount that is being configured; see [`FileSystem::builder`].
#[derive(Clone, Debug)]
#[must_use]
pub struct MountBuilder {
    config: MountConfig,
    options: Options,
}

impl FileSystem {
    /// Starts to configure a mount. Settings that are not given are those of the volume.
    pub fn builder(config: MountConfig) -> MountBuilder {
        MountBuilder { config, options: Options::default() }
    }
}

impl MountBuilder {
    /// Whether changes of names and attributes may return before they are durable. [`FileSystem::fsync`],
    /// [`FileSystem::sync_directory`] and [`FileSystem::sync_all`] then make all earlier ones durable.
    pub fn async_directories(self, is_on: bool) -> Self {
        Self { options: Options { async_directories: Some(is_on), ..self.options }, ..self }
    }

    /// Whether small synced writes go to the metanodes first. By default they do, except on an encrypted volume, and except for a
    /// file's first sync on a volume with one metadata replica.
    pub fn inline_writes(self, is_on: bool) -> Self {
        Self { options: Options { inline_writes: Some(is_on), ..self.options }, ..self }
    }

    /// How long a call waits for a cluster that cannot be reached; 60 s by default. With [`Duration::MAX`], it waits until the cluster
    /// returns, as on a hard NFS mount.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { options: Options { timeout: Some(timeout), ..self.options }, ..self }
    }

    /// Whether every change fails with [`Error::ReadOnly`] once a lock was lost, so that its holder cannot go on writing other files. Off
    /// by default.
    pub fn strict_locks(self, is_on: bool) -> Self {
        Self { options: Options { has_strict_locks: is_on, ..self.options }, ..self }
    }

    /// Whether a slow read also fetches other shards, which trades traffic for latency. On by default.
    pub fn hedged_reads(self, is_on: bool) -> Self {
        Self { options: Options { never_hedges: !is_on, ..self.options }, ..self }
    }

    /// Limits this client's bandwidth and operations. `holdfast client set` overrides them, and the volume's limits apply too.
    pub fn rate_limits(self, rate_limits: RateLimits) -> Self {
        Self { options: Options { rate_limits, ..self.options }, ..self }
    }

    /// Bounds readahead, flush jobs and bulk connections. By default they follow the hardware and the measured delay.
    pub fn streams(self, streams: StreamSettings) -> Self {
        Self { options: Options { streams, ..self.options }, ..self }
    }

    /// Keeps the data that is read in a cache on a local disk. There is none by default.
    pub fn disk_cache(self, cache: impl Into<Option<DiskCache>>) -> Self {
        Self { options: Options { disk_cache: cache.into(), ..self.options }, ..self }
    }

    /// The availability zone that reads prefer, or `"none"`. The default is `$HOLDFAST_ZONE`, or else the zone of the nodes on this host.
    pub fn zone(self, zone: impl Into<String>) -> Self {
        Self { options: Options { zone: Some(zone.into()), ..self.options }, ..self }
    }

    /// The credential file, which a secure cluster requires. It is read again whenever it changes. Root and the owner of a cluster of
    /// `holdfast up` on this machine need not name one.
    pub fn credential(self, path: impl Into<PathBuf>) -> Self {
        let credential = Some(Source::File { path: path.into(), may_be_absent: false });
        Self { options: Options { credential, ..self.options }, ..self }
    }

    /// As [`MountBuilder::credential`], but plaintext is used until the file exists. Such a mount keeps running while its cluster is secured.
    pub fn credential_if_present(self, path: impl Into<PathBuf>) -> Self {
        let credential = Some(Source::File { path: path.into(), may_be_absent: true });
        Self { options: Options { credential, ..self.options }, ..self }
    }

    /// Uses plaintext, and looks for no credential. It is not part of the stable API.
    #[doc(hidden)]
    pub fn without_credential(self) -> Self {
        Self { options: Options { credential: Some(Source::Plaintext), ..self.options }, ..self }
    }

    /// Finds the volume by its id, whatever its name is now. It is not part of the stable API.
    #[doc(hidden)]
    pub fn volume_id(self, id: Option<VolumeId>) -> Self {
        Self { options: Options { volume_id: id, ..self.options }, ..self }
    }

    /// Shares connections with other mounts. It is not part of the stable API.
    #[doc(hidden)]
    pub fn connections(self, connections: Option<Arc<Connections>>) -> Self {
        Self { options: Options { connections, ..self.options }, ..self }
    }

    /// Marks the session as that of one of the project's own programs. It is not part of the stable API.
    #[doc(hidden)]
    pub fn kind(self, kind: SessionKind) -> Self {
        Self { options: Options { kind: Some(kind), ..self.options }, ..self }
    }

    /// Opens all sessions under a tenure. Once it has ended, operations fail with ESTALE. It is not part of the stable API.
    #[doc(hidden)]
    pub fn tenure(self, tenure: Option<Tenure>) -> Self {
        Self { options: Options { tenure, ..self.options }, ..self }
    }

    /// The key of an encrypted volume for [`Self::mount_in`]. Only for tests, because salts follow from the seed.
    #[doc(hidden)]
    pub fn volume_key(self, key: Secret) -> Self {
        Self { options: Options { volume_key: VolumeKey::new(key), ..self.options }, ..self }
    }

    /// See [`FileSystem::mount`].
    ///
    /// # Errors
    /// As that function.
    pub async fn mount(self) -> Result<FileSystem, Error> {
        let mounted = Box::pin(Mounted::new(self.config, &self.options)).await?;
        crate::zone::discover(&mounted.shell, self.options.zone);
        let mounting = FileSystem { mounted, uid: None, counts_uses: true }.with_disk_cache(self.options.disk_cache);
        let file_system = mounting.await;
        let Mounted { reader, cluster, keyring, .. } = &*file_system.mounted;
        Box::pin(reader.join_group(Identity { cluster: *cluster }, keyring.clone())).await;
        Ok(file_system)
    }

    /// Prepares to take over the mount of another process. It is not part of the stable API.
    #[doc(hidden)]
    pub async fn standby(mut self) -> Result<Standby, Error> {
        self.options.is_standby = true;
        self.mount().await.map(Standby::new)
    }

    /// The same for simulations.
    #[doc(hidden)]
    pub async fn standby_in(
        mut self,
        runtime: Arc<dyn Runtime>,
        volume: &Volume,
        network: Arc<dyn Network>,
        seed: u64,
    ) -> Result<Standby, Error> {
        self.options.is_standby = true;
        self.mount_in(runtime, volume, network, seed).await.map(Standby::new)
    }

    /// For [`Self::mount_in`]: flushes a file once it has this many dirty bytes, so that a simulation's small files behave like streams.
    #[doc(hidden)]
    pub fn flush_from_bytes(mut self, bytes: Option<usize>) -> Self {
        self.options.flush_from_bytes = bytes;
        self
    }

    /// Injects a bug. It has no effect outside the project's own simulation.
    #[doc(hidden)]
    pub fn sabotage(mut self, sabotage: Sabotage) -> Self {
        self.options.sabotage = sabotage;
        self
    }

    /// See [`FileSystem::mount_in`].
    ///
    /// # Errors
    /// As that function.
    pub async fn mount_in(
        self,
        runtime: Arc<dyn Runtime>,
        volume: &Volume,
        network: Arc<dyn Network>,
        seed: u64,
    ) -> Result<FileSystem, Error> {
        let identification = Identification::seeded(seed, self.options.volume_key.clone());
        let mounted = Mounted::over(self.config, &self.options, volume, network, runtime, identification).await?;
        if let Some(zone) = &self.options.zone {
            crate::zone::set(&mounted.shell, zone);
        }
        Ok(FileSystem { mounted, uid: None, counts_uses: true }.with_disk_cache(self.options.disk_cache).await)
    }
}
