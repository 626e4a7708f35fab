//! A volume as a client's file system and a FUSE mount together, for `mount` and for `up`.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use holdfast_client::{FileSystem, MountConfig, NodeKind, Sabotage};
use holdfast_client_fuse::{Mount, MountOptions, MountPoint, SessionEnd, UnmountError, UnmountHow};
use holdfast_common::InodeId;
use holdfast_common::limits::INLINE_BYTES_MAX;
use tokio::time::Instant;

use crate::umount::Lock;

/// Budget of one mount unless told otherwise (D12).
pub(crate) const MEMORY_BYTES_DEFAULT: usize = 512 << 20;
/// Longest wait for a volume to answer when it is being mounted.
const MOUNT_DEADLINE: Duration = Duration::from_secs(30);
/// Longest flush of a mount that is told to stop: with all that follows it ends within 20 s.
const STOP_FLUSH_MAX: Duration = Duration::from_secs(12);
/// Longest wait for the former mount at a place. One that was detached may live on, and has sent its data by then (D6).
const FORMER_FLUSH_MAX: Duration = Duration::from_secs(5);

/// Volume to mount, and options of the mount.
pub(crate) struct MountRequest<'a> {
    pub(crate) volmgr: &'a str,
    pub(crate) volume: &'a str,
    /// Path within the volume; empty for all of it.
    pub(crate) subdirectory: &'a str,
    pub(crate) point: &'a MountPoint,
    pub(crate) options: MountOptions,
    pub(crate) memory_bytes: usize,
    /// Small synced writes go to the metanodes first.
    pub(crate) inlines: bool,
}

pub(crate) struct Mounted {
    file_system: FileSystem,
    mount: Mount,
    lock: Option<Lock>,
    _key: Option<UnixDatagram>,
}

/// A later mount with the same key fences the former one, so the key names one place in the world. Names of hosts do not: clones and containers
/// share them.
fn client_key(path: &Path) -> Result<Vec<u8>> {
    let boot = std::fs::read("/proc/sys/kernel/random/boot_id").context("/proc must be mounted")?;
    let namespace = std::fs::read_link("/proc/self/ns/mnt").context("/proc must be mounted")?;
    Ok([boot.trim_ascii(), namespace.as_os_str().as_bytes(), path.as_os_str().as_bytes()].join(&b':'))
}

/// Waits for the former mount of this key to end. A plain umount(2) returns before its last flush, which a new session would fence.
/// An abstract socket goes with its process, however that ends.
async fn reserve(key: &[u8]) -> Option<UnixDatagram> {
    let name = format!("holdfast-mount-{:x}", BuildHasherDefault::<DefaultHasher>::default().hash_one(key));
    let (address, deadline) = (SocketAddr::from_abstract_name(name).ok()?, Instant::now() + FORMER_FLUSH_MAX);
    loop {
        match UnixDatagram::bind_addr(&address) {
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
            volmgr: request.volmgr.to_owned(),
            volume: request.volume.to_owned(),
            client_key: client_key(path)?,
            description: format!("{}:{} (pid {})", host.trim(), path.display(), std::process::id()),
            // The kernel keeps a mount read-only, and may be told otherwise later.
            read_only: false,
            memory_bytes: request.memory_bytes,
            inline_bytes_max: if request.inlines { INLINE_BYTES_MAX } else { 0 },
            sabotage: Sabotage::None,
        };
        let key = reserve(&config.client_key).await;
        let file_system = tokio::time::timeout(MOUNT_DEADLINE, FileSystem::mount(config))
            .await
            .with_context(|| format!("volume '{}' does not answer", request.volume))??;
        let source = [request.volmgr, request.volume, request.subdirectory].join("/").trim_end_matches('/').to_owned();
        let (point, options, runtime) = (request.point.clone(), request.options, tokio::runtime::Handle::current());
        let served = file_system.clone();
        let mount = async {
            let root = directory_at(&served, request.subdirectory)
                .await
                .with_context(|| format!("volume '{}' has no directory '{}'", request.volume, request.subdirectory))?;
            // mount(2) and the first request block.
            let mount =
                tokio::task::spawn_blocking(move || Mount::start((served, root), &source, &point, &options, runtime));
            Ok(mount.await.context("the mounting thread ended")??)
        };
        match mount.await {
            Ok(mount) => Ok(Self { file_system, lock: Lock::take(mount.point()), mount, _key: key }),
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
    pub(crate) async fn finish(mut self) -> Result<()> {
        let flushed = self.file_system.shutdown().await.context("what was written last may be lost");
        if let (Err(error), Some(lock)) = (&flushed, &mut self.lock) {
            lock.fail(&format!("{error:#}"));
        }
        flushed
    }

    /// Flushes, unmounts (lazily if somebody uses it, who is named to `say`), closes the session.
    pub(crate) async fn stop(&self, say: impl Fn(String)) -> Result<()> {
        let deadline = Instant::now() + STOP_FLUSH_MAX;
        // Before the unmount: a mount that is made at this place then fences this one.
        let flushed = tokio::time::timeout_at(deadline, self.file_system.sync_all()).await;
        match &flushed {
            Ok(Ok(())) => {}
            Ok(Err(error)) => say(format!("flushing failed: {error}")),
            Err(_) => say(format!("not everything was flushed within {} s", STOP_FLUSH_MAX.as_secs())),
        }
        match self.mount.unmount(UnmountHow::IfUnused).await {
            Ok(()) => {}
            Err(error @ UnmountError::Busy { .. }) => {
                say(format!("{error}; detaching it, those will get errors"));
                self.mount.unmount(UnmountHow::Lazily).await?;
            }
            Err(error @ UnmountError::UsedElsewhere(_)) => say(format!("{error}, until this process ends")),
            Err(error) => {
                say(format!("{error}; detaching it"));
                self.mount.unmount(UnmountHow::Lazily).await?;
            }
        }
        let rest = deadline.saturating_duration_since(Instant::now());
        self.file_system.shutdown_within(rest).await.context("what was written last may be lost")?;
        flushed.unwrap_or(Ok(())).context("what was written last may be lost")
    }

    /// Ends the mount at once; every request on it fails.
    pub(crate) fn abort(&self) {
        if let Err(error) = self.mount.abort() {
            tracing::warn!(%error, "the mount could not be aborted");
        }
    }
}

/// The directory at a path from the volume's root. Symbolic links are not followed.
async fn directory_at(file_system: &FileSystem, path: &str) -> Result<InodeId> {
    let mut directory = InodeId::ROOT;
    for name in path.split('/').filter(|name| !name.is_empty()) {
        let found = file_system.lookup(directory, name.as_bytes()).await?;
        ensure!(found.kind == NodeKind::Directory, "'{name}' is of another kind");
        directory = found.inode;
    }
    Ok(directory)
}
