//! The smallest file system that tests of mounting need: `file`, `directory`, and `hangs`, whose reads are never answered.

use crate::fuse::{begin_until, opened, settings};
use bytes::Bytes;
use holdfast_client::FileHandle;
use holdfast_fuse::answer::{Attributes, Entry, Listing, Opened, Xattr};
use holdfast_fuse::request::{GetXattr, Open, Read, ReadDirectory, SetAttributes, SetTime, Write};
use holdfast_fuse::{Call, Capabilities, Errno, Handle, NodeId, Operations, Result, Settings, Time, Work};
use parking_lot::{Condvar, Mutex};
use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::{self, Runtime};

pub(super) const CONTENT: &[u8] = b"what the file holds";
const FILE: NodeId = NodeId(2);
const DIRECTORY: NodeId = NodeId(3);
const HANGS: NodeId = NodeId(4);

#[derive(Default)]
struct Seen {
    requests: Mutex<HashMap<&'static str, u32>>,
    changed: Condvar,
    atime: Mutex<Option<Time>>,
    write_offset: Mutex<Option<u64>>,
}

#[derive(Clone)]
pub(super) struct Tiny {
    /// Refuse the kernel's first request.
    refuse: bool,
    deadline: Duration,
    /// Never dropped: its own task may have the last clone.
    runtime: &'static Mutex<Option<Runtime>>,
    tasks: runtime::Handle,
    seen: Arc<Seen>,
}

impl Tiny {
    pub(super) fn new(deadline: Duration) -> Self {
        let runtime = runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let (tasks, runtime) = (runtime.handle().clone(), Box::leak(Box::new(Mutex::new(Some(runtime)))));
        Self { refuse: false, deadline, runtime, tasks, seen: Arc::default() }
    }

    pub(super) fn refusing() -> Self {
        Self { refuse: true, ..Self::new(Duration::ZERO) }
    }

    pub(super) fn stop_runtime(&self) {
        drop(self.runtime.lock().take());
    }

    pub(super) fn count(&self, request: &'static str) -> u32 {
        self.seen.requests.lock().get(request).copied().unwrap_or(0)
    }

    pub(super) fn wait_for(&self, request: &'static str, limit: Duration) -> bool {
        let mut requests = self.seen.requests.lock();
        !self.seen.changed.wait_while_for(&mut requests, |requests| !requests.contains_key(request), limit).timed_out()
    }

    pub(super) fn atime(&self) -> Option<Time> {
        *self.seen.atime.lock()
    }

    pub(super) fn last_write_offset(&self) -> Option<u64> {
        *self.seen.write_offset.lock()
    }
}

fn attributes(node: NodeId) -> Attributes {
    let kind = if node == NodeId::ROOT || node == DIRECTORY { libc::S_IFDIR } else { libc::S_IFREG };
    Attributes {
        inode: node.0,
        size_bytes: CONTENT.len() as u64,
        mode: kind | 0o755,
        nlink: 1,
        ..Attributes::default()
    }
}

impl Operations for Tiny {
    fn init(&mut self, _: Capabilities) -> io::Result<Settings> {
        if self.refuse { Err(io::Error::from_raw_os_error(libc::EPROTO)) } else { Ok(settings()) }
    }

    fn spawn(&self, call: Call, work: Work) {
        *self.seen.requests.lock().entry(call.operation()).or_default() += 1;
        self.seen.changed.notify_all();
        begin_until(&self.tasks, call, work, self.deadline);
    }

    async fn lookup(&self, _: &Call, name: Bytes) -> Result<Entry> {
        let node = match &name[..] {
            b"file" => FILE,
            b"directory" => DIRECTORY,
            b"hangs" => HANGS,
            _ => return Err(Errno::ENOENT),
        };
        Ok(Entry { node, attributes: attributes(node), ..Entry::default() })
    }

    async fn getattr(&self, call: &Call, _: Option<Handle>) -> Result<Attributes> {
        Ok(attributes(call.node()))
    }

    async fn setattr(&self, call: &Call, set: SetAttributes) -> Result<Attributes> {
        if let Some(SetTime::At(time)) = set.atime {
            *self.seen.atime.lock() = Some(time);
        }
        Ok(attributes(call.node()))
    }

    async fn open(&self, _: &Call, open: Open) -> Result<Opened> {
        Ok(opened(FileHandle(1), open.flags))
    }

    async fn read(&self, call: &Call, read: Read) -> Result<Vec<Bytes>> {
        if call.node() == HANGS {
            return std::future::pending().await;
        }
        Ok(vec![CONTENT.get(usize::try_from(read.offset).unwrap()..).unwrap_or_default().into()])
    }

    async fn write(&self, _: &Call, write: Write) -> Result<u64> {
        *self.seen.write_offset.lock() = Some(write.offset);
        Ok(write.data.len() as u64)
    }

    async fn getxattr(&self, _: &Call, _: GetXattr) -> Result<Xattr> {
        Err(Errno::ENODATA)
    }

    async fn readdir(&self, _: &Call, request: ReadDirectory) -> Result<Listing> {
        Ok(request.listing)
    }
}
