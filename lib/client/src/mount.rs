//! Mounting: finds the volume, opens a session, starts the background work.

use crate::block_cache::BlockCache;
use crate::chunk_reader::{ChunkReader, Outage};
use crate::connections::{Connections, Lanes};
use crate::core::budget::Budget;
use crate::core::cluster::depth::DepthSettings;
use crate::core::cluster::members::Members;
use crate::core::effects::Call;
use crate::core::sabotage::Sabotage;
use crate::core::writing::admission::throttle;
use crate::core::{Core, Settings};
use crate::credentials::{Credentials, Source, grant_of};
use crate::network::{Network, RealNetwork};
use crate::packing::Encryption;
use crate::runtime::{Runtime, TokioRuntime};
use crate::shell::Shell;
use crate::{DiskCache, Error, ledger};
use futures::future::BoxFuture;
use holdfast_chunk::VolumeKey;
use holdfast_common::limits::{INLINE_BYTES_MAX, REQUEST_DEADLINE_MS};
use holdfast_common::proof::NonceKey;
use holdfast_common::{ClusterId, Incarnation, NodeId, Random, VolumeId, random_bytes};
use holdfast_control::{BadAddress, Volmgrs};
use holdfast_erasure::CodeMode;
use holdfast_metrics::serial::Mutex;
use holdfast_proto::control::{ShowVolumeRequest, Volume, VolumeState};
use holdfast_proto::meta::{Reason, SessionKind};
use holdfast_proto::security::ClientGrant;
use holdfast_security::{Action, Keyring, Peer, authorize};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::task::JoinSet;

/// Volume to mount, and how.
#[derive(Clone, Debug)]
pub struct MountConfig {
    /// Volume managers, `HOST[:PORT][,HOST...]`: any of them; others are learnt.
    pub volmgr: String,
    /// Name that the volume was created under.
    pub volume: String,
    /// Names this client on this host: a later mount with the same key fences this one.
    pub client_key: Vec<u8>,
    /// Shown to people in lists of sessions.
    pub description: String,
    /// Every change is refused with [`Error::ReadOnly`].
    pub read_only: bool,
    /// Budget of dirty data, readahead and caches together (D12).
    pub memory_bytes: usize,
    /// Most data of a sync that goes to the metanodes with its commit, and to the datanodes later; 0: none. Up to [`INLINE_BYTES_MAX`].
    pub inline_bytes_max: usize,
}

/// The builder's settings.
#[derive(Clone, Debug, Default)]
pub(crate) struct Options {
    pub(crate) async_directories: Option<bool>,
    pub(crate) inline_writes: Option<bool>,
    pub(crate) kind: Option<SessionKind>,
    pub(crate) tenure: Option<holdfast_proto::meta::Tenure>,
    pub(crate) timeout: Option<Duration>,
    pub(crate) has_strict_locks: bool,
    pub(crate) is_standby: bool,
    pub(crate) volume_id: Option<VolumeId>,
    pub(crate) credential: Option<Source>,
    pub(crate) connections: Option<Arc<Connections>>,
    pub(crate) never_hedges: bool,
    pub(crate) rate_limits: crate::RateLimits,
    pub(crate) streams: crate::StreamSettings,
    pub(crate) flush_from_bytes: Option<usize>,
    pub(crate) zone: Option<String>,
    pub(crate) disk_cache: Option<DiskCache>,
    pub(crate) volume_key: Option<VolumeKey>,
    pub(crate) sabotage: Sabotage,
}

/// The inputs of a mount that come from its credential, its host and the random source.
pub(crate) struct Identification {
    keyring: Keyring,
    cores_count: usize,
    seed: u64,
    nonce_key: NonceKey,
    encryption: Option<Encryption>,
    following: JoinSet<()>,
}

impl Identification {
    /// For tests and simulations: unrestricted, and repeatable.
    pub(crate) fn seeded(seed: u64, volume_key: Option<VolumeKey>) -> Self {
        Self {
            keyring: Keyring::default(),
            cores_count: 0,
            seed,
            nonce_key: NonceKey::derive(&seed.to_le_bytes()),
            encryption: volume_key.map(|key| Encryption { key, seeded: Some(Mutex::new(Random::new(!seed))) }),
            following: JoinSet::new(),
        }
    }
}

pub(crate) struct Mounted {
    pub(crate) grant: ClientGrant,
    pub(crate) keyring: Keyring,
    _following: JoinSet<()>,
    pub(crate) read_only: bool,
    pub(crate) async_directories: bool,
    pub(crate) volume: VolumeId,
    pub(crate) cluster: ClusterId,
    incarnation: Incarnation,
    pub(crate) shell: Arc<Shell>,
    pub(crate) reader: Arc<ChunkReader>,
    /// Total length of all reads and writes.
    pub(crate) transferred_bytes: AtomicU64,
}

