//! A volume as a client's file system and a FUSE mount together, for `mount` and for `up`.

mod descriptors;
mod keys;
mod pinning;

use std::io;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use backon::Retryable;
use holdfast_client::handover::{Ledger, Standby};
use holdfast_client::{Error, FileSystem, NodeKind};
use holdfast_common::{Backoff, InodeId};
use holdfast_control::host_name;
use holdfast_process::identity::MountIdentity;
use holdfast_volume::CacheConfig;
use holdfast_volume::{Lookalike, Opener, SessionKind, Tenure, names_within_grant};
use nix::libc::{ENOENT, ESTALE};
use nix::mount::MntFlags;
use tokio::time::Instant;

pub(crate) use self::descriptors::Descriptors;
use crate::umount::{Lock, flush};
use holdfast_client_fuse::options::MountOptions;
use holdfast_client_fuse::snapshot;
use holdfast_client_fuse::source::volmgrs_of;
use holdfast_client_fuse::{Connection, Handover, Mount, MountPoint, UnmountError, Watchdog};

/// Longest flush of a mount that is told to stop: with all that follows it ends within 20 s.
const STOP_FLUSH_MAX: Duration = Duration::from_secs(12);
/// Longest wait for the former mount at a place to exit, once it has flushed. One that was detached may live on.
const FORMER_EXIT_MAX: Duration = Duration::from_secs(5);
/// Longest attempt to end the sessions of former mounts, which otherwise end when another client needs them.
const FENCE_MAX: Duration = Duration::from_secs(5);
/// Result of a mount process that dies during its last flush.
const KILLED: &str = "the mount process exited during its last flush; recent writes may be lost";

/// Volume to mount, and options of the mount.
#[derive(Clone)]
pub struct MountRequest {
    /// As typed, perhaps with `holdfast#` or a final colon: mount(8) compares the source that the kernel shows with that in fstab.
    pub volmgr: String,
    /// The volume's name.
    pub volume: String,
    /// Path within the volume; empty for all of it.
    pub subdirectory: String,
    /// The mount options.
    pub options: MountOptions,
    /// The disk cache that they describe.
    pub cache: CacheConfig,
    /// The credential that they name, or the default one.
    pub identity: MountIdentity,
    /// Selects one of the mount point's default keys. [`Self::open`] chooses it.
    pub key_slot: u32,
    /// The process that lists of clients name. `None` if the session, whose description is fixed, can outlive it.
    pub pid: Option<u32>,
}

impl MountRequest {
    /// A whole volume with the default options, for this process.
    pub fn new(volmgr: &str, volume: &str, identity: MountIdentity) -> Self {
        Self {
            volmgr: volmgr.to_owned(),
            volume: volume.to_owned(),
            subdirectory: String::new(),
            options: MountOptions::default(),
            cache: CacheConfig::default(),
            identity,
            key_slot: 0,
            pid: Some(std::process::id()),
        }
    }

    /// As the kernel lists it.
    pub(crate) fn source(&self) -> String {
        [self.volmgr.as_str(), &self.volume, &self.subdirectory].join("/").trim_end_matches('/').to_owned()
    }

    fn key(&self, point: &MountPoint) -> Result<Vec<u8>> {
        let given = self.options.client_key.as_deref();
        given.map_or_else(|| keys::derive(point.path(), self.key_slot), |key| Ok(key.into()))
    }

    /// The session is writable even for a read-only mount, which the kernel enforces and may lift later.
    fn opener(&self, point: &MountPoint) -> Result<Opener> {
        let pid = self.pid.map(|pid| format!(" (pid {pid})")).unwrap_or_default();
        Ok(Opener {
            client_key: Some(self.key(point)?),
            tenure: self.options.tenure.map(|token| Tenure { token, begins: false }),
            description: format!("{}:{}{pid}", host_name(), point.path().display()),
            memory_bytes: self.options.memory_bytes,
            inlines: self.options.inlines,
            disk_cache: self.cache.open()?,
            zone: self.options.zone.clone(),
            rate_limits: self.options.rate_limits,
            streams: self.options.streams,
            has_strict_locks: self.options.has_strict_locks,
            timeout: self.options.timeout,
            async_directories: self.options.async_directories(),
            ..Opener::new(SessionKind::Mount, volmgrs_of(&self.volmgr), &self.volume, self.identity.clone())
        })
    }

