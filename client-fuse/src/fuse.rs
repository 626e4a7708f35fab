//! The adapter: the kernel's requests as calls of [`FileSystem`].
//!
//! Assumptions: inode numbers are the volume's own and never reused;
//! the kernel checks permissions and ACLs; it believes names and attributes for as long as the client lends them (D5).

mod access;
mod activity;
mod attributes;
mod background;
mod caches;
mod caller;
mod capabilities;
mod chattr;
mod convert;
mod copy_up;
mod data;
mod directory;
mod entrances;
mod entries;
mod handover;
mod lock_wait;
mod lost_locks;
mod mapping;
mod nodes;
mod ownership;
mod page_cache;
mod pages;
mod questions;
mod removing;
mod resent;
mod resizing;
mod serve;
mod sources;
mod squash;
mod subtrees;
mod vanished;
mod wal_index;
mod xattr;

pub(crate) use handover::AdapterState;
#[cfg(test)]
pub(crate) use {capabilities::settings, convert::opened, serve::begin_until};

use crate::options::MountOptions;
use access::{AccessPolicy, AccessTimes};
use activity::Activity;
use bytes::Bytes;
use caches::Caches;
use convert::{errno, handle};
use directory::Directories;
use holdfast_client::{FileSystem, RenameMode};
use holdfast_common::InodeId;
use holdfast_fuse::answer::{self, Entry, Listing, Opened, Space, Xattr};
use holdfast_fuse::request::{
    self, Allocate, Control, CopyRange, Create, Flush, GetXattr, Link, Locking, MakeNode, Open, Read, ReadDirectory,
    Rename, Room, Seek, SetXattr, Write,
};
use holdfast_fuse::{Call, Capabilities, Errno, Handle, Lock, NodeId, Operations, Result, Settings, Work};
use page_cache::Growth;
use parking_lot::Mutex;
use resizing::{Resize, Resizing};
use squash::{READ, SEARCH, WRITE};
use std::collections::HashSet;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use tokio::runtime;

/// A volume as the file system of a FUSE session.
pub(crate) struct Adapter {
    pub(crate) file_system: FileSystem,
    /// Directory that is mounted.
    pub(crate) root: InodeId,
    runtime: runtime::Handle,
    longest_call: std::time::Duration,
    /// Every file is as if opened with O_SYNC.
    sync_writes: bool,
    allows_id_mapping: bool,
    shares_mappings: bool,
    /// When an open last waited for the right to map its file, and did not get it.
    waited_in_vain_at: Mutex<Option<std::time::Instant>>,
    /// Those that the kernel offers.
    capabilities: Capabilities,
    access_times: Arc<AccessTimes>,
    directories: Directories,
    pub(crate) caches: Arc<Caches>,
    /// Inodes whose ACL the kernel may have. It keeps that until it finds the attributes run out, which a stat(2) may hide.
    with_acl: Mutex<HashSet<InodeId>>,
    pub(crate) lost_locks: Arc<lost_locks::LostLocks>,
    resizing: Resizing,
    removers: removing::Removers,
    sources: sources::Sources,
    tickets: questions::Tickets,
    activity: Arc<Activity>,
    pub(crate) background: background::Background,
    copy_ups: Mutex<copy_up::CopyUps>,
    /// The mount's own process that is having mappings written back, or 0.
    pub(crate) write_back: Arc<AtomicU32>,
}

impl Adapter {
    /// Serves a directory of a file system by tasks on `runtime`.
    pub(crate) fn new(
        top: (FileSystem, InodeId),
        point: &Path,
        runtime: runtime::Handle,
        options: &MountOptions,
    ) -> Self {
        let (file_system, root) = top;
        let access_times = AccessTimes::new(file_system.clone(), AccessPolicy::of(options.flags));
        let (directories, with_acl, resizing, removers, tickets, activity, copy_ups, write_back) = Default::default();
        let caches = Arc::new(Caches::new(root));
        file_system.set_kernel(Arc::<Caches>::downgrade(&caches));
        Self {
            allows_id_mapping: options.id_mapping.unwrap_or(!file_system.squashes_root()),
            longest_call: file_system.longest_call(),
            lost_locks: lost_locks::LostLocks::new(file_system.clone(), root, point, runtime.clone()),
            file_system,
            root,
            runtime,
            sync_writes: options.sync_writes,
            shares_mappings: options.shares_mappings,
            waited_in_vain_at: Mutex::default(),
            capabilities: Capabilities::empty(),
            access_times,
            directories,
            caches,
            with_acl,
            resizing,
            removers,
            sources: sources::Sources::default(),
            tickets,
            activity,
            background: background::Background::default(),
            copy_ups,
            write_back,
        }
    }

