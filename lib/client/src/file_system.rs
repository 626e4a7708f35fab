//! The file system as callers see it: one method an operation, none of them names FUSE.

mod actors;
mod builder;
mod cached;
mod data;
mod dedupe;
mod gateway;
pub(crate) mod handover;
mod limits;
mod locks;
pub(crate) mod losses;
mod manage;
mod names;
mod paths;
mod programs;
mod sources;
mod storage;
mod subtrees;
pub(crate) mod traversal;
mod warmup;

pub use builder::MountBuilder;
pub use cached::{CachedDirectory, CachedEntry};

use crate::core::effects::{Answer, Call};
use crate::core::missing;
use crate::kernel::{Kernel, Paging};
use crate::mount::{MountConfig, Mounted};
use crate::network::Network;
use crate::runtime::{Runtime, TokioRuntime, within};
use crate::shell::Running;
use crate::types::FileHandle;
use crate::{Attributes, Error, FileSystemStat, NodeKind, UnflushedFile};
use holdfast_common::{InodeFlags, InodeId, SessionId};
use holdfast_proto::control::Volume;
use holdfast_proto::meta::{Attr, Kind, MutateResponse, ReadResponse, StatFs, mutation, read_request};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// Longest flush at the end, unless said otherwise; what is not flushed then is reported.
const SHUTDOWN_FLUSH_MAX: Duration = Duration::from_secs(15);
/// Looking up the paths of what was not flushed is a courtesy.
const SHUTDOWN_NAMING_MAX: Duration = Duration::from_secs(1);
/// Telling the table that the session ends is a courtesy; the lease ends it anyway.
const SHUTDOWN_CLOSE_MAX: Duration = Duration::from_secs(2);

/// A mounted volume. Cheap to clone. Every call ends within its deadline.
#[derive(Clone)]
pub struct FileSystem {
    mounted: Arc<Mounted>,
    /// The user to whom the volume attributes its changes, and whose turn its reads take.
    uid: Option<u32>,
    /// The files that it opens count as used.
    counts_uses: bool,
}

impl std::fmt::Debug for FileSystem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FileSystem").field("volume", &self.mounted.volume).finish_non_exhaustive()
    }
}

impl FileSystem {
    /// Finds the volume and opens a session. Must run inside a tokio runtime, which carries the background work.
    ///
    /// # Errors
    /// [`Error::Mount`] with a sentence for people, or what the metadata table answered.
    pub async fn mount(config: MountConfig) -> Result<Self, Error> {
        Self::builder(config).mount().await
    }

    /// Mounts a volume that is known over a network of the caller's, for tests. Must run inside a tokio runtime.
    ///
    /// # Errors
    /// As [`FileSystem::mount`].
    pub async fn mount_over(
        config: MountConfig,
        volume: &Volume,
        network: Arc<dyn Network>,
        seed: u64,
    ) -> Result<Self, Error> {
        Self::mount_in(Arc::new(TokioRuntime::current()), config, volume, network, seed).await
    }

    /// As [`FileSystem::mount_over`], carried and timed by a runtime of the caller's: for simulations.
    ///
    /// # Errors
    /// As [`FileSystem::mount`].
    pub async fn mount_in(
        runtime: Arc<dyn Runtime>,
        config: MountConfig,
        volume: &Volume,
        network: Arc<dyn Network>,
        seed: u64,
    ) -> Result<Self, Error> {
        Self::builder(config).mount_in(runtime, volume, network, seed).await
    }

    /// Flushes everything and closes the session. Later calls fail.
    ///
    /// # Errors
    /// [`Error::Unflushed`] with the files whose data could not be flushed in time.
    pub async fn shutdown(&self) -> Result<(), Error> {
        self.shutdown_within(SHUTDOWN_FLUSH_MAX).await
    }

