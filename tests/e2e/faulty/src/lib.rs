//! A library to preload into a process under test, one of whose disks is to misbehave: see `holdfast_tests::faulty`. It defines
//! the C library's calls that `lib/storage/src/real.rs` makes of a disk's files, and makes the system call itself, unless the disk has
//! a fault that says otherwise; everything else passes through untouched.

mod calls;
mod disk;
mod seccomp;