    /// The inode that the kernel means: it calls the root of every mount 1.
    fn inode(&self, node: NodeId) -> InodeId {
        if node == NodeId::ROOT { self.root } else { entrances::unmarked(node) }
    }

    /// The file system for a change, with the call's user if the volume records that.
    fn acting(&self, call: &Call, may_remove: bool) -> FileSystem {
        self.file_system.acting_as(self.file_system.records_user(may_remove).then(|| caller::uid(call)).flatten())
    }

    /// Whether a shared mapping may have pages that are not written back.
    pub(crate) fn may_have_dirty_pages(&self) -> bool {
        self.caches.pages.may_have_dirty()
    }

    fn is_write_back(&self, call: &Call) -> bool {
        call.thread() != 0 && call.thread() == self.write_back.load(Ordering::Acquire)
    }

    /// The outcome of a change of the call's inode.
    fn changed<T>(&self, call: &Call, outcome: Result<T>) -> Result<T> {
        self.caches.changed(call.node());
        outcome
    }

    /// Takes back what the kernel believes of a file, before a call changes its size.
    fn resize(&self, inode: InodeId) -> Resize<'_> {
        self.resizing.begin(inode, || {
            if self.file_system.is_lent(inode) {
                self.caches.changed(self.caches.node(inode));
            }
        })
    }

    /// The same for a call other than a direct write.
    fn resize_to(&self, inode: InodeId, size_bytes: u64) -> (Resize<'_>, Growth<'_>) {
        (self.resize(inode), self.caches.pages.begin_growth(self.caches.node(inode), size_bytes))
    }
}

impl Operations for Adapter {
    fn init(&mut self, offered: Capabilities) -> io::Result<Settings> {
        self.capabilities = capabilities::usable(offered, self.shares_mappings)?;
        self.caches.agree(self.capabilities);
        let wanted = capabilities::settings();
        let mut capabilities = wanted.capabilities & self.capabilities;
        if !self.allows_id_mapping {
            capabilities -= Capabilities::ALLOW_IDMAP;
        }
        Ok(Settings { capabilities, ..wanted })
    }

    fn spawn(&self, call: Call, work: Work) {
        let mut work = self.lost_locks.guard_work(&call, work);
        if self.file_system.needs_callers() {
            work = Box::pin(holdfast_client::on_behalf_of(self.sources.of(&call), work));
        }
        if call.is_resent() {
            self.release_unanswered(&call);
        }
        if call.is_resent() && !resent::is_repeatable(call.operation()) {
            self.refuse_resent(call, work);
        } else if call.is_direct_transfer() && self.activity.is_parking() {
            self.begin_after_parking(call, work);
        } else {
            serve::begin(&self.runtime, call, work, self.activity.begin(), self.longest_call);
        }
    }

    fn forget(&self, node: NodeId, lookups: u64) {
        self.copy_ups.lock().cancel(node);
        self.with_acl.lock().remove(&self.inode(node));
        self.resizing.forget(self.inode(node));
        self.caches.forget(node, lookups);
    }

    async fn lookup(&self, call: &Call, name: Bytes) -> Result<Entry> {
        let parent = self.inode(call.node());
        if name == "." || name == ".." {
            let entry = self.exported_entry(call.node(), &name).await?;
            self.count(call.node(), b"", &entry);
            return Ok(entry);
        }
        if crate::questions::ticket_in(&name).is_some() {
            return Ok(Entry::default());
        }
        self.check_squashed(call, SEARCH).await?;
        let entry = match self.file_system.lookup(parent, &name).await.map_err(errno) {
            Ok(found) => self.found_in(call.node(), &found, self.show(&found).await).await?,
            Err(Errno::ENOENT) => Entry::default(),
            Err(error) => return self.unless_vanished(call, Err(error), Errno::ENOENT).await,
        };
        Ok(self.named(call, &name, entry))
    }

