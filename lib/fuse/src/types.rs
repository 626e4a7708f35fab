//! Words that requests and answers share.

use nix::errno::Errno;

/// An answer, or the error of the system call.
pub type Result<T> = std::result::Result<T, Errno>;

/// Number by which the kernel names an inode. The file system chooses it; 0 is none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub u64);

impl NodeId {
    /// The root of every mount.
    pub const ROOT: Self = Self(1);
}

/// An open file or directory. The file system chooses the number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Handle(pub u64);

/// Owner of locks: a process for F_SETLK, an open file for F_OFD_SETLK and flock(2). The kernel does not say which of the first two it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LockOwner(pub u64);

/// Kind of a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockKind {
    /// F_RDLCK, LOCK_SH.
    Shared,
    /// F_WRLCK, LOCK_EX.
    Exclusive,
}

/// A lock on bytes of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lock {
    /// `None` unlocks.
    pub kind: Option<LockKind>,
    /// Offset of the first byte.
    pub first: u64,
    /// Offset of the last byte; `i64::MAX` for all that follow.
    pub last: u64,
    /// Process that F_GETLK names, in the PID namespace of the mount; 0 if there is none.
    pub pid: u32,
}

/// A moment, as `struct timespec`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Time {
    /// Since 1970, rounded down.
    pub seconds: i64,
    /// Added to them, also before 1970.
    pub nanoseconds: u32,
}

const NS_PER_S: i64 = 1_000_000_000;

impl Time {
    /// The moment so many nanoseconds after the start of 1970.
    #[must_use]
    pub fn from_ns(ns: i64) -> Self {
        let nanoseconds = u32::try_from(ns.rem_euclid(NS_PER_S)).expect("less than a second");
        Self { seconds: ns.div_euclid(NS_PER_S), nanoseconds }
    }

    /// Nanoseconds since the start of 1970, clamped at the years 1677 and 2262.
    #[must_use]
    pub fn as_ns(self) -> i64 {
        let ns = i128::from(self.seconds) * i128::from(NS_PER_S) + i128::from(self.nanoseconds);
        i64::try_from(ns).unwrap_or(if ns < 0 { i64::MIN } else { i64::MAX })
    }
}
