//! An open file that closes itself.

use crate::{Attributes, Error, FileHandle, FileSystem, OpenMode, Owner};
use bytes::Bytes;
use holdfast_common::InodeId;

/// An open file. Dropping it closes it in the background; [`Self::close`] waits for that, and reports its errors.
#[derive(Debug)]
pub struct File {
    file_system: FileSystem,
    inode: InodeId,
    handle: FileHandle,
}

impl File {
    /// `O_RDONLY`.
    pub const READ: OpenMode = OpenMode { read: true, write: false, append: false, sync: false };
    /// `O_RDWR`.
    pub const READ_WRITE: OpenMode = OpenMode { write: true, ..Self::READ };
    /// An efficient size for reads and writes.
    pub const PIECE_BYTES: u32 = 1 << 20;

    pub(super) fn new(file_system: &FileSystem, inode: InodeId, handle: FileHandle) -> Self {
        Self { file_system: file_system.clone(), inode, handle }
    }

    /// Opens a regular file by its inode.
    pub async fn open(file_system: &FileSystem, inode: InodeId, mode: OpenMode) -> Result<Self, Error> {
        Ok(Self::new(file_system, inode, file_system.open(inode, mode).await?))
    }

    /// Creates a file without a name, with mode 0644 or the default ACL of the directory.
    pub async fn create_unnamed(file_system: &FileSystem, directory: InodeId, owner: Owner) -> Result<Self, Error> {
        let mode = crate::NewMode { bits: 0o666, umask: 0o022 };
        let (created, handle) = file_system.create_unnamed(directory, mode, owner, Self::READ_WRITE).await?;
        Ok(Self::new(file_system, created.inode, handle))
    }

    /// For the methods of [`FileSystem`].
    #[must_use]
    pub fn inode(&self) -> InodeId {
        self.inode
    }

    /// For the methods of [`FileSystem`], except `release`.
    #[must_use]
    pub fn handle(&self) -> FileHandle {
        self.handle
    }

    /// fstat(2).
    pub async fn metadata(&self) -> Result<Attributes, Error> {
        self.file_system.get_attributes(self.inode).await
    }

    /// Returns fewer bytes only at the end of the file.
    pub async fn read_at(&self, offset: u64, length_bytes: u32) -> Result<Bytes, Error> {
        let pieces = self.file_system.read(self.handle, offset, length_bytes).await?;
        Ok(<[Bytes; 1]>::try_from(pieces).map_or_else(|pieces| pieces.concat().into(), |[only]| only))
    }

    /// Writes all of `data`, into memory at first.
    pub async fn write_at(&self, mut offset: u64, data: impl Into<Bytes>) -> Result<(), Error> {
        let data = data.into();
        for piece in data.chunks(Self::PIECE_BYTES as usize) {
            self.file_system.write(self.handle, offset, data.slice_ref(piece), true).await?;
            offset += piece.len() as u64;
        }
        Ok(())
    }

    /// fsync(2).
    pub async fn sync(&self) -> Result<(), Error> {
        self.file_system.fsync(self.handle).await
    }

    /// close(2): commits what was written.
    pub async fn close(self) -> Result<(), Error> {
        self.file_system.flush_if_writable(self.handle).await
    }
}

impl Drop for File {
    fn drop(&mut self) {
        self.file_system.release_later(self.handle);
    }
}