    /// As [`FileSystem::shutdown`], which takes up to 18 s, with another time for the flush, in place of its 15 s.
    ///
    /// # Errors
    /// As [`FileSystem::shutdown`].
    pub async fn shutdown_within(&self, flush_max: Duration) -> Result<(), Error> {
        let Mounted { shell, reader, async_directories, .. } = &*self.mounted;
        let runtime = &*shell.runtime;
        let flushed = within(runtime, flush_max, shell.run(Call::Sync)).await;
        let mut unflushed = shell.with(|core, _| {
            [core.files.unflushed(), core.cache.inodes_ahead().collect(), core.files.untold()].concat()
        });
        unflushed.sort();
        unflushed.dedup();
        let mut files: Vec<_> = unflushed.iter().map(|inode| UnflushedFile { inode: *inode, path: None }).collect();
        within(runtime, SHUTDOWN_NAMING_MAX, paths::find(self, &mut files)).await;
        if within(runtime, SHUTDOWN_CLOSE_MAX, shell.run(Call::Close)).await.is_none() {
            tracing::debug!("the table was not told that the session ends");
        }
        reader.cache.clear();
        match flushed {
            Some(Ok(Answer::Done)) if files.is_empty() => Ok(()),
            Some(Err(error)) if files.is_empty() && *async_directories => Err(error),
            _ => Err(Error::Unflushed(files)),
        }
    }

    /// Makes everything written so far durable. A lost write stays with its file, to be reported there.
    ///
    /// # Errors
    /// [`Error::TimedOut`] if not everything could be flushed; it is kept. [`Error::SessionLost`] once after asynchronous directory
    /// operations were lost.
    pub async fn sync_all(&self) -> Result<(), Error> {
        self.run(Call::Sync).await.map(|_| ())
    }

    /// fsync(2) of a directory: makes all earlier changes of names and attributes durable. Only needed with
    /// [`MountBuilder::async_directories`].
    ///
    /// # Errors
    /// As [`FileSystem::sync_all`]. Each directory with lost changes reports them once too.
    pub async fn sync_directory(&self, inode: InodeId) -> Result<(), Error> {
        self.run(Call::SyncDirectory(inode)).await.map(drop)
    }

    /// The top directory that the credential gives access to, and its path when the credential was created. For a whole volume these are
    /// [`InodeId::ROOT`] and an empty path.
    #[must_use]
    pub fn root(&self) -> (InodeId, &str) {
        (InodeId(self.mounted.grant.limits.unwrap_or_default().directory).max(InodeId::ROOT), &self.mounted.grant.path)
    }

