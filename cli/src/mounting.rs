//! A volume as a client's file system and a FUSE mount together, for `mount` and for `up`.

mod unreachable;

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram, UnixListener};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use holdfast_client::{FileSystem, MountConfig, NodeKind, Sabotage};
use holdfast_client_fuse::{Mount, MountOptions, MountPoint, SessionEnd, UnmountError, UnmountHow};
use holdfast_common::InodeId;
use holdfast_common::limits::INLINE_BYTES_MAX;
use tokio::time::Instant;

pub(crate) use self::unreachable::give_up;
use crate::config::CacheConfig;
use crate::identity::MountIdentity;
use crate::mountinfo;
use crate::umount::{Lock, flush};

/// Budget of one mount unless told otherwise (D12).
pub(crate) const MEMORY_BYTES_DEFAULT: usize = 512 << 20;
/// Longest wait for a volume to answer when it is being mounted.
pub(crate) const MOUNT_DEADLINE: Duration = Duration::from_secs(30);
/// Longest flush of a mount that is told to stop: with all that follows it ends within 20 s.
const STOP_FLUSH_MAX: Duration = Duration::from_secs(12);
/// Longest wait for the former mount at a place to exit, once it has flushed. One that was detached may live on.
pub(crate) const FORMER_EXIT_MAX: Duration = Duration::from_secs(5);
/// Result of a mount process that dies during its last flush.
const KILLED: &str = "the mount process exited during its last flush; recent writes may be lost";

/// Volume to mount, and options of the mount.
pub(crate) struct MountRequest<'a> {
    /// As typed, perhaps with a final colon: mount(8) compares the source that the kernel shows with that in fstab.
    pub(crate) volmgr: &'a str,
    pub(crate) volume: &'a str,
    /// Path within the volume; empty for all of it.
    pub(crate) subdirectory: &'a str,
    pub(crate) point: &'a MountPoint,
    pub(crate) options: MountOptions,
    pub(crate) memory_bytes: usize,
    pub(crate) cache: CacheConfig,
    /// Small synced writes go to the metanodes first.
    pub(crate) inlines: bool,
    pub(crate) zone: Option<String>,
    pub(crate) identity: MountIdentity,
}

pub(crate) struct Mounted {
    file_system: FileSystem,
    mount: Mount,
    _flushes: flush::Server,
    _key: Option<UnixDatagram>,
    /// Dropped last, because `umount` returns then.
    lock: Option<Lock>,
}

/// A later mount with the same key fences the former one, so the key names one place in the world. Names of hosts do not: clones and containers
/// share them.
fn client_key(path: &Path) -> Result<Vec<u8>> {
    let boot = std::fs::read("/proc/sys/kernel/random/boot_id").context("/proc must be mounted")?;
    let namespace = std::fs::read_link("/proc/self/ns/mnt").context("/proc must be mounted")?;
    Ok([boot.trim_ascii(), namespace.as_os_str().as_bytes(), path.as_os_str().as_bytes()].join(&b':'))
}

