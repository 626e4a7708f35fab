//! Claims and opens the disks of a datanode. Each is examined on a thread of its own, because any of them may hang.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use holdfast_common::DiskId;
use holdfast_node::StartError::Own;
use holdfast_node::{NodeSuperblock, is_rotating, locate, queue_depth};
use holdfast_proto::node::DiskLocation;
use holdfast_serving::task::{Blocking, spawn_blocking};
use holdfast_storage::descriptors::{self, Descriptors};
use holdfast_storage::{Directory, DirectoryLock, HUNG_TICKS, LockError, RealDirectory};
use nix::fcntl::{AT_FDCWD, AtFlags};
use nix::unistd::{AccessFlags, faccessat};
use tokio::time::{Instant, timeout_at};

use crate::disk::{Disk, ReadOptions};
use crate::error::{DiskError, StartError, is_newer_format};
use crate::home::Home;
use crate::known;
use crate::memory::Memory;
use crate::store::check::{Sample, check};
use crate::store::recover::OpenError;
use crate::store::surroundings::Surroundings;
use crate::store::units::to_usize;
use crate::store::volumes::VolumesError;
use crate::store::{DiskStatus, Store, StoreOptions, failure};
use crate::superblock::{DiskSuperblock, NODE_KIND};

/// Descriptors that the disks of a node may use, at least: each of its writers holds a few open.
const DISK_DESCRIPTORS_MIN: u64 = 64;
/// And at most: beyond some ten thousand, opening again costs nothing against the reads in between.
const DISK_DESCRIPTORS_MAX: u64 = 16_384;
/// Longest time for which a start waits to claim a disk that the node has had before.
const CLAIM_WAIT: Duration = Duration::from_secs(5);
/// A disk that takes this long to be claimed is hung.
pub(crate) const CLAIM_TIMEOUT: Duration = Duration::from_secs(HUNG_TICKS);

/// A disk of this node that is locked and writable.
pub(crate) struct Claimed {
    path: PathBuf,
    lock: DirectoryLock,
    pub(crate) directory: Arc<RealDirectory>,
    pub(crate) location: DiskLocation,
    /// Its size and free space.
    pub(crate) status: DiskStatus,
}

impl Claimed {
    /// Changes nothing but the lock file, and writes nothing to a directory without a superblock. Blocks.
    pub(crate) fn at(path: &Path, node: &NodeSuperblock, descriptors: Arc<Descriptors>) -> Result<Self, StartError> {
        let theirs = read_own(path, node)?;
        let writable = faccessat(AT_FDCWD, path, AccessFlags::W_OK, AtFlags::AT_EACCESS);
        writable.map_err(io::Error::from).map_err(StartError::io(path))?;
        let lock = DirectoryLock::acquire(path)?;
        let directory = Arc::new(RealDirectory::with_descriptors(path, descriptors));
        let space = directory.space().map_err(StartError::io(path))?;
        let status = DiskStatus {
            total_bytes: space.total_bytes,
            unreserved_bytes: space.available_bytes,
            file_system: space.file_system,
            ..DiskStatus::default()
        };
        let location = DiskLocation { disk: theirs.disk.0, replaces: theirs.replaces.0, ..locate(path) };
        Ok(Self { path: path.to_owned(), lock, directory, location, status })
    }

    /// Stores the id under which the disk has registered. Blocks.
    pub(crate) fn assign(&mut self, node: &NodeSuperblock, id: DiskId) -> Result<(), StartError> {
        let old = DiskSuperblock::read(&self.path)?;
        let new = DiskSuperblock { cluster: node.cluster, node: node.node, disk: id, ..old };
        if old != new {
            if old.disk.0 != 0 {
                return Err(Own(DiskError::ForeignDisk { path: self.path.clone() }));
            }
            new.write(&self.path)?;
        }
        self.location.disk = id.0;
        Ok(())
    }

