//! Requests about the content of open files, and how each handle uses the kernel's page cache.

use super::Adapter;
use super::caller;
use super::convert::{self, errno, handle};
use super::ownership;
use super::page_cache::Growth;
use super::pages::Access;
use super::resent::Label;
use super::resizing::Resize;
use bytes::Bytes;
use holdfast_client::kernel::Paging;
use holdfast_client::store_waits::until_store;
use holdfast_client::{Attributes, FileHandle, OpenMode, WriteAt};
use holdfast_common::InodeFlags;
use holdfast_fuse::answer::{OpenFlags, Opened};
use holdfast_fuse::request::{Allocate, CopyRange, Read, Write};
use holdfast_fuse::{Call, Capabilities, Errno, Handle, NodeId, Result};
use holdfast_metrics::{Layer, count_bytes};
use std::ops::Range;
use std::pin::pin;

/// Size from which on a file's pages are worth more than an exact access time.
const KEPT_BYTES_MIN: u64 = 1 << 20;

/// Whether a handle bypasses the page cache although it then cannot be mapped.
///
/// The kernel honours O_DIRECT by itself, but would truncate the file to the size that it knows after a failed write. It splits cached
/// appends, whose parts an older leader does not keep together.
fn stays_direct(mode: OpenMode, flags: i32, joins_appends: impl FnOnce() -> bool) -> bool {
    mode.write && (flags & libc::O_DIRECT != 0 || (mode.append && !joins_appends()))
}

impl Adapter {
    /// Whether handles that bypass the page cache can be mapped, and the kernel writes dirty pages back before their transfers.
    pub(super) fn maps_direct_handles(&self) -> bool {
        self.capabilities.contains(Capabilities::DIRECT_IO_ALLOW_MMAP)
    }

    pub(super) fn opened(&self, call: &Call, file: FileHandle, flags: i32) -> Result<Opened> {
        let (mode, known) = self.file_system.open_file(file).map_err(errno)?;
        let mut opened = convert::opened(file, flags);
        let lacks_right = mode.write && !self.file_system.take_mapping_right(file);
        match self.file_system.paging(file) {
            // The kernel refuses a shared mapping of it. And only one mount has cached writes, which hold the locks of pages.
            _ if lacks_right => opened.flags |= OpenFlags::DIRECT_IO,
            // The others use the page cache, so that they can be mapped.
            Paging::Bypass if self.maps_direct_handles() || !mode.read => opened.flags |= OpenFlags::DIRECT_IO,
            Paging::Keep if self.keeps_pages(mode, &known, flags) => opened.flags |= OpenFlags::KEEP_CACHE,
            Paging::Bypass | Paging::Keep | Paging::Drop => {}
        }
        let stays_direct = stays_direct(mode, flags, || self.file_system.joins_appends());
        if !self.maps_direct_handles() && mode.read && !lacks_right && !stays_direct {
            opened.flags -= OpenFlags::DIRECT_IO | OpenFlags::PARALLEL_DIRECT_WRITES;
        }
        let access = match mode {
            _ if opened.flags.contains(OpenFlags::DIRECT_IO) => Access::Direct,
            OpenMode { read: true, write: true, .. } => Access::Mappable,
            _ => Access::Cached,
        };
        let (node, keeps_pages) = (self.caches.node(known.inode), opened.flags.contains(OpenFlags::KEEP_CACHE));
        self.caches.pages.open(node, opened.handle, access, known.size_bytes, keeps_pages);
        self.lost_locks.note_open(file, known.inode, call.thread(), access == Access::Mappable);
        self.file_system.label_handle(file, Label::new(call.number(), access).opened_with(flags).0);
        Ok(opened)
    }

    /// The mount hears of no read from kept pages. If a read would set the access time, those of a small file go. Of a large one the open
    /// counts as a read: each new process of a database would else empty the cache of all its tables.
    fn keeps_pages(&self, mode: OpenMode, known: &Attributes, flags: i32) -> bool {
        // Dropping them writes back a store through a mapping, which is refused before this handle can read it.
        if self.caches.pages.may_differ(self.caches.node(known.inode))
            && (known.flags.intersects(InodeFlags::PROTECTION) || self.file_system.refuses_overwrites())
        {
            return false;
        }
        if mode.read && known.size_bytes >= KEPT_BYTES_MIN {
            self.access_times.note(known, flags);
            return true;
        }
        !mode.read || !self.access_times.is_due(known, flags)
    }

