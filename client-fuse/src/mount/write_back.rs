//! Has the kernel write back shared mappings every few seconds, instead of after 30 (decision 24).
//!
//! A mount hears of a store, and moves the file's times, only when its page is written back. No notification does that without
//! dropping clean pages too, so syncfs(2) is called on the mount.

use super::Place;
use crate::fuse::Adapter;
use crate::mountinfo::{self, Device};
use nix::sched::CloneFlags;
use nix::sys::signal::SigSet;
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use std::ffi::{CStr, CString};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// A file must be open at two checks in a row, so short-lived ones cause no write-back.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A program that rewrites its pages all the time is left alone for this many times the duration of a write-back.
const PAUSE_FACTOR: u32 = 10;
const PAUSE_MAX: Duration = Duration::from_secs(30);
const STACK_BYTES: usize = 64 << 10;
const AT_STATX_DONT_SYNC: i32 = 0x4000;

/// The call cannot be interrupted, and ends only when the mount answers. In a thread, it would keep a crashed worker from exiting,
/// and so from being replaced. It therefore runs in a process that shares memory, but keeps no descriptor.
fn sync(process: &AtomicU32, point: &Path, device: Device) -> io::Result<bool> {
    let (point, mut stack) = (CString::new(point.as_os_str().as_bytes())?, vec![0; STACK_BYTES]);
    let run = || {
        process.store(nix::unistd::getpid().as_raw().cast_unsigned(), Ordering::Release);
        isize::from(!sync_in_child(&point, device))
    };
    // SAFETY: this thread is suspended until the child has exited. The child has all signals blocked, and only makes system calls.
    let child =
        unsafe { nix::sched::clone(Box::new(run), &mut stack, CloneFlags::CLONE_VM | CloneFlags::CLONE_VFORK, None) }?;
    process.store(0, Ordering::Release);
    Ok(matches!(waitpid(child, Some(WaitPidFlag::__WALL))?, WaitStatus::Exited(_, 0)))
}

/// False if the mount is not at this path. Another file system is never asked anything.
fn sync_in_child(point: &CStr, device: Device) -> bool {
    // SAFETY: the paths end with a zero, `found` has the size that statx(2) fills, and the descriptors are this process's own copies.
    unsafe {
        if libc::syscall(libc::SYS_close_range, 0, u32::MAX, 0) != 0 {
            return false;
        }
        // `struct statx` as 32-bit words. The device's numbers are the 35th and 36th.
        let (place, mut found) = (libc::open(point.as_ptr(), libc::O_PATH), [0u32; 64]);
        let flags = libc::AT_EMPTY_PATH | AT_STATX_DONT_SYNC;
        let is_ours = libc::syscall(libc::SYS_statx, place, c"".as_ptr(), flags, 0, found.as_mut_ptr()) == 0
            && found[34..36] == [device.major, device.minor];
        if is_ours {
            libc::syncfs(libc::openat(place, c".".as_ptr(), libc::O_RDONLY | libc::O_DIRECTORY));
        }
        is_ours
    }
}

/// Starts a thread that ends with the adapter.
pub(super) fn start(adapter: Weak<Adapter>, Place { mut point, device, .. }: Place) -> io::Result<()> {
    let run = move || {
        let (mut was_open, is_blocked) = (false, SigSet::all().thread_block().is_ok());
        while let Some((is_open, process)) =
            adapter.upgrade().map(|it| (it.may_have_dirty_pages(), Arc::clone(&it.write_back)))
        {
            let began = Instant::now();
            if is_open && was_open && is_blocked && !sync(&process, &point, device).unwrap_or(false) {
                // It was moved, or is left only as a bind mount.
                let mut mounts = mountinfo::mounted_volumes().unwrap_or_default().into_iter();
                point = mounts.rfind(|it| it.device == device && it.point != point).map_or(point, |it| it.point);
            }
            was_open = is_open && !was_open;
            std::thread::sleep((began.elapsed() * PAUSE_FACTOR).clamp(CHECK_INTERVAL, PAUSE_MAX));
        }
    };
    std::thread::Builder::new().name("holdfast-maps".into()).spawn(run).map(drop)
}
