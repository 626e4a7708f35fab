//! A tree that a command reaches through its own session, with the rights of its credential.

use std::io;

use bytes::Bytes;
use holdfast_client::{Attributes, Error, FileSystem, NodeKind};
use holdfast_common::InodeId;
use holdfast_proto::meta::{Code, Resolve};
use holdfast_proto::search::Facts;
use holdfast_proto::volume::{Query, Removal, RemovedName, Remover, Requester, TreeEntry, Usage};
use nix::errno::Errno;

use super::{Entry, Listing, Pending, Tree, facts_in, facts_query};
use crate::describe;

/// A file or directory of a volume.
pub struct SessionTree {
    /// The session.
    pub fs: FileSystem,
    /// Tells this volume from those of other trees.
    pub device: u64,
    /// The table's next inode number before the walk.
    pub first_new_inode: u64,
    /// The file or directory.
    pub top: Attributes,
    /// Its directory and its name there, unless it is the root.
    pub link: Option<(InodeId, Bytes)>,
}

pub(super) fn failure(error: Error) -> io::Error {
    let kind = io::Error::from_raw_os_error(error.errno()).kind();
    let text = match error {
        Error::Refused { code: Code::NotSupported, .. } => {
            "finalize the cluster's upgrade, or give a path on a mount".into()
        }
        other => describe(&other),
    };
    io::Error::new(if kind == io::ErrorKind::InvalidInput { kind } else { io::ErrorKind::Other }, text)
}

pub(super) fn root_below(top: InodeId) -> Option<Requester> {
    Some(Requester { top: top.0, ..Requester::default() })
}

impl SessionTree {
    /// The tree below a directory, for one walk.
    pub async fn of_directory(fs: &FileSystem, directory: InodeId) -> io::Result<Self> {
        let first_new_inode = fs.summary().await.map_err(failure)?.next_inode;
        let top = fs.get_attributes(directory).await.map_err(failure)?;
        Ok(Self { fs: fs.clone(), device: 0, first_new_inode, top, link: None })
    }

    async fn remove_below(&self, top: InodeId, names: Vec<RemovedName>) -> io::Result<Vec<i32>> {
        let remover = Some(Remover { pid: std::process::id(), program: "holdfast".into() });
        self.fs
            .remove_names(Removal { names, requester: root_below(top), remover, ..Removal::default() })
            .await
            .map_err(failure)
    }
}

impl Tree for SessionTree {
    fn top(&self) -> Entry {
        let (inode, is_directory) = (self.top.inode.0, self.top.kind == NodeKind::Directory);
        let usage = Some(Usage::of(is_directory, self.top.mapped_bytes, self.top.size_bytes));
        let has_other_names = !is_directory && self.top.nlink > 1;
        let listed = TreeEntry { inode, is_directory, has_other_names, usage, ..TreeEntry::default() };
        Entry { listed, identity: (self.device, inode) }
    }

    fn top_store_bytes(&self) -> Pending<'_, u64> {
        Box::pin(async move {
            let page = self.fs.resolve(Resolve { inode: self.top.inode.0, ..Resolve::default() }).await;
            Ok(page.map_err(failure)?.entries.first().and_then(|it| it.in_store).map_or(0, |it| it.bytes))
        })
    }

    fn top_facts(&self) -> Pending<'_, Facts> {
        let own = (self.top.inode, Bytes::from_static(b"."));
        let (directory, name) = self.link.clone().filter(|_| self.top.kind != NodeKind::Directory).unwrap_or(own);
        let query = Query { requester: root_below(directory), ..facts_query(directory.0, name) };
        Box::pin(async move { facts_in(self.fs.report(query).await.map_err(failure)?) })
    }

    fn list(&self, query: Query) -> Pending<'_, Vec<Listing>> {
        let query = Query { first_new_inode: self.first_new_inode, requester: root_below(self.top.inode), ..query };
        Box::pin(async move { Ok(Listing::all_of(self.fs.report(query).await.map_err(failure)?, self.device)) })
    }

    fn remove(&self, names: Vec<RemovedName>) -> Pending<'_, Vec<i32>> {
        Box::pin(self.remove_below(self.top.inode, names))
    }

    fn remove_top(&self) -> Pending<'_, ()> {
        Box::pin(async move {
            let (parent, name) = self.link.clone().ok_or(Errno::EBUSY)?;
            let TreeEntry { inode, is_directory, .. } = self.top().listed;
            let errnos =
                self.remove_below(parent, vec![RemovedName { parent: parent.0, name, inode, is_directory }]).await?;
            errnos.into_iter().find(|it| *it != 0).map_or(Ok(()), |errno| Err(io::Error::from_raw_os_error(errno)))
        })
    }
}