    async fn first_session(&self, point: &MountPoint) -> Result<FileSystem> {
        let file_system = self.opener(point)?.open().await?;
        let fenced = tokio::time::timeout(FENCE_MAX, Box::pin(file_system.fence_former_sessions())).await;
        if !matches!(fenced, Ok(Ok(()))) {
            tracing::info!(?fenced, "sessions of former mounts are left to expire");
        }
        Ok(file_system)
    }

    /// A replacement shows the same directory as the former mount, even if that was renamed.
    async fn root(&self, file_system: &FileSystem, former: Option<InodeId>) -> Result<InodeId> {
        let Some(root) = former else {
            let directory = directory_at(file_system, &self.volume, &self.subdirectory).await?;
            Box::pin(pinning::pin(file_system, directory)).await;
            return Ok(directory);
        };
        match file_system.get_attributes(root).await {
            Err(error) if [ENOENT, ESTALE].contains(&error.errno()) => {
                Err(Unrecoverable("the mounted directory was deleted".to_owned()).into())
            }
            found => Ok(found.map(|_| root)?),
        }
    }

    /// Connects to the volume of a mount's ledger, whatever its name is now.
    pub(crate) async fn standby(&self, point: &MountPoint, ledger: &Ledger) -> Result<Standby> {
        let outcome = Opener { volume_id: ledger.volume(), ..self.opener(point)? }.standby().await;
        if let (Err(error), Some(id)) = (&outcome, ledger.volume())
            && let Ok(None) = holdfast_volume::current_name(&self.identity, volmgrs_of(&self.volmgr), id.0).await
        {
            return Err(Unrecoverable(format!("{error:#}")).into());
        }
        Ok(outcome?)
    }

    /// Does everything that waits for the cluster. May be cancelled.
    pub async fn open(mut self, point: &MountPoint, opening: Opening) -> Result<Opened> {
        let (key_slot, reservation) = match &self.options.client_key {
            Some(key) => (0, keys::reserve_given(&self.volume, key).await?),
            None => keys::reserve_derived(point.path()).await?,
        };
        self.key_slot = key_slot;
        let ((key, listener), mut sockets) = (reservation.unzip(), Descriptors::default());
        sockets.add(Descriptors::KEY, key)?;
        sockets.add(Descriptors::FLUSH, listener)?;
        let former_root = if let Opening::AfterCrash(_, root) = opening { Some(root) } else { None };
        let file_system = Box::pin(opening.open(&self, point)).await?;
        let root = close_on_error(&file_system, self.root(&file_system, former_root).await).await?;
        if let Err(error) = Box::pin(snapshot::hold(&file_system, root)).await {
            tracing::warn!(%error, "cannot hold the mounted snapshot");
        }
        let source = self.source();
        let mut options = self.options;
        if file_system.is_read_only() {
            options.set_read_only();
        }
        Ok(Opened { file_system, root, source, point: point.clone(), options, sockets, key_slot })
    }
}

/// A session that is not mounted yet.
pub struct Opened {
    file_system: FileSystem,
    root: InodeId,
    source: String,
    point: MountPoint,
    options: MountOptions,
    sockets: Descriptors,
    pub(crate) key_slot: u32,
}

impl Opened {
    /// A signal must not cancel this: programs can write before it returns, and nobody would flush their data.
    pub async fn mount(self) -> Result<Mounted> {
        let Self { file_system, root, source, point, options, mut sockets, .. } = self;
        let (directory, runtime) = ((file_system.clone(), root), tokio::runtime::Handle::current());
        // mount(2) and the first request block.
        let mount =
            tokio::task::spawn_blocking(move || Ok(Mount::start(directory, &source, &point, &options, runtime)?));
        let served = mount.await.context("the mount thread exited unexpectedly").flatten();
        let served = close_on_error(&file_system, served).await?;
        let lock = Lock::take(served.0.device());
        sockets.add(Descriptors::FLUSH, lock.as_ref().and_then(Lock::listener))?;
        Ok(Mounted::new(file_system, served, sockets, lock))
    }
}

