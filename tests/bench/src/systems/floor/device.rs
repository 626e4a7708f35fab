//! One directory on `/dev/fuse`, whose names are decimal numbers. Offsets are those of `<linux/fuse.h>`.
//!
//! The kernel checks permissions and caches everything, so it sends the same requests as to a mount with leases.

use std::ffi::CStr;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::path::Path;

use nix::mount::{MsFlags, mount};

const LOOKUP: u32 = 1;
const FORGET: u32 = 2;
const GETATTR: u32 = 3;
const MKNOD: u32 = 8;
const MKDIR: u32 = 9;
const UNLINK: u32 = 10;
const RENAME: u32 = 12;
const INIT: u32 = 26;
const INTERRUPT: u32 = 36;
const BATCH_FORGET: u32 = 42;

const REQUEST_HEADER_BYTES: usize = 40;
const REPLY_HEADER_BYTES: usize = 16;
const ENTRY_BYTES: usize = 128;
const VALIDITY_S: u64 = 3600;
const NAMES_MAX: usize = 1 << 24;

/// Mounts at `point`, and calls `commit` before it answers a change.
pub(super) fn serve(point: &Path, commit: impl Fn() -> io::Result<()>) -> anyhow::Result<()> {
    let mut device = File::options().read(true).write(true).open("/dev/fuse")?;
    let options = format!("fd={},rootmode=40000,user_id=0,group_id=0,default_permissions", device.as_raw_fd());
    mount(Some("floor"), point, Some("fuse.floor"), MsFlags::MS_NOSUID | MsFlags::MS_NODEV, Some(&*options))?;
    let (mut request, mut directory) = ([0; 16 << 10], Directory { nodes: vec![0; NAMES_MAX], made_count: 0 });
    loop {
        let length = device.read(&mut request)?;
        let opcode = u32::from_ne_bytes(request[4..8].try_into()?);
        match opcode {
            FORGET | BATCH_FORGET | INTERRUPT => continue,
            MKNOD | MKDIR | UNLINK | RENAME => commit()?,
            _ => {}
        }
        let node = u64::from_ne_bytes(request[16..24].try_into()?);
        let mut reply = [0; REPLY_HEADER_BYTES + ENTRY_BYTES];
        let (arguments, body) = (&request[REQUEST_HEADER_BYTES..length], &mut reply[REPLY_HEADER_BYTES..]);
        let body_bytes = directory.answer(opcode, node, arguments, body);
        let length = REPLY_HEADER_BYTES + body_bytes.unwrap_or(0);
        put(&mut reply, 0, &u32::try_from(length)?.to_ne_bytes());
        put(&mut reply, 4, &body_bytes.map_or(-libc::ENOSYS, |_| 0).to_ne_bytes());
        put(&mut reply, 8, &request[8..16]);
        device.write_all(&reply[..length])?;
    }
}

struct Directory {
    /// By name; 0 if it is free. Odd nodes are directories.
    nodes: Vec<u64>,
    made_count: u64,
}

impl Directory {
    /// The length of the reply's body; `None` if the request is not supported.
    fn answer(&mut self, opcode: u32, node: u64, arguments: &[u8], body: &mut [u8]) -> Option<usize> {
        match opcode {
            INIT => {
                put(body, 0, &[7_u32, 31].map(u32::to_ne_bytes).concat());
                Some(64)
            }
            GETATTR => {
                put(body, 0, &VALIDITY_S.to_ne_bytes());
                put_attributes(&mut body[16..], node);
                Some(104)
            }
            LOOKUP => Some(put_entry(body, *self.named(arguments)?)),
            MKNOD | MKDIR => {
                self.made_count += 1;
                let made = 2 * self.made_count + u64::from(opcode == MKDIR);
                *self.named(&arguments[if opcode == MKDIR { 8 } else { 16 }..])? = made;
                Some(put_entry(body, made))
            }
            UNLINK => {
                *self.named(arguments)? = 0;
                Some(0)
            }
            RENAME => {
                let names = &arguments[8..];
                let moved = std::mem::take(self.named(names)?);
                *self.named(&names[CStr::from_bytes_until_nul(names).ok()?.count_bytes() + 1..])? = moved;
                Some(0)
            }
            _ => None,
        }
    }

    fn named(&mut self, name: &[u8]) -> Option<&mut u64> {
        self.nodes.get_mut(CStr::from_bytes_until_nul(name).ok()?.to_str().ok()?.parse::<usize>().ok()?)
    }
}

fn put(into: &mut [u8], offset: usize, bytes: &[u8]) {
    into[offset..offset + bytes.len()].copy_from_slice(bytes);
}

fn put_entry(into: &mut [u8], node: u64) -> usize {
    put(into, 0, &node.to_ne_bytes());
    put(into, 16, &VALIDITY_S.to_ne_bytes());
    put(into, 24, &VALIDITY_S.to_ne_bytes());
    put_attributes(&mut into[40..], node);
    ENTRY_BYTES
}

fn put_attributes(into: &mut [u8], node: u64) {
    let (kind, links_count) = if node & 1 == 1 { (libc::S_IFDIR, 2_u32) } else { (libc::S_IFREG, 1) };
    put(into, 0, &node.to_ne_bytes());
    put(into, 60, &(kind | 0o755).to_ne_bytes());
    put(into, 64, &links_count.to_ne_bytes());
}