/// The code that the volume was created with.
fn code_of(volume: &Volume) -> Result<CodeMode, Error> {
    let first = volume.storage.as_ref().and_then(|storage| storage.layout(0));
    let (k, m) = first.map_or((volume.data_shards, volume.parity_shards), |it| (it.data_shards, it.parity_shards));
    CodeMode::new(k, m).map_err(|e| Error::Mount(format!("volume {}: {e}", volume.name)))
}

async fn find_volume(
    config: &MountConfig,
    options: &Options,
    volmgrs: &Volmgrs,
) -> Result<(Volume, JoinSet<()>), Error> {
    let (source, id) = (options.credential.as_ref(), options.volume_id);
    let found = Box::pin(Credentials::load(source, volmgrs.clone())?.start(&config.volume, id)).await;
    let (volume, following) = found.map_err(|status| match status.code() {
        tonic::Code::NotFound if id.is_some() => Error::Mount(status.message().to_owned()),
        tonic::Code::NotFound => {
            Error::Mount(Reason::NoVolume.labeled(&format!("{} at {}", config.volume, config.volmgr)))
        }
        tonic::Code::Unauthenticated => Error::Mount(Reason::Denied.labeled(status.message())),
        tonic::Code::Unavailable | tonic::Code::Unimplemented => Error::Mount(status.message().to_owned()),
        _ => Error::Mount(format!("the volume manager at {} refused the request: {}", config.volmgr, status.message())),
    })?;
    volmgrs.learn(&volume.volmgrs);
    may_mount(&volume)?;
    Ok((volume, following))
}

fn may_mount(volume: &Volume) -> Result<(), Error> {
    let why = match VolumeState::try_from(volume.state) {
        Ok(VolumeState::Active) => return Ok(()),
        Ok(VolumeState::Creating) => "is still being created",
        Ok(VolumeState::Deleting) => "is being deleted",
        Err(_) => "is in a state that this client does not support; upgrade the client",
    };
    Err(Error::Mount(format!("volume {} {why}", volume.name)))
}

/// A standby is not refused: its programs need the mount more than the group.
fn may_join_group(options: &Options, keyring: &Keyring, volume: &Volume) -> Result<(), Error> {
    let joins = !options.is_standby && options.disk_cache.as_ref().is_some_and(|it| it.sharing.is_some());
    let Some(claims) = keyring.claims().filter(|_| joins) else { return Ok(()) };
    authorize(&Peer::Holder(claims), Action::Cache(volume.volume))
        .map_err(|denied| Error::Mount(format!("{denied}; see 'holdfast credential create --cache-groups'")))
}

/// Makes writes and closes wait for their data while the credential is about to expire. Ends after the mount.
async fn watch_expiry(keyring: Keyring, shell: Weak<Shell>) {
    const MARGIN_S: i64 = 4;
    loop {
        let left_s = keyring.claims().map_or(i64::MAX, |it| it.expires_s - holdfast_security::now_s() - MARGIN_S);
        let Some(()) = shell.upgrade().map(|it| it.with(|core, _| core.rules.is_expiring = left_s <= 0)) else {
            return;
        };
        tokio::time::sleep(std::time::Duration::from_secs(left_s.clamp(1, 10).unsigned_abs())).await;
    }
}

impl Mounted {
    pub(crate) async fn new(config: MountConfig, options: &Options) -> Result<Arc<Self>, Error> {
        let volmgrs: Volmgrs = config.volmgr.parse().map_err(|error: BadAddress| Error::Mount(error.to_string()))?;
        let (volume, following) = find_volume(&config, options, &volmgrs).await?;
        let cluster: ClusterId = volume.cluster.parse().map_err(|_| {
            Error::Mount(format!("the volume manager at {} returned an invalid cluster id", config.volmgr))
        })?;
        let volume_key = Box::pin(crate::volume_key::fetch(&volmgrs, &volume)).await?;
        let keyring = volmgrs.keyring().clone();
        may_join_group(options, &keyring, &volume)?;
        let shared = options.connections.clone();
        let network = RealNetwork {
            own: if shared.is_some() {
                Lanes::single(cluster, &keyring)
            } else {
                Lanes::separate(cluster, &keyring, options.streams.connections)
            },
            shared,
            volmgrs,
            cluster,
            // Without the name, which another volume may take.
            volume: ShowVolumeRequest { name: String::new(), volume: volume.volume },
        };
        let no_random = |error| Error::Mount(format!("cannot get random numbers: {error}"));
        let (seed, key) =
            (u64::from_le_bytes(random_bytes().map_err(no_random)?), random_bytes::<32>().map_err(no_random)?);
        let encryption = volume_key.map(|key| Encryption { key, seeded: None });
        let identification = Identification {
            keyring: keyring.clone(),
            cores_count: holdfast_common::cores_count(),
            seed,
            nonce_key: NonceKey::derive(&key),
            encryption,
            following,
        };
        let runtime = Arc::new(TokioRuntime::on_boot_clock());
        let mounted = Self::over(config, options, &volume, Arc::new(network), runtime, identification).await?;
        tokio::spawn(watch_expiry(keyring, Arc::downgrade(&mounted.shell)));
        Ok(mounted)
    }