/// Waits for the former mount of this key to end. A plain umount(2) returns before its last flush, which a new session would fence.
/// An abstract socket goes with its process, however that ends. The datagram socket is the reservation, which older releases
/// know too; on the stream socket of the same name, the next mount asks this one to flush.
async fn reserve(key: &[u8]) -> Option<(UnixDatagram, UnixListener)> {
    let name = format!("holdfast-mount-{:x}", BuildHasherDefault::<DefaultHasher>::default().hash_one(key));
    let address = SocketAddr::from_abstract_name(name).ok()?;
    let former = address.clone();
    // The former mount reports its own failure.
    let _ = tokio::task::spawn_blocking(move || flush::Client::connect(&former).map(flush::Client::flush)).await;
    let deadline = Instant::now() + FORMER_EXIT_MAX;
    loop {
        match UnixDatagram::bind_addr(&address).and_then(|key| Ok((key, UnixListener::bind_addr(&address)?))) {
            Err(error) if error.kind() == std::io::ErrorKind::AddrInUse && Instant::now() < deadline => {}
            bound => return bound.ok(),
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

impl Mounted {
    pub(crate) async fn start(request: MountRequest<'_>) -> Result<Self> {
        let path = request.point.path();
        let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        let config = MountConfig {
            volmgr: mountinfo::volmgrs_of(request.volmgr).to_owned(),
            volume: request.volume.to_owned(),
            client_key: client_key(path)?,
            description: format!("{}:{} (pid {})", host.trim(), path.display(), std::process::id()),
            // The kernel keeps a mount read-only, and may be told otherwise later.
            read_only: false,
            memory_bytes: request.memory_bytes,
            inline_bytes_max: if request.inlines { INLINE_BYTES_MAX } else { 0 },
            sabotage: Sabotage::None,
        };
        let (key, listener) = reserve(&config.client_key).await.unzip();
        let mut builder = request.identity.configure(FileSystem::builder(config)).disk_cache(request.cache.open()?);
        if let Some(zone) = &request.zone {
            builder = builder.zone(zone);
        }
        if let Some(is_on) = request.options.async_directories() {
            builder = builder.async_directories(is_on);
        }
        let file_system = tokio::select! {
            mounted = builder.mount() => mounted.map_err(|error| request.identity.explain(error))?,
            error = Box::pin(give_up(request.volmgr, &request.identity, request.volume, MOUNT_DEADLINE)) => return Err(error),
        };
        let source = [request.volmgr, request.volume, request.subdirectory].join("/").trim_end_matches('/').to_owned();
        let (point, mut options, runtime) = (request.point.clone(), request.options, tokio::runtime::Handle::current());
        if file_system.is_read_only() {
            options.set_read_only();
        }
        let served = file_system.clone();
        let mount = async {
            let root = directory_at(&served, request.volume, request.subdirectory).await?;
            // mount(2) and the first request block.
            let mount =
                tokio::task::spawn_blocking(move || Mount::start((served, root), &source, &point, &options, runtime));
            Ok(mount.await.context("the mount thread exited unexpectedly")??)
        };
        match mount.await {
            Ok(mount) => {
                let (lock, mut flushes) = (Lock::take(mount.point()), flush::Server::default());
                for listener in listener.into_iter().chain(lock.as_ref().and_then(Lock::listener)) {
                    flushes.listen(listener, &file_system);
                }
                Ok(Self { file_system, mount, _flushes: flushes, _key: key, lock })
            }
            Err(error) => {
                // Nothing was written: only the session is given back.
                let _ = file_system.shutdown().await;
                Err(error)
            }
        }
    }

    /// Waits until it is unmounted from outside, or breaks.
    pub(crate) async fn wait(&self) -> SessionEnd {
        self.mount.wait_unmounted().await
    }

    /// Flushes what an unmount from outside left, and closes the session.
    pub(crate) async fn finish(self) -> Result<()> {
        self.finish_unless(std::future::pending()).await
    }

    /// The same. The flush continues while it makes progress, like fsync(2); after `stop` it gets the time of [`Self::stop`].
    pub(crate) async fn finish_unless(self, stop: impl Future<Output = ()>) -> Result<()> {
        let report = |error: &str| self.lock.iter().for_each(|lock| lock.report(error));
        report(KILLED);
        // The shutdown names the files that were not flushed.
        let rest = tokio::select! {
            flushed = self.file_system.sync_all() => if flushed.is_ok() { STOP_FLUSH_MAX } else { Duration::ZERO },
            () = stop => STOP_FLUSH_MAX,
        };
        let flushed = self.file_system.shutdown_within(rest).await.context("recent writes may be lost");
        report(&flushed.as_ref().err().map(|error| format!("{error:#}")).unwrap_or_default());
        flushed
    }

    /// Flushes, unmounts (lazily if somebody uses it, who is named to `say`), closes the session.
    pub(crate) async fn stop(&self, say: impl Fn(String)) -> Result<()> {
        let deadline = Instant::now() + STOP_FLUSH_MAX;
        // Before the unmount: a mount that is made at this place then fences this one.
        let flushed = tokio::time::timeout_at(deadline, self.file_system.sync_all()).await;
        match &flushed {
            Ok(Ok(())) => {}
            Ok(Err(error)) => say(format!("flush failed: {error}")),
            Err(_) => say(format!("flush timed out after {} s", STOP_FLUSH_MAX.as_secs())),
        }
        match self.mount.unmount(UnmountHow::IfUnused).await {
            Ok(()) => {}
            Err(error @ UnmountError::Busy { .. }) => {
                say(format!("{error}; detaching it; processes that still use it will get errors"));
                self.mount.unmount(UnmountHow::Lazily).await?;
            }
            Err(error @ UnmountError::UsedElsewhere(_)) => say(format!("{error}, until this process exits")),
            Err(error) => {
                say(format!("{error}; detaching it"));
                self.mount.unmount(UnmountHow::Lazily).await?;
            }
        }
        let rest = deadline.saturating_duration_since(Instant::now());
        self.file_system.shutdown_within(rest).await.context("recent writes may be lost")?;
        flushed.unwrap_or(Ok(())).context("recent writes may be lost")
    }

    /// Ends the mount at once; every request on it fails.
    pub(crate) fn abort(&self) {
        if let Err(error) = self.mount.abort() {
            tracing::warn!(%error, "cannot abort the mount");
        }
    }
}

/// The directory at a path from the volume's root; without a path, the top one that the credential allows. Symbolic links are not followed.
async fn directory_at(file_system: &FileSystem, volume: &str, path: &str) -> Result<InodeId> {
    let (mut directory, allowed) = file_system.root();
    let [names, prefix] = [path, allowed].map(|path| Vec::from_iter(path.split('/').filter(|name| !name.is_empty())));
    ensure!(
        names.is_empty() || names.starts_with(&prefix),
        "access denied: the credential allows only {allowed} in volume '{volume}'"
    );
    if !prefix.is_empty() {
        let found = file_system.get_attributes(directory).await;
        ensure!(
            found.is_ok_and(|it| it.nlink > 0),
            "the credential's directory {allowed} was deleted; create a new credential"
        );
    }
    let missing = || format!("volume '{volume}' has no directory '{path}'");
    for name in names.iter().skip(prefix.len()) {
        let found = file_system.lookup(directory, name.as_bytes()).await.with_context(missing)?;
        ensure!(found.kind == NodeKind::Directory, "{}: '{name}' is not a directory", missing());
        directory = found.inode;
    }
    Ok(directory)
}