    /// The kernel names a handle when it looks for the end of an open file, and none for stat(2) and fstat(2).
    async fn getattr(&self, call: &Call, handle: Option<Handle>) -> Result<answer::Attributes> {
        let (fs, inode) = (&self.file_system, self.inode(call.node()));
        let found = match handle {
            Some(_) => fs.get_attributes_for_io(inode).await,
            None => fs.get_attributes(inode).await,
        };
        let shown = match found.map_err(errno) {
            Ok(found) => self.show(&found).await.attributes,
            Err(error) => self.vanished(call, error).await?,
        };
        self.caches.nodes.lock().tell(call.node(), &shown, false);
        Ok(shown)
    }

    async fn setattr(&self, call: &Call, set: request::SetAttributes) -> Result<answer::Attributes> {
        self.serve_setattr(call, set).await
    }

    async fn readlink(&self, call: &Call, (): ()) -> Result<Bytes> {
        self.file_system.read_link(self.inode(call.node())).await.map_err(errno)
    }

    async fn mknod(&self, call: &Call, request: MakeNode) -> Result<Entry> {
        if let Some(ticket) = crate::questions::ticket_in(&request.name) {
            self.tickets.identify(ticket, call);
            return Err(Errno::ENAMETOOLONG);
        }
        self.check_squashed(call, WRITE | SEARCH).await?;
        let (parent, node) = (self.inode(call.node()), convert::new_node(&request)?);
        let mode = convert::new_mode(request.mode, request.umask);
        let mode = ownership::restrict_new_mode(&self.file_system, call, parent, mode).await?;
        let made = self.acting(call, false).create_node(parent, &request.name, node, mode, self.owner(call)).await;
        Ok(self.named(call, &request.name, self.entry(&self.changed(call, made.map_err(errno))?)))
    }

    async fn unlink(&self, call: &Call, name: Bytes) -> Result<()> {
        self.remove(call, &name, false).await
    }

    async fn rmdir(&self, call: &Call, name: Bytes) -> Result<()> {
        self.remove(call, &name, true).await
    }

    async fn rename(&self, call: &Call, Rename { name, new_parent, new_name, flags }: Rename) -> Result<()> {
        self.check_squashed_removal(call, self.inode(call.node()), &name).await?;
        self.check_squashed_removal(call, self.inode(new_parent), &new_name).await?;
        self.check_replaceable(self.inode(new_parent), &new_name).await?;
        let mode = convert::rename_mode(flags, self.owner(call))?;
        let exchanges = matches!(mode, RenameMode::Exchange);
        let moved = self
            .acting(call, true)
            .rename(self.inode(call.node()), &name, self.inode(new_parent), &new_name, mode)
            .await;
        if moved.is_ok() {
            self.caches.nodes.lock().rename((call.node(), &name), (new_parent, &new_name), exchanges);
        }
        if new_parent != call.node() {
            self.caches.changed(new_parent);
        }
        self.changed(call, moved.map_err(errno))
    }

    async fn link(&self, call: &Call, Link { node, name }: Link) -> Result<Entry> {
        self.check_squashed(call, WRITE | SEARCH).await?;
        let linked = self.acting(call, false).link(self.inode(node), self.inode(call.node()), &name).await;
        Ok(self.named(call, &name, self.entry(&self.changed(call, linked.map_err(errno))?)))
    }

    async fn open(&self, call: &Call, Open { flags, .. }: Open) -> Result<Opened> {
        self.check_squashed(call, squash::to_open(flags)).await?;
        let inode = self.inode(call.node());
        let mode = convert::open_mode(flags, self.sync_writes);
        let file = if mode.write || flags & convert::OPEN_TO_EXECUTE == 0 {
            let opener = if mode.write { self.acting(call, false) } else { self.file_system.clone() };
            opener.counting_uses(flags & libc::O_NOATIME == 0).open(inode, mode).await
        } else {
            Box::pin(self.file_system.open_program(inode)).await
        };
        let file = file.map_err(errno)?;
        if mode.read && mode.write && flags & libc::O_DIRECT == 0 {
            Box::pin(self.await_mapping_right(file, inode)).await;
        }
        self.opened(call, file, flags)
    }