    /// Whether the configuration or the credential forbids changes.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        self.mounted.read_only
    }

    /// Whether an inode is in a snapshot, or the volume's mode forbids all changes as far as this mount has heard.
    #[must_use]
    pub fn is_frozen(&self, inode: InodeId) -> bool {
        holdfast_proto::snapshots::tag_of(inode) != 0 || self.mounted.shell.with(|core, _| core.rules.is_frozen())
    }

    /// Whether the credential denies root's privileges. The cluster then refuses new inodes of user or group 0.
    #[must_use]
    pub fn squashes_root(&self) -> bool {
        self.mounted.grant.limits.unwrap_or_default().root_squash
    }

    /// Sizes for statfs(2).
    ///
    /// # Errors
    /// What the table answers, or no answer.
    pub async fn stat_file_system(&self) -> Result<FileSystemStat, Error> {
        self.stat_file_system_at(InodeId(0)).await.map(|(stat, _)| stat)
    }

    /// The same within the directory quotas around an inode, with their limit of inodes if there is one.
    ///
    /// # Errors
    /// A refusal by the metanodes, or a timeout.
    pub async fn stat_file_system_at(&self, inode: InodeId) -> Result<(FileSystemStat, Option<u64>), Error> {
        let request = StatFs { inode: inode.0, with_freeing: false };
        let stat = self.ask(read_request::Op::StatFs(request)).await?.stat.unwrap_or_default();
        let used_bytes = stat.used_bytes.saturating_sub(stat.yielding_bytes);
        let left = if stat.quota_bytes == 0 { u64::MAX } else { stat.quota_bytes.saturating_sub(used_bytes) };
        let available_bytes = stat.available_bytes.min(left);
        let total_bytes = used_bytes.saturating_add(available_bytes);
        Ok((
            FileSystemStat { total_bytes, available_bytes, inodes: stat.inodes },
            Some(stat.limit_inodes).filter(|it| *it > 0),
        ))
    }

    /// Bytes of memory held for written data, for maps of files, and for blocks that were read or are being read to be kept.
    /// Never above [`MountConfig::memory_bytes`], unless one write is larger than half of that.
    #[must_use]
    pub fn held_bytes(&self) -> u64 {
        self.mounted.shell.with(|core, _| core.held_bytes()) + self.mounted.reader.cache.held_bytes() as u64
    }

    /// Sum of the most that each cache held after any step of this mount, in bytes: tests compare it with the budget.
    #[must_use]
    pub fn most_held_bytes(&self) -> u64 {
        self.mounted.shell.with(|core, _| core.most_held_bytes) + self.mounted.reader.cache.most_held_bytes() as u64
    }

    /// The session, and the time for which this mount counts on the table to keep it: what is left of its lease. Nothing
    /// while the lease has run out without an answer, or no session is open. Simulations compare it with the table.
    #[must_use]
    pub fn session_lease(&self) -> Option<(SessionId, Duration)> {
        self.mounted.shell.with(|core, now| core.lease(now))
    }

    /// From now on, losing the session or a buffered write is permanent: pending and later operations fail, and no new session is opened.
    /// By default a loss is reported once, and a pending `fallocate` or truncation continues in the next session.
    pub fn stop_on_loss(&self) {
        self.mounted.shell.with(|core, _| core.session.stop_on_loss());
    }

    /// The error with which operations fail after a [loss](Self::stop_on_loss), or while the credential is refused.
    #[must_use]
    pub fn failure(&self) -> Option<Error> {
        self.mounted.shell.with(|core, _| core.session.failure())
    }

    /// Names the caches above this mount, once, before anything is lent to them.
    pub fn set_kernel(&self, kernel: Weak<dyn Kernel>) {
        self.mounted.shell.kernel.get_or_init(|| kernel);
        self.mounted.shell.with(|core, _| core.take_part_in_censuses());
    }

    /// Attributes that the kernel may believe, and for how long. Asks nobody.
    #[must_use]
    pub fn lend_attributes(&self, inode: InodeId) -> Option<(Attributes, Duration)> {
        let (attr, validity) = self.mounted.shell.with(|core, now| core.lend_attributes(inode, now))?;
        Some((attributes_of(&attr).ok()?, validity))
    }

    /// Whether the cache has a directory's names up to a cookie, and would keep the page behind it. Asks nobody.
    #[must_use]
    pub fn lacks_page(&self, directory: InodeId, after_cookie: u64) -> bool {
        self.mounted.shell.with(|core, _| core.cache.lacks_page(directory, after_cookie))
    }

    /// Whether the kernel may still believe something that it was lent of an inode.
    #[must_use]
    pub fn is_lent(&self, inode: InodeId) -> bool {
        self.mounted.shell.with(|core, now| core.cache.loans.is_lent(inode, now))
    }

    /// For each inode, whether the kernel was lent it so lately that lending it again would gain little.
    #[must_use]
    pub fn are_newly_lent(&self, inodes: impl Iterator<Item = InodeId>) -> Vec<bool> {
        self.mounted.shell.with(|core, now| inodes.map(|inode| core.cache.loans.is_newly_lent(inode, now)).collect())
    }

    /// Time for which the kernel may believe that a name leads to this inode, or to none. Asks nobody.
    #[must_use]
    pub fn lend_name(&self, directory: InodeId, name: &[u8], inode: Option<InodeId>) -> Duration {
        self.mounted.shell.with(|core, now| core.lend_name(directory, name, inode.unwrap_or_default(), now))
    }

    /// Use of the page cache by a handle that was just opened.
    #[must_use]
    pub fn paging(&self, handle: FileHandle) -> Paging {
        self.mounted.shell.with(|core, _| core.paging(handle))
    }

    /// Whether the other mounts that use the file of a handle that was just opened only read it. Its writes may then use the page cache
    /// in spite of [`Paging::Bypass`], for no other mount has writes that hold a page's lock.
    #[must_use]
    pub fn is_only_writer(&self, handle: FileHandle) -> bool {
        self.mounted.shell.with(|core, _| core.is_only_writer(handle))
    }

    /// Inodes with a lost write that no call has told of yet.
    #[must_use]
    pub fn untold_losses(&self) -> Vec<InodeId> {
        self.mounted.shell.with(|core, _| core.files.untold())
    }

    fn run(&self, call: Call) -> Running<'_> {
        if self.mounted.async_directories
            && matches!(call, Call::Mutate(_) | Call::Barrier { .. } | Call::Create { .. } | Call::Replace(..))
        {
            let wall_ns = self.mounted.shell.runtime.wall_ns();
            self.mounted.shell.with(|core, _| core.clock.set_host(wall_ns));
        }
        self.mounted.shell.run_as(call, self.uid)
    }

    /// No `async`: the question is asked now unless rates are limited, and no future holds it.
    fn ask(&self, op: read_request::Op) -> impl Future<Output = Result<Box<ReadResponse>, Error>> + '_ {
        let running = self.run_paced(Call::Ask(op));
        async move {
            match running.await? {
                Answer::Read(response) => Ok(response),
                _ => Err(missing()),
            }
        }
    }

    /// A change that nothing need precede.
    fn mutate(&self, op: mutation::Op) -> impl Future<Output = Result<Box<MutateResponse>, Error>> + '_ {
        self.change(Call::Mutate(op))
    }

    /// A change of an inode that everything written to it before must precede.
    fn change_after_writes(
        &self,
        inode: InodeId,
        op: mutation::Op,
    ) -> impl Future<Output = Result<Box<MutateResponse>, Error>> + '_ {
        self.change(Call::Barrier { inode, op })
    }

    fn change(&self, call: Call) -> impl Future<Output = Result<Box<MutateResponse>, Error>> + '_ {
        let running = self.check_writable().map(|()| self.run_paced(call));
        async move {
            match running?.await? {
                Answer::Mutated(response) => Ok(response),
                _ => Err(missing()),
            }
        }
    }

    fn check_writable(&self) -> Result<(), Error> {
        if self.mounted.read_only { Err(Error::ReadOnly) } else { Ok(()) }
    }
}