    /// Checks a failed disk on request, or if an earlier release has failed it for lack of space. Blocks.
    pub(crate) fn check_if_due(
        &self,
        is_requested: bool,
        options: &StoreOptions,
        surroundings: &Surroundings,
    ) -> Result<Option<Sample>, StartError> {
        let (id, directory): (_, Arc<dyn Directory>) = (DiskId(self.location.disk), self.directory.clone());
        if !is_requested && !failure::is_for_lack_of_space(&*directory, surroundings.witness.as_deref(), id) {
            return Ok(None);
        }
        let sample = check(&directory, id, options.clone(), surroundings)
            .map_err(|source| Own(DiskError::Disk { path: self.path.clone(), source }))?;
        tracing::info!(disk = id.0, ?sample, "a failed disk has passed its check");
        Ok(Some(sample))
    }

    /// Recovers the store, and starts its threads. Blocks.
    pub(crate) fn open(
        self,
        memory: &Memory,
        options: StoreOptions,
        reads: ReadOptions,
        surroundings: Surroundings,
    ) -> Result<Arc<Disk>, StartError> {
        let (id, home) = (DiskId(self.location.disk), Home::of(&self.path, self.directory.clone())?);
        let options = StoreOptions { is_rotating: is_rotating(&self.path), ..options };
        let reads = ReadOptions { queue_depth: reads.queue_depth.or_else(|| queue_depth(&self.path)), ..reads };
        tracing::info!(disk = id.0, ?reads, "loading a disk");
        open_store(self.directory, id, memory, options, surroundings)
            .and_then(|store| Ok(Disk::start(id, store, reads, Some(home), Some(self.lock))?))
            .map_err(|source| Own(DiskError::Disk { path: self.path, source }))
    }
}

/// The superblock of a disk, if the disk belongs to `node`.
fn read_own(path: &Path, node: &NodeSuperblock) -> Result<DiskSuperblock, StartError> {
    let theirs = DiskSuperblock::read(path)?;
    let node_fits = theirs.node.0 == 0 || node.node.0 == 0 || theirs.node == node.node;
    if !node_fits && theirs.cluster() == node.cluster() {
        return Err(Own(DiskError::MisplacedDisk { path: path.to_owned(), disk: theirs.disk.0, node: theirs.node.0 }));
    }
    if theirs.format_nonce != node.format_nonce || !node_fits {
        return Err(Own(DiskError::ForeignDisk { path: path.to_owned() }));
    }
    Ok(theirs)
}

/// Checks that `disk` belongs to the datanode in `directory`, which may be running. Blocks.
///
/// # Errors
/// It belongs to another node, or a superblock cannot be read.
pub fn check_disk(directory: &Path, disk: &Path) -> Result<(), StartError> {
    read_own(disk, &NodeSuperblock::read(directory, NODE_KIND)?).map(drop)
}

/// An attempt to claim a disk.
pub(crate) enum Claim {
    Held(Box<Claimed>),
    Failed(StartError),
    Running(Blocking<Result<Claimed, StartError>>),
}

/// A configured path as a start finds it.
pub(crate) struct Found {
    pub(crate) path: PathBuf,
    /// The disk at this path, or else the last one seen there.
    pub(crate) location: DiskLocation,
    pub(crate) claim: Claim,
}

impl Found {
    /// Its entry in the node's registration, if it is present or its id is known.
    pub(crate) fn registration(&self) -> Option<(DiskId, DiskStatus)> {
        let id = DiskId(self.location.disk);
        match &self.claim {
            Claim::Held(claimed) => Some((id, claimed.status)),
            Claim::Failed(_) | Claim::Running(_) => (id.0 != 0).then(|| (id, DiskStatus::away())),
        }
    }
}

/// Claims the directory of a disk, which is not the node's own.
pub(crate) fn lock_disk(disk: &Path, directory: &Path) -> Result<DirectoryLock, StartError> {
    let same = |a: &Path, b: &Path| match (a.canonicalize(), b.canonicalize()) {
        (Ok(a), Ok(b)) => a == b,
        _ => a == b,
    };
    if same(disk, directory) {
        return Err(Own(DiskError::SharedDirectory { path: disk.to_owned() }));
    }
    Ok(DirectoryLock::acquire(disk)?)
}