    async fn create(&self, call: &Call, Create { name, mode, umask, open }: Create) -> Result<(Entry, Opened)> {
        self.check_squashed(call, WRITE | SEARCH).await?;
        let parent = self.inode(call.node());
        let (mode, open_mode) = (convert::new_mode(mode, umask), convert::open_mode(open.flags, self.sync_writes));
        let mode = ownership::restrict_new_mode(&self.file_system, call, parent, mode).await?;
        let created = match &name {
            Some(name) => {
                self.acting(call, false)
                    .counting_uses(open.flags & libc::O_NOATIME == 0)
                    .create(parent, name, mode, self.owner(call), open.flags & libc::O_EXCL != 0, open_mode)
                    .await
            }
            None => self.acting(call, false).create_unnamed(parent, mode, self.owner(call), open_mode).await,
        };
        let (mut made, file) = self.changed(call, created.map_err(errno))?;
        if name.is_none() {
            // The kernel takes this link away.
            made.nlink = 1;
        } else if open.flags & libc::O_TRUNC != 0 && made.size_bytes > 0 {
            made = self.truncate_created(call, made.inode, file, open).await?;
        }
        Ok((self.named(call, &name.unwrap_or_default(), self.entry(&made)), self.opened(call, file, open.flags)?))
    }

    async fn read(&self, call: &Call, read: Read) -> Result<Vec<Bytes>> {
        self.read_data(call, read).await
    }

    async fn write(&self, call: &Call, write: Write) -> Result<u64> {
        self.write_data(call, write).await
    }

    async fn flush(&self, call: &Call, flush: Flush) -> Result<()> {
        let (inode, file) = (self.inode(call.node()), handle(flush.handle));
        // First: a killed process does not wait for the rest, and another one may get its number.
        self.file_system.end_locks_of_owner(inode, flush.owner.0).await.map_err(errno)?;
        self.lost_locks.note_close(inode);
        // A reader has nothing to flush, and must not be told of a write that another handle lost (R22).
        let writes = self.file_system.open_file(file).map_err(errno)?.0.write;
        let flushed = if writes { self.file_system.flush(file).await } else { Ok(()) };
        flushed.and(self.file_system.note_close(inode, file).await).map_err(errno)
    }

    async fn fsync(&self, call: &Call, file: Handle) -> Result<()> {
        // The kernel may believe in the size of a write that was lost.
        self.file_system
            .fsync(handle(file))
            .await
            .map_err(errno)
            .and_then(|()| self.check_sync(call, Some(handle(file))))
            .inspect_err(|_| self.caches.changed(call.node()))
    }

    async fn release(&self, call: &Call, file: Handle) -> Result<()> {
        self.caches.pages.release(call.node(), file);
        self.lost_locks.openers.lock().remove(&file.0);
        let released = self.file_system.release_unflushed(handle(file)).await;
        self.lost_locks.note_close(self.inode(call.node()));
        released.map_err(errno)
    }

    async fn fallocate(&self, call: &Call, request: Allocate) -> Result<()> {
        self.allocate(call, request).await
    }

    async fn lseek(&self, _: &Call, seek: Seek) -> Result<u64> {
        let offset = u64::try_from(seek.offset).map_err(|_| Errno::ENXIO)?;
        self.file_system.seek(handle(seek.handle), offset, convert::whence(seek.whence)?).await.map_err(errno)
    }

    async fn copy_file_range(&self, call: &Call, request: CopyRange) -> Result<u64> {
        self.copy(call, request).await
    }

    async fn ioctl(&self, call: &Call, request: Control) -> Result<Bytes> {
        if request.command as libc::Ioctl == crate::warmup::COMMAND {
            let warming = crate::warmup::serve(&self.file_system, self.inode(call.node()), request);
            return Box::pin(warming).await.map_err(errno);
        }
        if request.command as libc::Ioctl == crate::questions::COMMAND {
            return Box::pin(self.answer_question(call, request)).await;
        }
        match chattr::serve(&self.acting(call, false), || self.may_protect(call), self.inode(call.node()), request)
            .await
        {
            // Only those that set something have no answer.
            Ok(answer) if answer.is_empty() => self.changed(call, Ok(answer)),
            other => other,
        }
    }