async fn close_on_error<T>(unused: &FileSystem, outcome: Result<T>) -> Result<T> {
    if outcome.is_err() {
        // Nothing was written: only the session is given back.
        let _ = unused.shutdown().await;
    }
    outcome
}

/// The session of a new mount.
pub enum Opening {
    /// It ends with this process.
    Plain,
    /// It keeps a ledger for a successor.
    Recorded(Ledger),
    /// It also reports the writes that the ledger's previous owner has lost. The inode is the former mount's root.
    AfterCrash(Ledger, InodeId),
}

/// No worker can continue from the ledger, so that retrying is useless.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Unrecoverable(pub(crate) String);

pub(crate) async fn recover(standby: Standby, ledger: Ledger) -> Result<FileSystem> {
    standby.recover(ledger).await.map_err(|error| match error {
        Error::Mount(..) => Unrecoverable(error.to_string()).into(),
        // Its tenure has ended.
        Error::Refused { .. } if error.errno() == ESTALE => Unrecoverable(error.to_string()).into(),
        other => other.into(),
    })
}

impl Opening {
    async fn open(self, request: &MountRequest, point: &MountPoint) -> Result<FileSystem> {
        match self {
            Self::Plain => request.first_session(point).await,
            Self::Recorded(ledger) => {
                let file_system = request.first_session(point).await?;
                file_system.keep_ledger(ledger)?;
                Ok(file_system)
            }
            Self::AfterCrash(ledger, _) => {
                let file_system = recover(request.standby(point, &ledger).await?, ledger).await?;
                file_system.activate();
                for (file, _) in file_system.handles() {
                    // The handle ended with the connection. A lost write stays with its file.
                    let _ = file_system.release_unflushed(file).await;
                }
                Ok(file_system)
            }
        }
    }
}

/// A mount with its session.
pub struct Mounted {
    pub(crate) file_system: FileSystem,
    /// The kernel's side.
    pub mount: Mount,
    pub(crate) handover: Handover,
    _watchdog: Option<Watchdog>,
    _flushes: flush::Server,
    _hold: tokio::task::JoinSet<()>,
    /// The key's reservation, and the listeners for flush requests.
    sockets: Descriptors,
    /// Dropped last, because `umount` returns then.
    lock: Option<Lock>,
}

/// Repeats `bind` while the former mount still has the address.
pub(crate) async fn bind_after_former<T, F: Future<Output = io::Result<T>>>(bind: impl Fn() -> F) -> io::Result<T> {
    bind.retry(Backoff::LOCAL.within(FORMER_EXIT_MAX)).when(|error| error.kind() == io::ErrorKind::AddrInUse).await
}

impl Mounted {
    /// For a mount without a keeper, which ends with this process.
    pub fn with_watchdog(self) -> Self {
        Self { _watchdog: Watchdog::start(self.mount.device()), ..self }
    }

    /// Continues with the descriptors that the first worker has [shared](Self::share).
    pub(crate) fn inherit(file_system: FileSystem, served: (Mount, Handover), mut kept: Descriptors) -> Self {
        let lock = kept.take(Descriptors::LOCK).ok().map(|file| Lock::adopt(served.0.device(), file));
        Self::new(file_system, served, kept, lock)
    }

    fn new(
        file_system: FileSystem,
        (mount, handover): (Mount, Handover),
        sockets: Descriptors,
        lock: Option<Lock>,
    ) -> Self {
        let mut flushes = flush::Server::default();
        for listener in sockets.named(Descriptors::FLUSH).flat_map(|it| it.try_clone()) {
            flushes.listen(listener.into(), &file_system);
        }
        let hold = snapshot::keep_holding(file_system.clone(), handover.root());
        Self { file_system, mount, handover, _watchdog: None, _hold: hold, _flushes: flushes, sockets, lock }
    }

