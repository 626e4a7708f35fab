//! The adapter: the kernel's requests as calls of [`FileSystem`].
//!
//! Assumptions: inode numbers are the volume's own and never reused, so that lookups need not be counted;
//! the kernel checks permissions and ACLs; it believes names and attributes for as long as the client lends them (D5).

mod access;
mod activity;
mod caches;
mod capabilities;
mod chattr;
mod convert;
mod data;
mod directory;
mod handover;
mod ownership;
mod page_cache;
mod pages;
mod questions;
mod removing;
mod resent;
mod resizing;
mod serve;
mod squash;
mod subtrees;
mod vanished;
mod xattr;

pub(crate) use access::AccessPolicy;
pub(crate) use capabilities::REQUEST_BYTES_MAX;
pub(crate) use handover::AdapterState;
#[cfg(test)]
pub(crate) use {capabilities::settings, convert::opened, serve::begin_until};

use access::AccessTimes;
use activity::Activity;
use bytes::Bytes;
use caches::Caches;
use convert::{errno, handle};
use directory::Directories;
use holdfast_client::{Attributes, FileHandle, FileSystem, NodeKind, SetAttributes};
use holdfast_common::mode::SUID_SGID;
use holdfast_common::{AclKind, InodeFlags, InodeId};
use holdfast_fuse::answer::{self, Entry, Listing, Opened, Space, Xattr};
use holdfast_fuse::request::{
    self, Allocate, Control, CopyRange, Create, Flush, Fsync, GetXattr, Link, Locking, MakeNode, Open, Read,
    ReadDirectory, Rename, Room, Seek, SetXattr, Write,
};
use holdfast_fuse::{Call, Capabilities, Errno, Handle, Lock, NodeId, Operations, Result, Settings, Work};
use page_cache::Growth;
use parking_lot::Mutex;
use resizing::{Resize, Resizing};
use squash::{READ, SEARCH, WRITE};
use std::collections::HashSet;
use std::io;
use std::sync::Arc;
use tokio::runtime;

/// A volume as the file system of a FUSE session.
pub(crate) struct Adapter {
    pub(crate) file_system: FileSystem,
    /// Directory that is mounted.
    pub(crate) root: InodeId,
    runtime: runtime::Handle,
    /// Every file is as if opened with O_SYNC.
    sync_writes: bool,
    /// Those that the kernel offers.
    capabilities: Capabilities,
    access_times: Arc<AccessTimes>,
    directories: Directories,
    pub(crate) caches: Arc<Caches>,
    /// Inodes whose ACL the kernel may have. It keeps that until it finds the attributes run out, which a stat(2) may hide.
    with_acl: Mutex<HashSet<InodeId>>,
    resizing: Resizing,
    removers: removing::Removers,
    tickets: questions::Tickets,
    activity: Arc<Activity>,
}

impl Adapter {
    /// Serves a directory of a file system by tasks on `runtime`.
    pub(crate) fn new(
        (file_system, root): (FileSystem, InodeId),
        runtime: runtime::Handle,
        sync_writes: bool,
        policy: AccessPolicy,
    ) -> Self {
        let access_times = AccessTimes::new(file_system.clone(), policy);
        let (directories, with_acl, resizing, removers, tickets, activity) = Default::default();
        let caches = Arc::new(Caches::new(root));
        file_system.set_kernel(Arc::<Caches>::downgrade(&caches));
        Self {
            file_system,
            root,
            runtime,
            sync_writes,
            capabilities: Capabilities::empty(),
            access_times,
            directories,
            caches,
            with_acl,
            resizing,
            removers,
            tickets,
            activity,
        }
    }

    /// The inode that the kernel means: it calls the root of every mount 1.
    fn inode(&self, node: NodeId) -> InodeId {
        if node == NodeId::ROOT { self.root } else { InodeId(node.0) }
    }

    fn shown(&self, attributes: &Attributes) -> answer::Attributes {
        let inode = InodeId(attributes.inode.0 & crate::snapshot::shown_bits(self.root));
        convert::attributes(&Attributes { inode, atime_ns: self.access_times.of(attributes), ..*attributes })
    }

    fn entry(&self, attributes: &Attributes) -> Entry {
        // A restored table gives numbers again, of which NFS clients may still have handles. The kernel keeps 32 bits.
        let generation = attributes.btime_ns.cast_unsigned() & u64::from(u32::MAX);
        let (node, generation) =
            (self.caches.node(attributes.inode), if attributes.inode == self.root { 0 } else { generation });
        Entry { node, generation, attributes: self.shown(attributes), ..Entry::default() }
    }