    async fn getlk(&self, call: &Call, request: Locking) -> Result<Option<Lock>> {
        Ok(self.test_lock(convert::lock(self.inode(call.node()), &request)).await?.map(convert::held_lock))
    }

    async fn setlk(&self, call: &Call, request: Locking) -> Result<()> {
        let lock = convert::lock(self.inode(call.node()), &request);
        let outcome = match request.lock.kind {
            None => self.file_system.unlock(lock).await.map_err(errno),
            Some(_) if request.waits => self.wait_for_lock(call, lock).await,
            Some(_) => self.file_system.try_lock(lock).await.map_err(errno),
        };
        let outcome =
            if outcome.is_ok() && request.lock.kind.is_some() { self.confirm_lock(lock).await } else { outcome };
        self.lost_locks.note_locking(self.inode(call.node()));
        outcome
    }

    async fn opendir(&self, call: &Call, _: Open) -> Result<Opened> {
        if !self.is_write_back(call) {
            self.check_squashed(call, READ).await?;
        }
        Ok(Opened { handle: self.directories.open(), ..Opened::default() })
    }

    async fn readdir(&self, call: &Call, mut request: ReadDirectory) -> Result<Listing> {
        request.listing.mask_inodes(crate::snapshot::shown_bits(self.root));
        let lend = |name: &[u8], inode| {
            // The name first: a recall waits 100 ms for attributes that were lent, but never sent.
            let validity = self.file_system.lend_name(self.inode(call.node()), name, Some(inode));
            if validity.is_zero() {
                None
            } else {
                entrances::listed_in(call.node(), Entry { validity, ..self.lend(inode)? })
            }
        };
        let count = |name: &[u8], entry: &Entry| self.count(call.node(), name, entry);
        let listed =
            self.directories.list(&self.file_system, self.inode(call.node()), &mut request, (lend, count)).await;
        if let Some(listed) = self.unless_vanished(call, listed, Errno::ENOENT).await? {
            self.access_times.note(&listed, request.flags);
        }
        Ok(request.listing)
    }

    async fn fsyncdir(&self, call: &Call, _: Handle) -> Result<()> {
        self.file_system.sync_directory(self.inode(call.node())).await.map_err(errno)?;
        self.check_sync(call, None)
    }

    async fn releasedir(&self, _: &Call, directory: Handle) -> Result<()> {
        self.directories.release(directory);
        Ok(())
    }

    async fn setxattr(&self, call: &Call, request: SetXattr) -> Result<()> {
        if request.name == crate::questions::TICKET_XATTR.to_bytes() {
            return self.tickets.register(call.node(), &request.value);
        }
        self.check_squashed_xattr(call, &request.name).await?;
        self.changed(call, self.set_xattr(call, request).await)
    }

    async fn getxattr(&self, call: &Call, GetXattr { name, room }: GetXattr) -> Result<Xattr> {
        room.fill(self.get_xattr(call, &name).await?)
    }

    async fn listxattr(&self, call: &Call, room: Room) -> Result<Xattr> {
        room.fill(self.list_xattrs(call).await?)
    }

    async fn removexattr(&self, call: &Call, name: Bytes) -> Result<()> {
        self.check_squashed_xattr(call, &name).await?;
        self.changed(call, self.remove_xattr(call, &name).await)
    }

    async fn syncfs(&self, call: &Call, (): ()) -> Result<()> {
        self.caches.pages.note_kernel_sync();
        if self.is_write_back(call) {
            return Ok(());
        }
        let has_loss = Box::pin(self.file_system.sync_and_peek()).await.map_err(errno)?;
        if has_loss { Err(Errno::EIO) } else { self.check_sync(call, None) }
    }

    async fn statfs(&self, call: &Call, (): ()) -> Result<Space> {
        Ok(convert::space(self.file_system.stat_file_system_at(self.inode(call.node())).await.map_err(errno)?))
    }
}