    fn note_read(&self, file: Handle, flags: i32) {
        if let Ok((_, attributes)) = self.file_system.open_file(handle(file)) {
            self.access_times.note(&attributes, flags);
        }
    }

    /// Prepares a call other than a direct write, if it ends beyond the file. A needless notification would void the answer to a
    /// reader's GETATTR.
    fn extend(&self, file: &Attributes, end: u64) -> Option<(Resize<'_>, Growth<'_>)> {
        (end > file.size_bytes).then(|| self.resize_to(file.inode, end))
    }

    /// A direct transfer must see earlier stores through a mapping, and must not be overwritten by their write-back.
    async fn write_back(&self, node: NodeId, range: Range<u64>) {
        if !self.maps_direct_handles() {
            self.caches.pages.write_back(node, range).await;
        }
    }

    pub(super) async fn read_data(&self, call: &Call, read: Read) -> Result<Vec<Bytes>> {
        let (is_direct, end) = (read.owner.is_some(), read.offset.saturating_add(read.length_bytes.into()));
        self.caches.note_transfer(call, is_direct);
        self.note_read(read.handle, read.flags);
        let cached = (!is_direct).then(|| self.caches.pages.begin_read(call.node(), end));
        if is_direct {
            self.write_back(call.node(), read.offset..end).await;
        }
        let uid = call.ids().map(|(uid, _)| uid).or_else(|| {
            let caller = self.file_system.needs_readers().then(|| self.sources.of(call))??;
            caller.source.uid
        });
        let reader = self.file_system.acting_as(uid);
        loop {
            let mut reading = pin!(async {
                let pieces = if is_direct {
                    reader.read(handle(read.handle), read.offset, read.length_bytes).await
                } else {
                    reader.read_pages(handle(read.handle), read.offset, read.length_bytes).await
                };
                pieces.map_err(errno)
            });
            let pieces = match until_store(reading.as_mut(), None).await {
                Ok(pieces) => pieces?,
                Err(_) => Box::pin(self.await_store(call, reading)).await?,
            };
            let length_bytes: usize = pieces.iter().map(Bytes::len).sum();
            let reached = read.offset + length_bytes as u64;
            if reached == end || cached.as_ref().is_none_or(|cached| cached.may_end_at(reached)) {
                count_bytes(Layer::Fuse, "read", length_bytes);
                return Ok(pieces);
            }
        }
    }

    pub(super) async fn write_data(&self, call: &Call, write: Write) -> Result<u64> {
        // The kernel writes a mapping back by itself, for whoever opened the file.
        let thread = if write.is_cached { self.lost_locks.opener(handle(write.handle)) } else { call.thread() };
        if write.owner.is_some() {
            return self.lost_locks.guard(thread, self.store(call, write)).await.flatten();
        }
        let (file, offset, is_mapped) = (handle(write.handle), write.offset, write.is_cached);
        let end = offset.saturating_add(write.data.len() as u64);
        let cached = self.caches.pages.begin_cached_write(&self.runtime, call.node(), offset..end);
        let write_back = is_mapped.then(|| self.begin_write_back(file));
        let written = self.lost_locks.guard(thread, self.store(call, write)).await.flatten();
        write_back.into_iter().for_each(|it| it.end(written.err()));
        if written.is_ok() {
            cached.keep();
        } else if !is_mapped && self.file_system.open_file(file).is_ok_and(|(_, known)| offset < known.size_bytes) {
            cached.undo().await;
        }
        written
    }

