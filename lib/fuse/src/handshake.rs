//! The kernel's first request, by which both sides agree on capabilities and limits.

use crate::abi::{self, InHeader, InitIn, InitOut, TransferIn, opcode};
use crate::transport::{self, Queue};
use std::io;
use zerocopy::{FromBytes, IntoBytes};

/// Largest request that is no write: an extended attribute of 64 KiB, with its name.
const OTHER_BYTES_MAX: usize = 68 << 10;

bitflags::bitflags! {
    /// Parts of the protocol that are used only if both sides want them. The names are the kernel's.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct Capabilities: u64 {
        /// Several reads of one file at once.
        const ASYNC_READ = 1;
        /// Locks of fcntl(2) are the file system's. They end at a flush.
        const POSIX_LOCKS = 1 << 1;
        /// "." of any inode and ".." are looked up, for open_by_handle_at(2).
        const EXPORT_SUPPORT = 1 << 4;
        /// Writes of more than a page.
        const BIG_WRITES = 1 << 5;
        /// The file system applies the umask.
        const DONT_MASK = 1 << 6;
        /// Locks of flock(2) are the file system's. They end at the release.
        const FLOCK_LOCKS = 1 << 10;
        /// Listings bring attributes.
        const DO_READDIRPLUS = 1 << 13;
        /// Parts of a direct read or write come at once.
        const ASYNC_DIO = 1 << 15;
        /// Several lookups and listings of one directory at once.
        const PARALLEL_DIROPS = 1 << 18;
        /// The kernel enforces ACLs. The file system keeps them in step with the mode, and passes default ones on.
        const POSIX_ACL = 1 << 20;
        /// Requests of more than 32 pages.
        const MAX_PAGES = 1 << 22;
        /// Targets of symbolic links are cached.
        const CACHE_SYMLINKS = 1 << 23;
        /// The file system drops suid, sgid and capabilities, where a request says so.
        const HANDLE_KILLPRIV_V2 = 1 << 28;
        /// Setting an ACL says whether sgid goes.
        const SETXATTR_EXT = 1 << 29;
        /// Capabilities from bit 32 on.
        const INIT_EXT = 1 << 30;
        /// Entries can be expired.
        const HAS_EXPIRE_ONLY = 1 << 35;
        /// Files that were opened past the page cache can be mapped all the same.
        const DIRECT_IO_ALLOW_MMAP = 1 << 36;
        /// Unanswered requests can be sent again.
        const HAS_RESEND = 1 << 39;
        /// ID-mapped mounts. Only requests that create an inode then name the caller's ids, on all mounts.
        const ALLOW_IDMAP = 1 << 40;
    }
}

/// Wishes of a file system.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// Those that the kernel does not offer are left out.
    pub capabilities: Capabilities,
    /// Largest read or write. The kernel allows 256 pages unless it is tuned.
    pub transfer_bytes_max: u32,
    /// Most requests for which no system call waits: readahead, write-back, releases.
    pub background_max: u16,
    /// Count of those above which no readahead begins.
    pub congestion_threshold: u16,
}

impl Default for Settings {
    fn default() -> Self {
        let capabilities = Capabilities::ASYNC_READ | Capabilities::ASYNC_DIO | Capabilities::PARALLEL_DIROPS;
        Self { capabilities, transfer_bytes_max: 1 << 20, background_max: 128, congestion_threshold: 96 }
    }
}

impl Settings {
    /// Length of the longest request, with its data in whole pages.
    pub(crate) fn request_bytes_max(&self) -> usize {
        OTHER_BYTES_MAX.max(
            size_of::<InHeader>()
                + size_of::<TransferIn>()
                + self.transfer_bytes_max.next_multiple_of(page_bytes()) as usize,
        )
    }

    fn answer(&self, offer: &InitIn) -> InitOut {
        let bits = self.capabilities.bits();
        let [flags, flags2] = [bits & 0xffff_ffff, bits >> 32].map(|half| u32::try_from(half).expect("32 bits"));
        InitOut {
            major: abi::MAJOR,
            minor: abi::MINOR,
            max_readahead: offer.max_readahead,
            flags,
            flags2,
            max_background: self.background_max,
            congestion_threshold: self.congestion_threshold,
            max_write: self.transfer_bytes_max,
            time_granularity: 1,
            max_pages: u16::try_from(self.transfer_bytes_max.div_ceil(page_bytes())).unwrap_or(u16::MAX),
            ..InitOut::default()
        }
    }
}

/// Size of a page of the kernel's cache.
#[must_use]
pub fn page_bytes() -> u32 {
    // SAFETY: the call takes and gives a number.
    u32::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }).expect("Linux tells its page size")
}

/// Answers the first request with what `choose` makes of the kernel's offer. Gives what was agreed on.
pub(crate) fn agree(
    queue: &dyn Queue,
    choose: impl FnOnce(Capabilities) -> io::Result<Settings>,
) -> io::Result<Settings> {
    let mut buffer = Vec::with_capacity(OTHER_BYTES_MAX);
    queue.receive(&mut buffer)?;
    let (unique, offer, offered) =
        read_offer(&buffer).ok_or_else(|| io::Error::other("the kernel's first request is not INIT"))?;
    let chosen = match offer {
        InitIn { major: abi::MAJOR, minor: abi::MINOR_MIN.., .. } => choose(offered),
        InitIn { major, minor, .. } => Err(io::Error::other(format!(
            "the kernel supports only FUSE {major}.{minor}; Linux 5.2 or later is required"
        ))),
    };
    let mut settings = chosen.inspect_err(|_| drop(transport::send(queue, unique, -libc::EPROTO, &[])))?;
    let always = Capabilities::BIG_WRITES | Capabilities::MAX_PAGES | Capabilities::INIT_EXT;
    settings.capabilities = (settings.capabilities | always) & offered;
    transport::send(queue, unique, 0, &[settings.answer(&offer).as_bytes()])?;
    Ok(settings)
}

fn read_offer(bytes: &[u8]) -> Option<(u64, InitIn, Capabilities)> {
    let (header, rest) = InHeader::read_from_prefix(bytes).ok().filter(|(header, _)| header.opcode == opcode::INIT)?;
    let (offer, rest) = InitIn::read_from_prefix(rest).ok()?;
    // Kernels before 7.36 end here.
    let flags2 = u32::read_from_prefix(rest).map_or(0, |(flags2, _)| flags2);
    Some((header.unique, offer, Capabilities::from_bits_truncate(u64::from(flags2) << 32 | u64::from(offer.flags))))
}
