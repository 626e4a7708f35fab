//! Writes by io_submit(2), which the kernel sends to a FUSE file system as background requests.

use std::fs::File;
use std::os::fd::AsRawFd;

const IOCB_CMD_PWRITE: u16 = 1;

/// `struct iocb` of a little-endian machine.
#[derive(Default)]
#[repr(C)]
struct Control {
    unused: [u64; 2],
    opcode: u16,
    priority: i16,
    descriptor: i32,
    buffer: u64,
    length_bytes: u64,
    offset: u64,
    reserved: [u64; 2],
}

/// A context of io_setup(2).
pub(super) struct Aio(libc::c_ulong);

impl Aio {
    pub(super) fn new(depth: usize) -> Self {
        let mut context = 0;
        // SAFETY: the kernel writes one number.
        assert_eq!(unsafe { libc::syscall(libc::SYS_io_setup, depth, &raw mut context) }, 0);
        Self(context)
    }

    /// Writes `block` so many times one after the other from the start of the file, all at once, and waits for all.
    pub(super) fn fill(&self, file: &File, block: &[u8], count: usize) {
        let control = |index: usize| Control {
            opcode: IOCB_CMD_PWRITE,
            descriptor: file.as_raw_fd(),
            buffer: block.as_ptr() as u64,
            length_bytes: block.len() as u64,
            offset: (index * block.len()) as u64,
            ..Control::default()
        };
        let controls: Vec<Control> = (0..count).map(control).collect();
        let pointers: Vec<&Control> = controls.iter().collect();
        // Each is a `struct io_event`, whose third word is the result.
        let mut events = vec![[0_u64; 4]; count];
        // SAFETY: the controls and the block outlive the writes, and there is an event for each.
        let counts = unsafe {
            [
                libc::syscall(libc::SYS_io_submit, self.0, count, pointers.as_ptr()),
                libc::syscall(libc::SYS_io_getevents, self.0, count, count, events.as_mut_ptr(), 0_usize),
            ]
        };
        assert_eq!(counts.map(usize::try_from), [Ok(count); 2]);
        assert!(events.iter().all(|event| event[2] == block.len() as u64), "a write failed: {events:?}");
    }
}

impl Drop for Aio {
    fn drop(&mut self) {
        // SAFETY: the call takes a number, and waits for writes in progress.
        unsafe { libc::syscall(libc::SYS_io_destroy, self.0) };
    }
}