/// Attributes that an answer must have.
fn shown(attributes: Option<Attr>) -> Result<Attributes, Error> {
    attributes_of(&attributes.ok_or_else(missing)?)
}

/// The kind of that number, if this version knows it.
fn kind_of(number: i32) -> Result<NodeKind, Error> {
    match Kind::try_from(number) {
        Ok(Kind::File) => Ok(NodeKind::File),
        Ok(Kind::Directory) => Ok(NodeKind::Directory),
        Ok(Kind::Symlink) => Ok(NodeKind::Symlink),
        Ok(Kind::Fifo) => Ok(NodeKind::Fifo),
        Ok(Kind::Socket) => Ok(NodeKind::Socket),
        Ok(Kind::CharDevice) => Ok(NodeKind::CharDevice),
        Ok(Kind::BlockDevice) => Ok(NodeKind::BlockDevice),
        Ok(Kind::Unknown) | Err(_) => Err(Error::Unknown { what: "kind of inode", number }),
    }
}

fn attributes_of(attr: &Attr) -> Result<Attributes, Error> {
    Ok(Attributes {
        inode: attr.inode.into(),
        kind: kind_of(attr.kind)?,
        mode: attr.mode,
        nlink: attr.nlink,
        uid: attr.uid,
        gid: attr.gid,
        rdev: attr.rdev,
        flags: InodeFlags::from_bits_retain(attr.flags),
        size_bytes: attr.size_bytes,
        mapped_bytes: attr.mapped_bytes,
        atime_ns: attr.atime_ns,
        mtime_ns: attr.mtime_ns,
        ctime_ns: attr.ctime_ns,
        btime_ns: attr.btime_ns,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_inode_of_an_unknown_kind_is_an_input_output_error() {
        for kind in [0, 999, -1] {
            let error = attributes_of(&Attr { kind, ..Attr::default() }).unwrap_err();
            assert_eq!(error.errno(), libc::EIO, "kind {kind}");
            assert!(error.to_string().contains("returned an unknown"), "{error}");
        }
    }
}
