//! The kernel's words in the client's, and back.

use holdfast_client::{
    Attributes, Error, FallocateMode, FileHandle, FileSystemStat, Lock, NewMode, NewNode, NodeKind, OpenMode,
    RenameMode, SetAttributes, SetTime, Whence, WriteAt,
};
use holdfast_common::limits::{NAME_BYTES_MAX, PAGE_BYTES};
use holdfast_common::{InodeId, Owner};
use holdfast_fuse::answer::{self, OpenFlags, Opened, Space};
use holdfast_fuse::request::{self, Locking, MakeNode};
use holdfast_fuse::{Errno, Handle, LockKind, Result, Time};
use std::time::Duration;

/// Permission bits with suid, sgid and sticky.
const PERMISSIONS: u32 = 0o7777;
/// `__FMODE_EXEC` in the flags of an open: the file is about to be executed.
pub(super) const OPEN_TO_EXECUTE: i32 = 0x20;
/// Unit in which stat(2) counts blocks.
const STAT_BLOCK_BYTES: u64 = 512;
/// st_blksize: what stdio and coreutils write and read at once. Each of their calls is one request here, so larger than a
/// page.
const PREFERRED_IO_BYTES: u32 = 128 << 10;
/// The same of directories, and the least that glibc reads of them at once. The kernel clears so much memory for each request, however few names come.
const PREFERRED_LISTING_BYTES: u32 = 32 << 10;

pub(super) fn handle(raw: Handle) -> FileHandle {
    FileHandle(raw.0)
}

/// A program learns nothing from EIO: its reason is logged.
pub(super) fn errno(error: Error) -> Errno {
    if error.errno() == libc::EIO {
        tracing::warn!(%error, "operation failed with an I/O error");
    }
    Errno::from_raw(error.errno())
}

/// The kind as `st_mode` has it.
pub(super) fn kind_bits(kind: NodeKind) -> u32 {
    match kind {
        NodeKind::File => libc::S_IFREG,
        NodeKind::Directory => libc::S_IFDIR,
        NodeKind::Symlink => libc::S_IFLNK,
        NodeKind::Fifo => libc::S_IFIFO,
        NodeKind::Socket => libc::S_IFSOCK,
        NodeKind::CharDevice => libc::S_IFCHR,
        NodeKind::BlockDevice => libc::S_IFBLK,
    }
}

pub(super) fn attributes(from: &Attributes) -> answer::Attributes {
    answer::Attributes {
        inode: from.inode.0,
        mode: kind_bits(from.kind) | from.mode & PERMISSIONS,
        nlink: from.nlink,
        uid: from.uid,
        gid: from.gid,
        rdev: from.rdev,
        size_bytes: from.size_bytes,
        blocks: from.mapped_bytes.div_ceil(STAT_BLOCK_BYTES),
        preferred_io_bytes: if from.kind == NodeKind::Directory { PREFERRED_LISTING_BYTES } else { PREFERRED_IO_BYTES },
        atime: Time::from_ns(from.atime_ns),
        mtime: Time::from_ns(from.mtime_ns),
        ctime: Time::from_ns(from.ctime_ns),
        btime: Some(Time::from_ns(from.btime_ns)),
        validity: Duration::ZERO,
    }
}

pub(super) fn changes(set: &request::SetAttributes) -> SetAttributes {
    let time = |time| match time {
        request::SetTime::Now => SetTime::Now,
        request::SetTime::At(time) => SetTime::At(time.as_ns()),
    };
    SetAttributes {
        mode: set.mode.map(|mode| mode & PERMISSIONS),
        uid: set.uid,
        gid: set.gid,
        size_bytes: set.size_bytes,
        atime: set.atime.map(time),
        mtime: set.mtime.map(time),
        ctime_ns: set.ctime.map(Time::as_ns),
        kill_suid_sgid: set.kill_suid_sgid,
        if_owner: None,
    }
}

pub(super) fn space((stat, limit_inodes): (FileSystemStat, Option<u64>)) -> Space {
    let [blocks, free_blocks] = [stat.total_bytes, stat.available_bytes].map(|bytes| bytes / u64::from(PAGE_BYTES));
    // A file with data needs a block of it at least.
    let free_inodes = limit_inodes.map_or(free_blocks, |limit| limit.saturating_sub(stat.inodes));
    let inodes = stat.inodes.saturating_add(free_inodes);
    let name_bytes_max = u32::try_from(NAME_BYTES_MAX).unwrap_or(u32::MAX);
    Space { block_bytes: PAGE_BYTES, blocks, free_blocks, inodes, free_inodes, name_bytes_max }
}

pub(super) fn new_mode(mode: u32, umask: u32) -> NewMode {
    NewMode { bits: mode & PERMISSIONS, umask }
}

