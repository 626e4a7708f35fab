//! The C library's calls, as the process under test finds them. Whoever makes one answers for its arguments as the manual
//! demands of it.

use crate::disk::{Access, error_of, is_full};
use holdfast_tests::preloaded::{descriptor, narrow, raw};
use libc::{c_char, c_int, c_long, c_void, off_t, size_t, ssize_t};
use std::ffi::CStr;

/// Makes a system call on a descriptor, its first argument, unless the disk answers with an error.
fn call(number: c_long, access: Access, arguments: [c_long; 4]) -> c_long {
    let Some(error) = error_of(descriptor(arguments[0]), access) else { return raw(number, &arguments) };
    // SAFETY: the C library's place for errno of this thread is valid as long as the thread.
    unsafe { *libc::__errno_location() = error };
    -1
}

fn read_any(number: c_long, file: c_int, into: *mut c_void, length: size_t, offset: off_t) -> ssize_t {
    let arguments = [c_long::from(file), into as c_long, length as c_long, offset];
    narrow(call(number, Access::Read, arguments))
}

fn write_any(number: c_long, file: c_int, bytes: *const c_void, length: size_t, at: Option<off_t>) -> ssize_t {
    let arguments = [c_long::from(file), bytes as c_long, length as c_long, at.unwrap_or(0)];
    narrow(call(number, Access::Write(at, length), arguments))
}

#[unsafe(no_mangle)]
extern "C" fn read(file: c_int, into: *mut c_void, length: size_t) -> ssize_t {
    read_any(libc::SYS_read, file, into, length, 0)
}

#[unsafe(no_mangle)]
extern "C" fn pread(file: c_int, into: *mut c_void, length: size_t, offset: off_t) -> ssize_t {
    read_any(libc::SYS_pread64, file, into, length, offset)
}

#[unsafe(no_mangle)]
extern "C" fn pread64(file: c_int, into: *mut c_void, length: size_t, offset: off_t) -> ssize_t {
    read_any(libc::SYS_pread64, file, into, length, offset)
}

#[unsafe(no_mangle)]
extern "C" fn write(file: c_int, bytes: *const c_void, length: size_t) -> ssize_t {
    write_any(libc::SYS_write, file, bytes, length, None)
}

#[unsafe(no_mangle)]
extern "C" fn pwrite(file: c_int, bytes: *const c_void, length: size_t, offset: off_t) -> ssize_t {
    write_any(libc::SYS_pwrite64, file, bytes, length, Some(offset))
}

#[unsafe(no_mangle)]
extern "C" fn pwrite64(file: c_int, bytes: *const c_void, length: size_t, offset: off_t) -> ssize_t {
    write_any(libc::SYS_pwrite64, file, bytes, length, Some(offset))
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pwritev(file: c_int, parts: *const libc::iovec, count: c_int, offset: off_t) -> ssize_t {
    let arguments = [c_long::from(file), parts as c_long, c_long::from(count), offset];
    // SAFETY: the caller's promise: `count` of them.
    let parts = unsafe { std::slice::from_raw_parts(parts, usize::try_from(count).unwrap_or(0)) };
    narrow(call(libc::SYS_pwritev, Access::Write(Some(offset), parts.iter().map(|part| part.iov_len).sum()), arguments))
}

#[unsafe(no_mangle)]
extern "C" fn fsync(file: c_int) -> c_int {
    descriptor(call(libc::SYS_fsync, Access::Sync, [c_long::from(file), 0, 0, 0]))
}

#[unsafe(no_mangle)]
extern "C" fn fdatasync(file: c_int) -> c_int {
    descriptor(call(libc::SYS_fdatasync, Access::Sync, [c_long::from(file), 0, 0, 0]))
}

fn allocate_any(file: c_int, mode: c_int, offset: off_t, length: off_t) -> c_int {
    let gives_room = mode & libc::FALLOC_FL_PUNCH_HOLE != 0;
    let wanted = usize::try_from(length).unwrap_or(usize::MAX);
    let access = if gives_room { Access::Sync } else { Access::Write(Some(offset), wanted) };
    descriptor(call(libc::SYS_fallocate, access, [c_long::from(file), c_long::from(mode), offset, length]))
}

#[unsafe(no_mangle)]
extern "C" fn fallocate(file: c_int, mode: c_int, offset: off_t, length: off_t) -> c_int {
    allocate_any(file, mode, offset, length)
}

#[unsafe(no_mangle)]
extern "C" fn fallocate64(file: c_int, mode: c_int, offset: off_t, length: off_t) -> c_int {
    allocate_any(file, mode, offset, length)
}

#[unsafe(no_mangle)]
unsafe extern "C" fn statvfs(path: *const c_char, into: *mut libc::statvfs64) -> c_int {
    // SAFETY: the caller's promise. The C library has this call under two names, of which the other is not defined here.
    let result = unsafe { libc::statvfs64(path, into) };
    // SAFETY: the caller's promise: a C string.
    let path = unsafe { CStr::from_ptr(path) };
    if result == 0 && is_full(path) {
        // SAFETY: the caller's promise: it is the caller's to fill, and was just filled.
        let space = unsafe { &mut *into };
        (space.f_bfree, space.f_bavail) = (0, 0);
    }
    result
}

/// Nothing counts as cached, so that every read meets the disk's faults.
#[unsafe(no_mangle)]
extern "C" fn preadv2(_: c_int, _: *const c_void, _: c_int, _: off_t, _: c_int) -> ssize_t {
    0
}
