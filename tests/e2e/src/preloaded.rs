//! Libraries that are preloaded into a process under test, to stand between it and the kernel at the C library's calls: the crates
//! `tests/e2e/forgetful` and `tests/e2e/faulty`.

use crate::command::tests_directory;
use libc::{c_int, c_long, ssize_t};
use std::path::PathBuf;

/// A library to preload, by its crate's name; it is built with the tests.
///
/// # Panics
/// If it was not built.
#[must_use]
pub fn library(name: &str) -> PathBuf {
    let path = tests_directory().join(format!("libholdfast_{name}.so"));
    assert!(path.exists(), "{} is missing; build the whole workspace", path.display());
    path
}

/// The system call itself, past the definitions of such a library; errno is set.
pub fn raw(number: c_long, arguments: &[c_long]) -> c_long {
    let at = |i: usize| arguments.get(i).copied().unwrap_or(0);
    // SAFETY: the arguments are those of a call that the process made, whose caller answers for them, or name memory of
    // the library that outlives the call.
    unsafe { libc::syscall(number, at(0), at(1), at(2), at(3), at(4), at(5)) }
}

/// Result of a system call that gives a descriptor or a status.
#[must_use]
pub fn descriptor(result: c_long) -> c_int {
    c_int::try_from(result).unwrap_or(-1)
}

/// Result of a system call that counts bytes.
#[must_use]
pub fn narrow(result: c_long) -> ssize_t {
    ssize_t::try_from(result).unwrap_or(-1)
}