    /// An entry with attributes that the kernel may keep. Not for the answer to a change: the kernel takes that one even behind a recall.
    fn lend(&self, inode: InodeId) -> Option<Entry> {
        let (attributes, validity) =
            self.resizing.unless_under_way(inode, || self.file_system.lend_attributes(inode))?;
        if !self.caches.pages.admits_size(self.caches.node(inode), attributes.size_bytes) {
            return None;
        }
        let mut entry = self.entry(&attributes);
        // A write takes these bits away, and the kernel does not notice.
        let is_privileged = attributes.kind == NodeKind::File && attributes.mode & SUID_SGID != 0;
        let has_acl = attributes.flags.intersects(InodeFlags::ACCESS_ACL | InodeFlags::DEFAULT_ACL);
        if !is_privileged && !has_acl && !self.with_acl.lock().contains(&inode) {
            entry.attributes.validity = validity;
        }
        Some(entry)
    }

    /// The entry for attributes that were just fetched, as soon as the kernel may learn their size.
    async fn show(&self, found: &Attributes) -> Entry {
        if let Some(lent) = self.lend(found.inode) {
            return lent;
        }
        self.caches.pages.await_size(self.caches.node(found.inode), found.size_bytes).await;
        self.entry(found)
    }

    /// The entry, valid for as long as its name is lent.
    fn named(&self, call: &Call, name: &[u8], entry: Entry) -> Entry {
        let inode = (entry.node != NodeId(0)).then(|| self.inode(entry.node));
        Entry { validity: self.file_system.lend_name(self.inode(call.node()), name, inode), ..entry }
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

    /// "." and "..", by which the kernel finds the inode of a file handle and its place. It has the inodes of open files itself.
    async fn find_exported(&self, inode: InodeId, name: &[u8]) -> Result<Attributes> {
        let found = match name {
            b".." if inode != self.root => self.file_system.lookup(inode, name).await,
            _ => self.file_system.get_attributes(inode).await,
        };
        let found = found.map_err(errno)?;
        // The root above a mounted subdirectory has no number that the kernel could be told.
        let is_outside = found.inode == InodeId::ROOT && self.root != InodeId::ROOT;
        if found.nlink == 0 || is_outside { Err(Errno::ESTALE) } else { Ok(found) }
    }

    /// The kernel takes a created file for new and will not truncate it. Another mount may have made and filled it since the kernel looked.
    async fn truncate_created(
        &self,
        call: &Call,
        inode: InodeId,
        file: FileHandle,
        Open { kill_suid_sgid, .. }: Open,
    ) -> Result<Attributes> {
        let set = SetAttributes { size_bytes: Some(0), kill_suid_sgid, ..SetAttributes::default() };
        let _resize = self.resize(inode);
        let truncated = self.set_attributes(call, inode, set).await;
        if truncated.is_err() {
            // The kernel will never release what it was not told of.
            self.file_system.release(file).await.map_err(errno)?;
        }
        truncated
    }

    /// A handover withdraws the wait from the leader. The process that serves afterwards waits again.
    async fn wait_for_lock(&self, call: &Call, lock: holdfast_client::Lock) -> Result<()> {
        loop {
            let withdrawn = async {
                tokio::select! {
                    () = call.interrupted() => {}
                    () = self.activity.asked_to_park() => {}
                }
            };
            match self.file_system.lock(lock, withdrawn).await.map_err(errno) {
                Err(Errno::EINTR) if !call.is_interrupted() => self.activity.park().await,
                outcome => return outcome,
            }
        }
    }

    async fn set_attributes(&self, call: &Call, inode: InodeId, set: SetAttributes) -> Result<Attributes> {
        let is_told_to_kill = self.capabilities.contains(Capabilities::HANDLE_KILLPRIV_V2);
        let changed = ownership::set_attributes(&self.file_system, call, inode, set, is_told_to_kill).await?;
        if set.kill_suid_sgid && set.size_bytes.is_some() {
            return ownership::clear_foreign_sgid(&self.file_system, call, changed).await;
        }
        Ok(changed)
    }
}

impl Operations for Adapter {
    fn init(&mut self, offered: Capabilities) -> io::Result<Settings> {
        self.capabilities = offered - capabilities::disabled()?;
        capabilities::warn_of_limitations(self.capabilities);
        self.caches.agree(self.capabilities);
        let wanted = capabilities::settings();
        Ok(Settings { capabilities: wanted.capabilities & self.capabilities, ..wanted })
    }

