//! Marks of an inode beside its mode, and rights of a session to it.

bitflags::bitflags! {
    /// The bits are part of the wire and disk formats.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub struct InodeFlags: u32 {
        /// `chattr +i`: nothing of it changes.
        const IMMUTABLE = 1;
        /// `chattr +a`: it only grows.
        const APPEND_ONLY = 1 << 1;
        /// It has an ACL that says more than its mode.
        const ACCESS_ACL = 1 << 2;
        /// It passes an ACL on to new inodes in it.
        const DEFAULT_ACL = 1 << 3;
        /// It was made by O_TMPFILE, and may get its first name.
        const LINKABLE = 1 << 4;
        /// The directory has snapshots or a schedule, and so an entry `.snapshots`.
        const SNAPSHOTS = 1 << 5;
        /// It has left the trash, and is about to be freed.
        const PURGED = 1 << 6;
        /// Its data counts against no quota until it gets a new name, because another file is charged for it.
        const UNCHARGED = 1 << 7;
        /// The number of its storage class.
        const CLASS = 0xf << 8;
        /// The number of its compression; 0 follows the volume.
        const COMPRESSION = 0x3 << 12;
        /// It has names only among a bucket's older versions, and counts against no user's or group's quota.
        const OLDER_VERSION = 1 << 14;
        /// The permissions of group and others that it has lost in a bucket, and gets back when it leaves the trash.
        const WITHHELD = 0o77 << 15;
    }
}

bitflags::bitflags! {
    /// A session's lease on an inode (decision 21). The bits are part of the wire format.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub struct Rights: u32 {
        /// The file may be open, and its pages kept. It is not reaped, and the session hears of each change of content.
        const READ = 1;
        /// The file may be open for writing.
        const WRITE = 1 << 1;
        /// Attributes, names and the extent map may be believed, as long as that is renewed.
        const CACHE = 1 << 2;
        /// Written data may stay in memory. No other session has any right.
        const HOLD_BACK = 1 << 3;
        /// Data written to one range of a shared file may stay in memory. No other session caches or buffers those bytes (decision 22).
        const HOLD_RANGE = 1 << 4;
        /// Changes of names and attributes may stay in memory. No other session has any right (decision 23).
        const DEFER = 1 << 5;
    }
}

impl Rights {
    /// Those that a recall of the cache takes away.
    pub const RECALLABLE: Self = Self::CACHE.union(Self::HOLD_BACK);
    /// Those under which changes may exist only in the client's memory.
    pub const BUFFERING: Self = Self::HOLD_BACK.union(Self::HOLD_RANGE).union(Self::DEFER);
    /// Those of a writer that has a file to itself.
    pub const EXCLUSIVE: Self = Self::RECALLABLE.union(Self::READ).union(Self::WRITE);

    /// Those that a session has to an inode from the moment of its deferred creation.
    #[must_use]
    pub fn of_deferred_create(is_file: bool, opens: bool) -> Self {
        let of_file = if opens { Self::EXCLUSIVE } else { Self::READ };
        Self::DEFER | Self::CACHE | if is_file { of_file } else { Self::empty() }
    }

    /// Those that an open file needs.
    #[must_use]
    pub fn of_open(writes: bool) -> Self {
        if writes { Self::READ | Self::WRITE } else { Self::READ }
    }
}

impl InodeFlags {
    /// Those that chattr(1) sets. The table keeps the others.
    pub const PROTECTION: Self = Self::IMMUTABLE.union(Self::APPEND_ONLY);
    /// The storage settings, which a new inode inherits from its directory.
    pub const STORAGE: Self = Self::CLASS.union(Self::COMPRESSION);

    /// Whether bytes may be written: anywhere, or only at the end.
    #[must_use]
    pub fn allow_write(self, appends: bool) -> bool {
        !self.intersects(if appends { Self::IMMUTABLE } else { Self::PROTECTION })
    }
}

/// One of the two POSIX ACLs of an inode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AclKind {
    /// Says who may use the inode.
    Access,
    /// Is passed on by a directory.
    Default,
}

impl AclKind {
    /// The ACL that an extended attribute of this name holds.
    #[must_use]
    pub fn of_xattr(name: &[u8]) -> Option<Self> {
        [Self::Access, Self::Default].into_iter().find(|kind| kind.xattr() == name)
    }

    /// Name of its extended attribute.
    #[must_use]
    pub fn xattr(self) -> &'static [u8] {
        match self {
            Self::Access => b"system.posix_acl_access",
            Self::Default => b"system.posix_acl_default",
        }
    }

    /// The flag of inodes that have it.
    #[must_use]
    pub fn flag(self) -> InodeFlags {
        match self {
            Self::Access => InodeFlags::ACCESS_ACL,
            Self::Default => InodeFlags::DEFAULT_ACL,
        }
    }
}