    async fn store(&self, call: &Call, write: Write) -> Result<u64> {
        // An append must not land twice. The pages of a mapping may, and have no caller who could retry.
        if call.is_resent() && !write.is_cached {
            return Err(Errno::EIO);
        }
        let (node, is_direct) = (call.node(), write.owner.is_some());
        self.caches.note_transfer(call, is_direct);
        let (file, length_bytes) = (handle(write.handle), write.data.len());
        let at = convert::write_at(write.offset, write.flags, write.is_cached);
        let (mode, known) = self.file_system.open_file(file).map_err(errno)?;
        if write.is_cached {
            Box::pin(self.check_mapping_right(file, known.inode)).await?;
        }
        // Pages may have been dirty before the file was protected. Only an appending handle can be from after it.
        let flags = if write.is_cached && !mode.append { InodeFlags::empty() } else { known.flags };
        let appends = matches!(at, WriteAt::End { .. });
        let end = write.offset.saturating_add(length_bytes as u64);
        let offset = write.offset;
        let kills = write.kill_suid_sgid || (!write.is_cached && caller::must_clear_suid_sgid(call, known.mode));
        if !flags.allow_write(appends) {
            return Err(Errno::EPERM);
        }
        count_bytes(Layer::Fuse, "write", length_bytes);
        if appends && !mode.append {
            self.file_system.start_appending(file);
        }
        if is_direct {
            let extends = appends || end > known.size_bytes;
            let _resize = extends.then(|| self.resize(known.inode).of_direct_write());
            // An append may land elsewhere than the kernel believes.
            let range = if extends { offset.min(known.size_bytes)..u64::MAX } else { offset..end };
            self.write_back(node, range.clone()).await;
            let direct = self.caches.pages.begin_direct_write(node, range);
            let written = self.file_system.write(file, at, write.data, kills).await;
            direct.finish().await;
            written.map_err(errno)?;
            // RWF_DSYNC, as in the stable writes of the kernel's NFS server. The kernel sends an fsync only after a cached write.
            if write.flags & libc::O_DSYNC != 0 && !mode.sync {
                self.file_system.fsync(file).await.map_err(errno).inspect_err(|_| self.caches.changed(node))?;
            }
        } else if appends {
            Box::pin(self.append_pages(file, known.inode, offset..end, write.data, kills)).await?;
        } else {
            self.caches.pages.note_cached_write(node, end);
            let _extending = self.extend(&known, end);
            self.file_system.write(file, at, write.data, kills).await.map_err(errno)?;
        }
        self.finish_change(call, file, kills).await?;
        Ok(length_bytes as u64)
    }

    pub(super) async fn allocate(&self, call: &Call, request: Allocate) -> Result<()> {
        let mode = convert::fallocate_mode(request.mode).ok_or(Errno::EOPNOTSUPP)?;
        let file = handle(request.handle);
        let (_, known) = self.file_system.open_file(file).map_err(errno)?;
        let kills = self.kills_suid_sgid(call);
        let may_extend = request.mode & libc::FALLOC_FL_KEEP_SIZE == 0;
        let _extending = may_extend.then(|| self.extend(&known, request.offset.saturating_add(request.length_bytes)));
        self.acting(call, false)
            .fallocate(file, request.offset, request.length_bytes, mode, kills)
            .await
            .map_err(errno)?;
        self.finish_change(call, file, kills).await
    }

    pub(super) async fn copy(&self, call: &Call, CopyRange { from, to, length_bytes }: CopyRange) -> Result<u64> {
        self.note_read(from.0, 0);
        let target = handle(to.0);
        let (_, known) = self.file_system.open_file(target).map_err(errno)?;
        let kills = self.kills_suid_sgid(call);
        let _extending = self.extend(&known, to.1.saturating_add(length_bytes));
        let file_system = self.acting(call, false);
        let copied = file_system.copy_range((handle(from.0), from.1), (target, to.1), length_bytes, kills);
        match copied.await.map_err(errno) {
            // The kernel then reads and writes. After 0 some kernels would drop the target's dirty pages; EINVAL is an older metanode's.
            Ok(0) | Err(Errno::EINVAL) => Err(Errno::EOPNOTSUPP),
            Ok(copied_bytes) => self.finish_change(call, target, kills).await.map(|()| copied_bytes),
            Err(error) => Err(error),
        }
    }

    /// Follows a change of content, whose answer has brought the current mode.
    async fn finish_change(&self, call: &Call, file: FileHandle, kills_suid_sgid: bool) -> Result<()> {
        if kills_suid_sgid {
            let (_, known) = self.file_system.open_file(file).map_err(errno)?;
            ownership::clear_foreign_sgid(&self.file_system, call, known).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_appending_handle_uses_the_page_cache_only_if_the_leader_joins_appends() {
        for (append, flags, is_direct) in
            [(true, libc::O_APPEND, [true, false]), (false, 0, [false, false]), (false, libc::O_DIRECT, [true, true])]
        {
            let mode = OpenMode { read: true, write: true, append, sync: false };
            assert_eq!([false, true].map(|joins| stays_direct(mode, libc::O_RDWR | flags, || joins)), is_direct);
        }
    }
}
