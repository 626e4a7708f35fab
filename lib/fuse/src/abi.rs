//! The kernel's structures and numbers, as `include/uapi/linux/fuse.h` lays them out. Integers are in the machine's order.

use zerocopy::{FromBytes, Immutable, IntoBytes};

pub(crate) const MAJOR: u32 = 7;
pub(crate) const MINOR: u32 = 45;
/// Linux 5.2. Older ones have shorter forms of these structures.
pub(crate) const MINOR_MIN: u32 = 31;
/// Set in the number of a request that the kernel sends again.
pub(crate) const UNIQUE_RESEND: u64 = 1 << 63;

/// Declares structures, each with its size in bytes. `IntoBytes` refuses hidden padding.
macro_rules! structures {
    ($($name:ident = $bytes:literal { $($field:ident: $type:ty),* $(,)? })*) => {$(
        #[derive(Clone, Copy, Default, FromBytes, Immutable, IntoBytes)]
        #[repr(C)]
        pub(crate) struct $name { $(pub(crate) $field: $type),* }
        const _: () = assert!(size_of::<$name>() == $bytes);
    )*};
}

structures! {
    InHeader = 40 { len: u32, opcode: u32, unique: u64, node: u64, uid: u32, gid: u32, pid: u32, extensions_words: u16, padding: u16 }
    OutHeader = 16 { len: u32, error: i32, unique: u64 }

    InitIn = 16 { major: u32, minor: u32, max_readahead: u32, flags: u32 }
    InitOut = 64 {
        major: u32, minor: u32, max_readahead: u32, flags: u32, max_background: u16, congestion_threshold: u16, max_write: u32,
        time_granularity: u32, max_pages: u16, map_alignment: u16, flags2: u32, max_stack_depth: u32, request_timeout: u16,
        unused: [u16; 11],
    }

    Attr = 88 {
        ino: u64, size: u64, blocks: u64, seconds: [i64; 3], nanoseconds: [u32; 3], mode: u32, nlink: u32, uid: u32, gid: u32,
        rdev: u32, blksize: u32, flags: u32,
    }
    AttrOut = 104 { valid: u64, valid_nsec: u32, padding: u32, attr: Attr }
    EntryOut = 128 {
        node: u64, generation: u64, entry_valid: u64, attr_valid: u64, entry_valid_nsec: u32, attr_valid_nsec: u32, attr: Attr,
    }
    StatxTime = 16 { seconds: i64, nanoseconds: u32, padding: u32 }
    Statx = 256 {
        mask: u32, blksize: u32, attributes: u64, nlink: u32, uid: u32, gid: u32, mode: u16, padding: u16, ino: u64, size: u64,
        blocks: u64, attributes_mask: u64, times: [StatxTime; 4], rdev: [u32; 2], dev: [u32; 2], spare: [u64; 14],
    }
    StatxOut = 288 { valid: u64, valid_nsec: u32, flags: u32, spare: [u64; 2], statx: Statx }
    GetattrIn = 16 { flags: u32, padding: u32, fh: u64 }
    SetattrIn = 88 {
        valid: u32, padding: u32, fh: u64, size: u64, lock_owner: u64, seconds: [i64; 3], nanoseconds: [u32; 3], mode: u32,
        unused: u32, uid: u32, gid: u32, spare: u32,
    }
    StatfsOut = 80 {
        blocks: u64, bfree: u64, bavail: u64, files: u64, ffree: u64, bsize: u32, namelen: u32, frsize: u32, spare: [u32; 7],
    }

    BatchForgetIn = 8 { count: u32, padding: u32 }
    ForgetOne = 16 { node: u64, lookups: u64 }
    MknodIn = 16 { mode: u32, rdev: u32, umask: u32, padding: u32 }
    MkdirIn = 8 { mode: u32, umask: u32 }
    Rename2In = 16 { new_parent: u64, flags: u32, padding: u32 }
    Dirent = 24 { ino: u64, offset: u64, namelen: u32, kind: u32 }

    OpenIn = 8 { flags: i32, open_flags: u32 }
    CreateIn = 16 { flags: i32, mode: u32, umask: u32, open_flags: u32 }
    OpenOut = 16 { fh: u64, open_flags: u32, backing_id: i32 }
    FlushIn = 24 { fh: u64, unused: u64, lock_owner: u64 }
    TransferIn = 40 { fh: u64, offset: u64, size: u32, transfer_flags: u32, lock_owner: u64, flags: i32, padding: u32 }
    Size = 8 { size: u32, padding: u32 }
    FallocateIn = 32 { fh: u64, offset: u64, length: u64, mode: i32, padding: u32 }
    LseekIn = 24 { fh: u64, offset: i64, whence: i32, padding: u32 }
    CopyFileRangeIn = 56 { fh_in: u64, offset_in: u64, node_out: u64, fh_out: u64, offset_out: u64, length: u64, flags: u64 }

    SetxattrIn = 8 { size: u32, flags: i32 }
    SetxattrExtension = 8 { flags: u32, padding: u32 }
    FileLock = 24 { start: u64, end: u64, kind: i32, pid: u32 }
    LockIn = 48 { fh: u64, owner: u64, lock: FileLock, flags: u32, padding: u32 }
    IoctlIn = 32 { fh: u64, flags: u32, command: u32, argument: u64, in_size: u32, out_size: u32 }
    IoctlOut = 16 { result: i32, flags: u32, in_iovs: u32, out_iovs: u32 }

    InvalidateInode = 24 { node: u64, offset: i64, length: i64 }
    Prune = 16 { count: u32, padding: u32, spare: u64 }
    InvalidateEntry = 16 { parent: u64, namelen: u32, flags: u32 }
}

