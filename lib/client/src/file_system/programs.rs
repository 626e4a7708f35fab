//! Protects running programs from the writes of other mounts.

use super::FileSystem;
use crate::core::effects::Input;
use crate::{Error, FileHandle, OpenMode};
use holdfast_common::InodeId;
use holdfast_proto::meta::{Open, read_request};

impl FileSystem {
    /// Marks an open file as a running program. Until the handle is released, other clients get ETXTBSY when they open it for writing.
    pub fn mark_program(&self, handle: FileHandle) {
        self.mounted.shell.put_in(Input::Executes(handle));
    }

    /// Opens a file for reading, and [marks](Self::mark_program) it.
    ///
    /// # Errors
    /// As [`Self::open`], and ETXTBSY if another client has it open for writing.
    pub async fn open_program(&self, inode: InodeId) -> Result<FileHandle, Error> {
        self.ask(read_request::Op::Open(Open { inode: inode.0, writes: false, executes: true })).await?;
        let handle = self.open(inode, OpenMode { read: true, ..OpenMode::default() }).await?;
        self.mark_program(handle);
        Ok(handle)
    }

    /// Precedes a truncation by name.
    ///
    /// # Errors
    /// As [`Self::open`] for writing, which is ETXTBSY if another client runs the file.
    pub async fn check_not_running(&self, inode: InodeId) -> Result<(), Error> {
        if self.mounted.shell.with(|core, _| core.files.has_writer(inode)) {
            return Ok(());
        }
        self.release_unflushed(self.open(inode, OpenMode { write: true, ..OpenMode::default() }).await?).await
    }
}