    /// Mounts a volume that is known over a network that stands.
    pub(crate) fn over<'a>(
        config: MountConfig,
        options: &'a Options,
        volume: &'a Volume,
        network: Arc<dyn Network>,
        runtime: Arc<dyn Runtime>,
        Identification { keyring, cores_count, seed, nonce_key, encryption, following }: Identification,
    ) -> BoxFuture<'a, Result<Arc<Self>, Error>> {
        Box::pin(async move {
            if encryption.is_none() && volume.storage.as_ref().is_some_and(|storage| storage.is_encrypted) {
                return Err(Error::Mount(format!("volume {} is encrypted, and its key is not available", volume.name)));
            }
            let grant = grant_of(&keyring);
            let (id, incarnation) = (VolumeId(volume.volume), Incarnation(volume.incarnation));
            let async_directories = !grant.read_only && options.async_directories.unwrap_or(volume.async_dirs);
            let Budget { dirty_bytes, map_bytes, cache_bytes, readahead_bytes } = Budget::of(config.memory_bytes);
            let timeout = options.timeout.unwrap_or(Duration::from_millis(REQUEST_DEADLINE_MS.into()));
            let settings = Settings {
                volume: id,
                incarnation,
                replicas: volume.metanodes.iter().map(|e| NodeId(e.node)).collect(),
                code: code_of(volume)?,
                encrypts: encryption.is_some(),
                squashes_root: grant.limits.unwrap_or_default().root_squash,
                limited: volume.quota_bytes > 0,
                client_key: config.client_key,
                description: config.description,
                kind: options.kind.unwrap_or(SessionKind::Library),
                tenure: options.tenure,
                timeout,
                has_strict_locks: options.has_strict_locks,
                dirty_bytes,
                dirty_first_bytes: throttle::FIRST_BYTES,
                readahead_bytes,
                depth: DepthSettings {
                    streams: options.streams,
                    cores_count,
                    flush_from_bytes: options.flush_from_bytes,
                },
                map_bytes,
                lease_bytes: map_bytes,
                inline_bytes_max: if options.inline_writes == Some(false) {
                    0
                } else {
                    config.inline_bytes_max.min(INLINE_BYTES_MAX)
                },
                wants_inline: options.inline_writes == Some(true),
                async_directories,
                is_standby: options.is_standby,
                seed,
                nonce_key,
                sabotage: options.sabotage,
            };
            let mut members = Members::default();
            members.learn_endpoints(&volume.metanodes);
            let shell = Shell::start(|now| Core::new(settings, members, now), (network, runtime), id, encryption);
            shell.set_own_limits(options.rate_limits.each());
            shell.run(Call::Start).await?;
            let reader = Arc::new(ChunkReader {
                shell: Arc::clone(&shell),
                volume: id,
                cache: BlockCache::new(cache_bytes),
                disk: std::sync::OnceLock::new(),
                group: std::sync::OnceLock::new(),
                hedging: Mutex::default(),
                allowance: Mutex::default(),
                store_queues: Mutex::default(),
                outage: Mutex::new(Outage::new(timeout)),
            });
            reader.hedging.lock().is_enabled = !options.never_hedges;
            Ok(Arc::new(Self {
                read_only: config.read_only || grant.read_only,
                grant,
                keyring,
                _following: following,
                async_directories,
                cluster: volume.cluster.parse().unwrap_or(ClusterId([0; 16])),
                volume: id,
                incarnation,
                shell,
                reader,
                transferred_bytes: AtomicU64::new(0),
            }))
        })
    }

    pub(crate) fn count_transfer(&self, bytes: u64) {
        self.transferred_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn ledger_identity(&self) -> ledger::Identity {
        let halves = self.cluster.0.as_chunks().0;
        [u64::from_le_bytes(halves[0]), u64::from_le_bytes(halves[1]), self.volume.0, self.incarnation.0]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_active_volume_is_mounted() {
        let states = [VolumeState::Active as i32, VolumeState::Creating as i32, VolumeState::Deleting as i32, 99];
        let said = states.map(|state| {
            let volume = Volume { name: "v".to_owned(), state, ..Volume::default() };
            may_mount(&volume).err().map(|error| error.to_string())
        });
        let parts = ["still being created", "being deleted", "does not support"];
        assert_eq!(said[0], None);
        for (said, part) in said[1..].iter().zip(parts) {
            assert!(said.as_ref().is_some_and(|said| said.contains(part)), "{said:?} without {part}");
        }
    }
}