/// Declares a module of numbers.
macro_rules! numbers {
    ($($module:ident: $type:ty { $($name:ident = $value:expr),* $(,)? })*) => {$(
        pub(crate) mod $module { $(pub(crate) const $name: $type = $value;)* }
    )*};
}

numbers! {
    opcode: u32 {
        LOOKUP = 1, FORGET = 2, GETATTR = 3, SETATTR = 4, READLINK = 5, SYMLINK = 6, MKNOD = 8, MKDIR = 9, UNLINK = 10, RMDIR = 11,
        RENAME = 12, LINK = 13, OPEN = 14, READ = 15, WRITE = 16, STATFS = 17, RELEASE = 18, FSYNC = 20, SETXATTR = 21, GETXATTR = 22,
        LISTXATTR = 23, REMOVEXATTR = 24, FLUSH = 25, INIT = 26, OPENDIR = 27, READDIR = 28, RELEASEDIR = 29, FSYNCDIR = 30,
        GETLK = 31, SETLK = 32, SETLKW = 33, CREATE = 35, INTERRUPT = 36, IOCTL = 39, BATCH_FORGET = 42,
        FALLOCATE = 43, READDIRPLUS = 44, RENAME2 = 45, LSEEK = 46, COPY_FILE_RANGE = 47, SYNCFS = 50, TMPFILE = 51, STATX = 52,
        COPY_FILE_RANGE_64 = 53,
    }
    notice: i32 { INVAL_INODE = 2, INVAL_ENTRY = 3, RESEND = 7, PRUNE = 9 }
    valid: u32 {
        MODE = 1, UID = 1 << 1, GID = 1 << 2, SIZE = 1 << 3, ATIME = 1 << 4, MTIME = 1 << 5, ATIME_NOW = 1 << 7,
        MTIME_NOW = 1 << 8, CTIME = 1 << 10, KILL_SUIDGID = 1 << 11,
    }
    flag: u32 {
        GETATTR_FH = 1, OPEN_KILL_SUIDGID = 1, WRITE_CACHE = 1, LOCKOWNER = 1 << 1, WRITE_KILL_SUIDGID = 1 << 2,
        ACL_KILL_SGID = 1, LK_FLOCK = 1, EXPIRE_ONLY = 1,
    }
}

/// A length as the protocol has it. One that does not fit becomes one that the kernel refuses.
pub(crate) fn length(bytes: usize) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX)
}