    fn spawn(&self, call: Call, work: Work) {
        if call.is_resent() {
            self.release_unanswered(&call);
        }
        if call.is_resent() && !resent::is_repeatable(call.operation()) {
            self.refuse_resent(call, work);
        } else if call.is_direct_transfer() && self.activity.is_parking() {
            self.begin_after_parking(call, work);
        } else {
            serve::begin(&self.runtime, call, work, self.activity.begin());
        }
    }

    fn forget(&self, node: NodeId, _: u64) {
        self.with_acl.lock().remove(&self.inode(node));
        self.resizing.forget(self.inode(node));
        self.caches.forget(node);
    }

    async fn lookup(&self, call: &Call, name: Bytes) -> Result<Entry> {
        let parent = self.inode(call.node());
        if name == "." || name == ".." {
            return Ok(self.entry(&self.find_exported(parent, &name).await?));
        }
        self.check_squashed(call, SEARCH).await?;
        let entry = match self.file_system.lookup(parent, &name).await.map_err(errno) {
            Ok(found) => self.show(&found).await,
            Err(Errno::ENOENT) => Entry::default(),
            Err(error) => return self.unless_vanished(call, Err(error)).await,
        };
        Ok(self.named(call, &name, entry))
    }

    async fn getattr(&self, call: &Call, _: Option<Handle>) -> Result<answer::Attributes> {
        match self.file_system.get_attributes(self.inode(call.node())).await.map_err(errno) {
            Ok(found) => Ok(self.show(&found).await.attributes),
            Err(error) => Ok(self.shown(&self.vanished(call, error).await?)),
        }
    }

    async fn setattr(&self, call: &Call, set: request::SetAttributes) -> Result<answer::Attributes> {
        let inode = self.inode(call.node());
        if set.atime.is_some() {
            self.access_times.forget(inode).await;
        }
        let changes = convert::changes(&set);
        self.check_squashed_change(call, &changes).await?;
        let _resize = changes.size_bytes.map(|size_bytes| self.resize_to(inode, size_bytes));
        Ok(self.shown(&self.set_attributes(call, inode, changes).await?))
    }

    async fn readlink(&self, call: &Call, (): ()) -> Result<Bytes> {
        self.file_system.read_link(self.inode(call.node())).await.map_err(errno)
    }

    async fn mknod(&self, call: &Call, request: MakeNode) -> Result<Entry> {
        self.check_squashed(call, WRITE | SEARCH).await?;
        let (parent, node) = (self.inode(call.node()), convert::new_node(&request)?);
        let mode = convert::new_mode(request.mode, request.umask);
        let mode = ownership::restrict_new_mode(&self.file_system, call, parent, mode).await?;
        let made = self.file_system.create_node(parent, &request.name, node, mode, self.owner(call)).await;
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
        let moved =
            self.file_system.rename(self.inode(call.node()), &name, self.inode(new_parent), &new_name, mode).await;
        if new_parent != call.node() {
            self.caches.changed(new_parent);
        }
        self.changed(call, moved.map_err(errno))
    }

    async fn link(&self, call: &Call, Link { node, name }: Link) -> Result<Entry> {
        self.check_squashed(call, WRITE | SEARCH).await?;
        let linked = self.file_system.link(self.inode(node), self.inode(call.node()), &name).await;
        Ok(self.named(call, &name, self.entry(&self.changed(call, linked.map_err(errno))?)))
    }

    async fn open(&self, call: &Call, Open { flags, .. }: Open) -> Result<Opened> {
        self.check_squashed(call, squash::to_open(flags)).await?;
        let file = self.file_system.open(self.inode(call.node()), convert::open_mode(flags, self.sync_writes)).await;
        self.opened(call, file.map_err(errno)?, flags)
    }