    /// Adds the descriptors that must outlive this process.
    pub(crate) fn share(&self, kept: &mut Descriptors) -> io::Result<Connection> {
        let (connection, devices) = self.handover.connection(&self.mount)?;
        kept.add(Descriptors::FUSE, devices)?;
        kept.add(Descriptors::LOCK, &self.lock)?;
        kept.add_all(&self.sockets).map(|()| connection)
    }

    /// Flushes what an unmount from outside left, and closes the session.
    pub async fn finish(self) -> Result<()> {
        self.finish_unless(std::future::pending()).await
    }

    /// The same. The flush continues while it makes progress, like sync(2); after `stop` it gets the time of [`Self::stop`].
    pub(crate) async fn finish_unless(self, stop: impl Future<Output = ()>) -> Result<()> {
        let report = |error: &str| self.lock.iter().for_each(|lock| lock.report(error));
        report(KILLED);
        self.handover.end();
        // The shutdown names the files that were not flushed.
        let synced = tokio::select! {
            synced = self.file_system.sync_or_time_out() => synced,
            () = stop => Ok(()),
        };
        let rest = if synced.is_ok() { STOP_FLUSH_MAX } else { Duration::ZERO };
        let flushed = self.file_system.shutdown_within(rest).await.and(synced).context("recent writes may be lost");
        report(&flushed.as_ref().err().map(|error| format!("{error:#}")).unwrap_or_default());
        flushed
    }

    /// Flushes, unmounts (lazily if somebody uses it, who is named to `say`), closes the session.
    pub async fn stop(&self, say: impl Fn(String)) -> Result<()> {
        let deadline = Instant::now() + STOP_FLUSH_MAX;
        // Before the unmount: a mount that is made at this place then fences this one.
        let flushed = tokio::time::timeout_at(deadline, self.file_system.sync_all()).await;
        match &flushed {
            Ok(Ok(())) => {}
            Ok(Err(error)) => say(format!("flush failed: {error}")),
            Err(_) => say(format!("flush timed out after {} s", STOP_FLUSH_MAX.as_secs())),
        }
        match self.mount.unmount(MntFlags::empty()).await {
            Ok(()) => {}
            Err(error @ UnmountError::UsedElsewhere(_)) => say(format!("{error}, until this process exits")),
            Err(error) => {
                let is_busy = matches!(error, UnmountError::Busy { .. });
                let effect = if is_busy { "; processes that still use it will get errors" } else { "" };
                say(format!("{error}; detaching it{effect}"));
                self.mount.unmount(MntFlags::MNT_DETACH).await?;
            }
        }
        let rest = deadline.saturating_duration_since(Instant::now());
        self.file_system.shutdown_within(rest).await.context("recent writes may be lost")?;
        flushed.unwrap_or(Ok(())).context("recent writes may be lost")
    }

    /// Ends the mount at once; every request on it fails.
    pub fn abort(&self) {
        if let Err(error) = self.mount.abort() {
            tracing::warn!(%error, "cannot abort the mount");
        }
    }
}

/// The directory at a path from the volume's root; without a path, the top one that the credential allows. Symbolic links are not followed.
pub async fn directory_at(file_system: &FileSystem, volume: &str, path: &str) -> Result<InodeId> {
    let (mut directory, allowed) = file_system.root();
    let names = names_within_grant(file_system, path)
        .with_context(|| format!("access denied: the credential allows only {allowed} in volume '{volume}'"))?;
    if directory != InodeId::ROOT {
        let found = file_system.get_attributes(directory).await;
        ensure!(
            found.is_ok_and(|it| it.nlink > 0),
            "the credential's directory {allowed} was deleted; create a new credential"
        );
    }
    let missing = || format!("volume '{volume}' has no directory '{path}'");
    if let Some(name) = names.last() {
        let lookalike = Box::pin(Lookalike::on_path(file_system, directory, names.join("/").as_ref()))
            .await
            .with_context(missing)?;
        Lookalike::check(lookalike, |it| tracing::warn!("{it}"))?;
        let found = file_system.lookup_path(directory, &names).await.with_context(missing)?;
        ensure!(found.kind == NodeKind::Directory, "{}: '{name}' is not a directory", missing());
        directory = found.inode;
    }
    Ok(directory)
}
