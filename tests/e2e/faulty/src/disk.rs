//! The disk, and what a call meets there. Nothing is remembered between two calls, no lock is taken and no memory asked for:
//! `write` is also called by signal handlers.

use holdfast_tests::faulty::{CONTROL_VARIABLE, DELAY, DISK_VARIABLE, Fault, MET_VARIABLE};
use holdfast_tests::preloaded::{descriptor, raw};
use libc::{c_int, c_long, off_t};
use std::ffi::{CStr, CString, OsString};
use std::io::Write;
use std::os::unix::ffi::OsStringExt;
use std::sync::OnceLock;

/// Intent of a call.
#[derive(Clone, Copy)]
pub(crate) enum Access {
    Read,
    /// Bytes from an offset on; from the descriptor's position if there is none.
    Write(Option<off_t>, usize),
    /// A change that needs no room.
    Sync,
}

struct Disk {
    directory: Vec<u8>,
    control: CString,
    met: CString,
}

/// The disk that this process was told of.
fn disk() -> Option<&'static Disk> {
    static DISK: OnceLock<Option<Disk>> = OnceLock::new();
    let from_environment = || {
        let [directory, control, met] =
            [DISK_VARIABLE, CONTROL_VARIABLE, MET_VARIABLE].map(|name| std::env::var_os(name).map(OsString::into_vec));
        Some(Disk { directory: directory?, control: CString::new(control?).ok()?, met: CString::new(met?).ok()? })
    };
    DISK.get_or_init(from_environment).as_ref()
}

/// Waits as the disk would let a call on this descriptor wait, and gives the error that it meets, if any.
pub(crate) fn error_of(file: c_int, access: Access) -> Option<c_int> {
    let disk = disk().filter(|disk| disk.has(file))?;
    let error = match (disk.fault()?, access) {
        (Fault::Reads, Access::Read) | (Fault::Writes, Access::Write(..) | Access::Sync) => Some(libc::EIO),
        (Fault::Full, Access::Write(at, length)) if needs_room(file, at, length) => Some(libc::ENOSPC),
        (Fault::Slow, _) => {
            std::thread::sleep(DELAY);
            None
        }
        _ => return None,
    };
    disk.count();
    error
}

/// Whether a path, whose free space is asked for, is on a disk without a free byte.
pub(crate) fn is_full(path: &CStr) -> bool {
    let full = disk().filter(|disk| disk.covers(path.to_bytes()) && disk.fault() == Some(Fault::Full));
    full.inspect(|disk| disk.count()).is_some()
}

impl Disk {
    fn covers(&self, path: &[u8]) -> bool {
        path.strip_prefix(self.directory.as_slice()).is_some_and(|rest| rest.is_empty() || rest[0] == b'/')
    }

    /// Whether a descriptor is of one of its files. Pipes and sockets have no path that begins like one.
    fn has(&self, file: c_int) -> bool {
        let mut target = [0_u8; 4096];
        let (link, here) = (link_of(file), c_long::from(libc::AT_FDCWD));
        let arguments = [here, link.as_ptr() as c_long, target.as_mut_ptr() as c_long, target.len() as c_long];
        let length = raw(libc::SYS_readlinkat, &arguments);
        usize::try_from(length).is_ok_and(|length| self.covers(&target[..length]))
    }

    fn fault(&self) -> Option<Fault> {
        let control = open(&self.control, libc::O_RDONLY)?;
        let mut word = [0_u8; 16];
        let length = raw(libc::SYS_read, &[c_long::from(control), word.as_mut_ptr() as c_long, word.len() as c_long]);
        close(control);
        Fault::named(&word[..usize::try_from(length).ok()?])
    }

    /// Counts a call that met the fault.
    fn count(&self) {
        if let Some(met) = open(&self.met, libc::O_WRONLY | libc::O_APPEND | libc::O_CREAT) {
            raw(libc::SYS_write, &[c_long::from(met), c".".as_ptr() as c_long, 1]);
            close(met);
        }
    }
}

/// Name that the process has for an open file, ended by a zero.
fn link_of(file: c_int) -> [u8; 32] {
    let mut name = [0_u8; 32];
    // The longest number leaves room for the zero.
    let _ = write!(&mut name[..31], "/proc/self/fd/{file}");
    name
}

/// Whether a write reaches beyond the end, or into a hole. The file is opened anew for the look, because a search moves the position.
fn needs_room(file: c_int, at: Option<off_t>, length: usize) -> bool {
    let at = at.unwrap_or_else(|| raw(libc::SYS_lseek, &[c_long::from(file), 0, c_long::from(libc::SEEK_CUR)]));
    let link = link_of(file);
    let Some(look) = CStr::from_bytes_until_nul(&link).ok().and_then(|link| open(link, libc::O_RDONLY)) else {
        return true;
    };
    let hole = raw(libc::SYS_lseek, &[c_long::from(look), at, c_long::from(libc::SEEK_HOLE)]);
    close(look);
    hole < 0 || hole.saturating_sub(at).cast_unsigned() < length as u64
}

fn open(path: &CStr, flags: c_int) -> Option<c_int> {
    let flags = c_long::from(flags | libc::O_CLOEXEC);
    let opened = raw(libc::SYS_openat, &[c_long::from(libc::AT_FDCWD), path.as_ptr() as c_long, flags, 0o600]);
    Some(descriptor(opened)).filter(|opened| *opened >= 0)
}

fn close(file: c_int) {
    raw(libc::SYS_close, &[c_long::from(file)]);
}