    async fn create(&self, call: &Call, Create { name, mode, umask, open }: Create) -> Result<(Entry, Opened)> {
        self.check_squashed(call, WRITE | SEARCH).await?;
        let parent = self.inode(call.node());
        let (mode, open_mode) = (convert::new_mode(mode, umask), convert::open_mode(open.flags, self.sync_writes));
        let mode = ownership::restrict_new_mode(&self.file_system, call, parent, mode).await?;
        let created = match &name {
            Some(name) => {
                self.file_system
                    .create(parent, name, mode, self.owner(call), open.flags & libc::O_EXCL != 0, open_mode)
                    .await
            }
            None => self.file_system.create_unnamed(parent, mode, self.owner(call), open_mode).await,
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
        // A reader has nothing to flush, and must not be told of a write that another handle lost (R22).
        let writes = self.file_system.open_file(file).map_err(errno)?.0.write;
        let flushed = if writes { self.file_system.flush(file).await } else { Ok(()) };
        flushed.and(self.file_system.note_close(inode, file).await).map_err(errno)
    }

    async fn fsync(&self, call: &Call, sync: Fsync) -> Result<()> {
        // The kernel may believe in the size of a write that was lost.
        self.file_system
            .fsync(handle(sync.handle))
            .await
            .map_err(errno)
            .and_then(|()| self.check_sync(call, Some(handle(sync.handle))))
            .inspect_err(|_| self.caches.changed(call.node()))
    }

    async fn release(&self, call: &Call, file: Handle) -> Result<()> {
        self.caches.pages.release(call.node(), file);
        self.file_system.release(handle(file)).await.map_err(errno)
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
        match chattr::serve(&self.file_system, self.is_privileged(call), self.inode(call.node()), request).await {
            // Only those that set something have no answer.
            Ok(answer) if answer.is_empty() => self.changed(call, Ok(answer)),
            other => other,
        }
    }

    async fn getlk(&self, call: &Call, request: Locking) -> Result<Option<Lock>> {
        let held = self.file_system.test_lock(convert::lock(self.inode(call.node()), &request)).await;
        Ok(held.map_err(errno)?.map(convert::held_lock))
    }

    async fn setlk(&self, call: &Call, request: Locking) -> Result<()> {
        let lock = convert::lock(self.inode(call.node()), &request);
        let outcome = match request.lock.kind {
            None => self.file_system.unlock(lock).await,
            Some(_) if request.waits => return self.wait_for_lock(call, lock).await,
            Some(_) => self.file_system.try_lock(lock).await,
        };
        outcome.map_err(errno)
    }

    async fn opendir(&self, call: &Call, _: Open) -> Result<Opened> {
        self.check_squashed(call, READ).await?;
        Ok(Opened { handle: self.directories.open(), ..Opened::default() })
    }

    async fn readdir(&self, call: &Call, mut request: ReadDirectory) -> Result<Listing> {
        request.listing.mask_inodes(crate::snapshot::shown_bits(self.root));
        let lend = |name: &[u8], inode| {
            // The name first: a recall waits 100 ms for attributes that were lent, but never sent.
            let validity = self.file_system.lend_name(self.inode(call.node()), name, Some(inode));
            if validity.is_zero() { None } else { Some(Entry { validity, ..self.lend(inode)? }) }
        };
        let listed = self.directories.list(&self.file_system, self.inode(call.node()), &mut request, lend).await;
        if let Some(listed) = self.unless_vanished(call, listed).await? {
            self.access_times.note(&listed, request.flags);
        }
        Ok(request.listing)
    }

    async fn fsyncdir(&self, call: &Call, _: Fsync) -> Result<()> {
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
        self.changed(call, xattr::set(&self.file_system, call, self.inode(call.node()), request).await)
    }

    async fn getxattr(&self, call: &Call, GetXattr { name, room }: GetXattr) -> Result<Xattr> {
        let inode = self.inode(call.node());
        let value = xattr::get(&self.file_system, call, self.root, inode, &name).await;
        let value = self.unless_vanished(call, value).await?;
        if AclKind::of_xattr(&name).is_some() {
            self.with_acl.lock().insert(inode);
        }
        room.fill(value)
    }

    async fn listxattr(&self, call: &Call, room: Room) -> Result<Xattr> {
        room.fill(xattr::list(&self.file_system, self.is_privileged(call), self.inode(call.node())).await?)
    }

    async fn removexattr(&self, call: &Call, name: Bytes) -> Result<()> {
        self.check_squashed_xattr(call, &name).await?;
        self.changed(call, xattr::remove(&self.file_system, call, self.inode(call.node()), &name).await)
    }

    async fn statfs(&self, call: &Call, (): ()) -> Result<Space> {
        Ok(convert::space(self.file_system.stat_file_system_at(self.inode(call.node())).await.map_err(errno)?))
    }
}
