//! Settings that are asked of the kernel when the mount begins. The mount works without any that a kernel lacks.

use holdfast_fuse::{Capabilities, Settings};

/// Largest write and read request. 256 pages are what the kernel allows without being tuned.
pub(crate) const REQUEST_BYTES_MAX: u32 = 1 << 20;

/// Left out on purpose:
/// - `ATOMIC_O_TRUNC`: the kernel sends a setattr instead.
/// - `WRITEBACK_CACHE` and `AUTO_INVAL_DATA` make size and mtime the kernel's, or cost a getattr for each read.
/// - `EXPLICIT_INVAL_DATA`: another mount's append shows in the size before the pages are recalled. Without it the kernel drops them then.
pub(crate) fn settings() -> Settings {
    let usual = Settings::default();
    let acls = Capabilities::POSIX_ACL | Capabilities::DONT_MASK | Capabilities::SETXATTR_EXT;
    let locks = Capabilities::POSIX_LOCKS | Capabilities::FLOCK_LOCKS;
    // A symlink's target never changes and its number is never reused, so that a cached one is never stale.
    let caches = Capabilities::CACHE_SYMLINKS | Capabilities::DO_READDIRPLUS | Capabilities::DIRECT_IO_ALLOW_MMAP;
    let others = Capabilities::HANDLE_KILLPRIV_V2 | Capabilities::EXPORT_SUPPORT;
    Settings {
        capabilities: usual.capabilities | acls | locks | caches | others,
        transfer_bytes_max: REQUEST_BYTES_MAX,
        ..usual
    }
}
