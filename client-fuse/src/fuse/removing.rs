//! unlink(2) and rmdir(2), with the calling process for the trash (decision 27).

use super::Adapter;
use super::convert::errno;
use crate::proc::number_in;
use bytes::Bytes;
use holdfast_client::Remover;
use holdfast_common::InodeId;
use holdfast_fuse::{Call, Errno, Result};
use holdfast_proto::snapshots::{DIRECTORY_NAME, INDEX_TAG, tag_of};
use parking_lot::Mutex;
use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

/// A program's name has up to 15 bytes, and a newline.
const COMM_BYTES: usize = 16;

/// Finds the process of a thread. It remembers the last one, so that deleting a tree costs one more system call per name.
#[derive(Default)]
pub(super) struct Removers(Mutex<Option<Arc<Process>>>);

struct Process {
    thread: u32,
    pid: u32,
    /// It follows an exec, and fails once the process has ended, even if its id is used again.
    comm: File,
}

impl Process {
    fn of(thread: u32) -> Option<Self> {
        let pid = number_in(&fs::read(format!("/proc/{thread}/status")).ok()?, "Tgid:")?;
        Some(Self { thread, pid, comm: File::open(format!("/proc/{pid}/comm")).ok()? })
    }

    fn remover(&self) -> Option<Remover> {
        let mut comm = [0; COMM_BYTES];
        let length = self.comm.read_at(&mut comm, 0).ok()?;
        Some(Remover { pid: self.pid, program: Bytes::copy_from_slice(comm[..length].trim_ascii_end()) })
    }
}

impl Removers {
    /// `None` for a thread that the mount cannot see, such as one outside its PID namespace.
    pub(super) fn of(&self, thread: u32) -> Option<Remover> {
        let last = self.0.lock().clone().filter(|it| it.thread == thread);
        last.and_then(|it| it.remover()).or_else(|| {
            let process = Arc::new(Process::of(thread)?);
            *self.0.lock() = Some(Arc::clone(&process));
            process.remover()
        })
    }
}

impl Adapter {
    /// The real `.snapshots` has no entry in the table, so a rename would succeed and hide it.
    pub(super) async fn check_replaceable(&self, parent: InodeId, name: &[u8]) -> Result<()> {
        let is_index = name == DIRECTORY_NAME
            && Box::pin(self.file_system.lookup(parent, name)).await.is_ok_and(|it| tag_of(it.inode) == INDEX_TAG);
        if is_index { Err(Errno::EBUSY) } else { Ok(()) }
    }

    pub(super) async fn remove(&self, call: &Call, name: &[u8], is_directory: bool) -> Result<()> {
        let parent = self.inode(call.node());
        self.check_squashed_removal(call, parent, name).await?;
        let removed =
            self.acting(call, true).remove_by(parent, name, is_directory, self.removers.of(call.thread())).await;
        if removed.is_ok() {
            self.caches.nodes.lock().bind(call.node(), name, None);
        }
        self.changed(call, self.unless_vanished(call, removed.map_err(errno), Errno::ENOENT).await)
    }
}