pub(super) fn new_node(request: &MakeNode) -> Result<NewNode> {
    match request.mode & libc::S_IFMT {
        0 | libc::S_IFREG => Ok(NewNode::File),
        libc::S_IFDIR => Ok(NewNode::Directory),
        libc::S_IFLNK => Ok(NewNode::Symlink(request.target.clone())),
        libc::S_IFIFO => Ok(NewNode::Fifo),
        libc::S_IFSOCK => Ok(NewNode::Socket),
        libc::S_IFCHR => Ok(NewNode::CharDevice(request.rdev)),
        libc::S_IFBLK => Ok(NewNode::BlockDevice(request.rdev)),
        _ => Err(Errno::EINVAL),
    }
}

/// Mode for the flags of open(2). `sync` makes every file as if opened with O_SYNC.
pub(super) fn open_mode(flags: i32, sync: bool) -> OpenMode {
    let access = flags & libc::O_ACCMODE;
    OpenMode {
        read: access != libc::O_WRONLY,
        write: access != libc::O_RDONLY,
        append: flags & libc::O_APPEND != 0,
        sync: sync || flags & (libc::O_DSYNC | libc::O_SYNC) != 0,
    }
}

/// Place of a write. `flags` are the handle's at the time of the write: fcntl(2) may have changed O_APPEND since
/// open(2). `cached`: the kernel writes back pages, of a mapping perhaps, and means their offset.
///
/// The kernel gives an append the offset at which it believes the end of the file. That is ignored, for the client knows better.
pub(super) fn write_at(offset: u64, flags: i32, cached: bool) -> WriteAt {
    if cached {
        WriteAt::Mapped(offset)
    } else if flags & libc::O_APPEND != 0 {
        WriteAt::End { believed: offset }
    } else {
        WriteAt::Offset(offset)
    }
}

/// Tells the kernel how to treat a file that was opened with these flags.
/// Never `NOFLUSH`: closing any descriptor ends the locks of its process.
pub(crate) fn opened(file: FileHandle, flags: i32) -> Opened {
    let writes = flags & libc::O_ACCMODE != libc::O_RDONLY;
    let mut opened = Opened { handle: Handle(file.0), flags: OpenFlags::empty() };
    if flags & libc::O_DIRECT != 0 {
        opened.flags |= OpenFlags::DIRECT_IO | OpenFlags::PARALLEL_DIRECT_WRITES;
    }
    if writes && flags & libc::O_APPEND != 0 {
        opened.flags |= OpenFlags::DIRECT_IO;
    }
    opened
}

pub(super) fn rename_mode(flags: u32, owner: Owner) -> Result<RenameMode> {
    let no_replace = flags & libc::RENAME_NOREPLACE != 0;
    match flags & !libc::RENAME_NOREPLACE {
        0 if no_replace => Ok(RenameMode::NoReplace),
        0 => Ok(RenameMode::Replace),
        libc::RENAME_EXCHANGE if !no_replace => Ok(RenameMode::Exchange),
        libc::RENAME_WHITEOUT => Ok(RenameMode::Whiteout { owner, no_replace }),
        _ => Err(Errno::EINVAL),
    }
}

pub(super) fn lock(inode: InodeId, request: &Locking) -> Lock {
    let (holdfast_fuse::Lock { kind, first, last, pid }, is_flock, handle) =
        (request.lock, request.is_flock, request.handle.0);
    let (owner, is_exclusive) = (if is_flock { handle } else { request.owner.0 }, kind == Some(LockKind::Exclusive));
    Lock { inode: inode.0, session: 0, owner, is_flock, handle, is_exclusive, first, last, pid }
}

pub(super) fn held_lock(Lock { is_exclusive, first, last, pid, .. }: Lock) -> holdfast_fuse::Lock {
    holdfast_fuse::Lock {
        kind: Some(if is_exclusive { LockKind::Exclusive } else { LockKind::Shared }),
        first,
        last,
        pid,
    }
}

pub(super) fn whence(whence: i32) -> Result<Whence> {
    match whence {
        libc::SEEK_DATA => Ok(Whence::Data),
        libc::SEEK_HOLE => Ok(Whence::Hole),
        _ => Err(Errno::EINVAL),
    }
}

pub(super) fn fallocate_mode(mode: i32) -> Option<FallocateMode> {
    const PUNCH: i32 = libc::FALLOC_FL_PUNCH_HOLE | libc::FALLOC_FL_KEEP_SIZE;
    const ZERO: i32 = libc::FALLOC_FL_ZERO_RANGE;
    const ZERO_KEEP: i32 = libc::FALLOC_FL_ZERO_RANGE | libc::FALLOC_FL_KEEP_SIZE;
    match mode {
        0 => Some(FallocateMode::Allocate { keep_size: false }),
        libc::FALLOC_FL_KEEP_SIZE => Some(FallocateMode::Allocate { keep_size: true }),
        PUNCH => Some(FallocateMode::PunchHole),
        ZERO => Some(FallocateMode::ZeroRange { keep_size: false }),
        ZERO_KEEP => Some(FallocateMode::ZeroRange { keep_size: true }),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