/// Claims the disks of a locked node, as far as they respond.
///
/// # Errors
/// Mistakes rather than faults: a newer format, a path that is listed twice, a new path that belongs to somebody else, or no
/// path at which there is or ever was a disk.
pub(crate) async fn claim_all(
    home: &Path,
    paths: &[PathBuf],
    node: &NodeSuperblock,
    descriptors: &Arc<Descriptors>,
) -> Result<Vec<Found>, StartError> {
    let (begun, mut running) = (Instant::now(), Vec::new());
    for (index, path) in paths.iter().cloned().enumerate() {
        if path == home || paths[..index].contains(&path) {
            return Err(Own(DiskError::SharedDirectory { path }));
        }
        let (at, node, descriptors) = (path.clone(), node.clone(), descriptors.clone());
        running.push((path, spawn_blocking(move || Claimed::at(&at, &node, descriptors))));
    }
    let (home, paths, mut found) = (home.to_owned(), paths.to_owned(), Vec::new());
    let recalled = spawn_blocking(move || known::recall(&home, &paths)).await?;
    for ((path, mut running), last) in running.into_iter().zip(recalled) {
        let is_new = last.disk == 0;
        let waited = timeout_at(begun + if is_new { CLAIM_TIMEOUT } else { CLAIM_WAIT }, &mut running).await;
        let (location, claim) = match waited.ok().transpose()? {
            Some(Ok(claimed)) => (claimed.location.clone(), Claim::Held(claimed.into())),
            Some(Err(error)) if is_newer_format(&error) || (is_new && is_taken(&error)) => return Err(error),
            Some(Err(error)) => (last, Claim::Failed(error)),
            None => (last, Claim::Running(running)),
        };
        found.push(Found { path, location, claim });
    }
    forget_moved(&mut found);
    if found.iter().any(|disk| disk.registration().is_some()) {
        return Ok(found);
    }
    Err(match found.pop().ok_or(Own(DiskError::NoDisks))? {
        Found { claim: Claim::Failed(error), .. } => error,
        Found { path, .. } => Own(DiskError::Unresponsive { path }),
    })
}

fn is_taken(error: &StartError) -> bool {
    matches!(
        error,
        Own(DiskError::ForeignDisk { .. } | DiskError::MisplacedDisk { .. })
            | StartError::Lock(LockError::InUse { .. })
    )
}

/// A disk that is now mounted at another path is not missing from its former one.
fn forget_moved(found: &mut [Found]) {
    let (held, others): (Vec<_>, Vec<_>) = found.iter_mut().partition(|disk| matches!(disk.claim, Claim::Held(_)));
    for other in others.into_iter().filter(|other| held.iter().any(|disk| disk.location.disk == other.location.disk)) {
        other.location = DiskLocation { path: other.location.path.clone(), ..DiskLocation::default() };
    }
}

/// The descriptors that the disks may use: half of what the process may open, so that connections find some too.
pub(crate) fn descriptors() -> Arc<Descriptors> {
    let limit = descriptors::raise_limit().unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot raise the open file limit");
        2 * DISK_DESCRIPTORS_MIN
    });
    let share = (limit / 2).clamp(DISK_DESCRIPTORS_MIN, DISK_DESCRIPTORS_MAX);
    Descriptors::new(to_usize(share))
}

/// Opens the store of a disk and tells it what it missed.
///
/// # Errors
/// See [`OpenError`].
pub(crate) fn open_store(
    directory: Arc<dyn Directory>,
    id: DiskId,
    memory: &Memory,
    options: StoreOptions,
    surroundings: Surroundings,
) -> Result<Store, OpenError> {
    let (mut store, report) = Store::open(directory, id, options, surroundings)?;
    tracing::info!(disk = id.0, ?report, "disk loaded");
    // What was set or dropped while it was away, before it takes the first put.
    let caught_up = store.learn(&memory.all());
    caught_up.map_err(|error| OpenError::Volumes(VolumesError::Io(std::io::Error::other(error))))?;
    Ok(store)
}
