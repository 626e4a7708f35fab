//! The paths and calls of f335d94 that differ from those of 0c5b4da and can coexist with them.

use crate::calls::gives;
use crate::types::is;
use bytes::Bytes;
use holdfast_client::error::Error;
use holdfast_client::file_system::{FileHandle, FileSystem, MountConfig};
use holdfast_client::types::{
    Attributes, DirectoryEntry, FallocateMode, FileSystemStat, NewNode, NodeKind, OpenMode, RenameMode, SetAttributes,
    SetTime, Whence, XattrMode,
};
use holdfast_common::InodeId;

type Paths = (
    MountConfig,
    FallocateMode,
    FileSystemStat,
    NewNode,
    NodeKind,
    OpenMode,
    RenameMode,
    SetAttributes,
    SetTime,
    Whence,
    XattrMode,
);

fn calls(fs: &FileSystem, inode: InodeId, handle: FileHandle, offset: u64, runtime: &tokio::runtime::Handle) {
    gives::<()>(fs.write(handle, offset, Bytes::new(), false));
    gives::<()>(fs.write(handle, 0, Bytes::new(), false));
    gives::<(Attributes, Vec<Attributes>)>(fs.walk(inode, vec![Bytes::new()]));
    is::<Option<Attributes>>(fs.created_attributes(inode));
    holdfast_client::task::begin(runtime, "operation", std::future::pending());
}

async fn list(fs: &FileSystem, inode: InodeId) -> Result<Vec<DirectoryEntry>, Error> {
    let mut all: Vec<DirectoryEntry> = Vec::new();
    loop {
        let mut page = fs.read_directory(inode, all.last().map_or(0, |entry| entry.cookie), 100, false).await?;
        if page.is_empty() {
            return Ok(all);
        }
        page.retain(|entry| entry.kind == NodeKind::File);
        for entry in &page {
            is::<bool>(entry.inode == page[0].inode);
        }
        all.extend(page);
    }
}
