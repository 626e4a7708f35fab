//! Restores a tree from a volume's trash as it stood before its deletion (decision 27).

mod journals;
mod keys;
mod mark;
mod plan;
mod rebuild;
mod selection;
mod store;
mod temporary;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

use crate::as_path;
use bytes::Bytes;
use holdfast_common::InodeId;
use holdfast_proto::bucket::{Role, key_below};
use holdfast_proto::volume::{Actor, Remover, TrashEntry, Trashed};

pub use plan::{Left, Plan, Request};
pub use rebuild::Report;
pub use store::{Found, Store};

/// Programs that delete what a user names, and have no journals of their own.
const TOOLS: [&[u8]; 6] = [b"rm", b"rmdir", b"unlink", b"find", b"rsync", b"holdfast"];

/// A deleted name.
#[derive(Debug, Default)]
pub struct Entry {
    /// Ascends with each removal.
    pub id: u64,
    /// The time of the removal.
    pub removed_ns: i64,
    /// The inode that the name led to.
    pub inode: InodeId,
    /// The former directory.
    pub parent: InodeId,
    /// The former path, from the top of its [`Store`].
    pub path: PathBuf,
    /// The contents of a directory have entries of their own.
    pub is_directory: bool,
    /// The inode's owner.
    pub uid: u32,
    /// 0 for a directory.
    pub size_bytes: u64,
    /// Unknown for gateways, earlier releases, and processes that their mount could not see.
    pub remover: Option<Remover>,
    /// The credential, client and user that removed it; unknown below feature level 23.
    pub actor: Option<Box<Actor>>,
    /// An S3 gateway removed it.
    pub is_by_gateway: bool,
    /// A rename took its name.
    pub was_replaced: bool,
    /// An entry that its owner deleted just before was purged.
    pub follows_purged: bool,
}

impl Entry {
    /// The program that removed it.
    #[must_use]
    pub fn program(&self) -> Option<&[u8]> {
        self.remover.as_ref().map(|it| &it.program[..])
    }

    /// Its meaning for S3.
    #[must_use]
    pub fn role(&self) -> Role {
        Role::of(self.path.as_os_str().as_encoded_bytes(), self.is_directory)
    }

    /// Whether it was at or below a path, or was a version of a key that is.
    #[must_use]
    pub fn is_within(&self, top: &Path) -> bool {
        let [path, top] = [&self.path, top].map(|it| it.as_os_str().as_encoded_bytes());
        key_below(path, top).is_some() || key_below(self.role().name(path), top).is_some()
    }

    fn is_by_tool(&self) -> bool {
        self.program().is_some_and(|it| TOOLS.contains(&it))
    }
}

impl From<TrashEntry> for Entry {
    fn from(TrashEntry { trashed, is_directory, uid, size_bytes }: TrashEntry) -> Self {
        let Trashed { id, removed_ns, inode, path, parent, remover, was_replaced, follows_purged, actor, .. } =
            trashed.unwrap_or_default();
        let size_bytes = if is_directory { 0 } else { size_bytes };
        Self {
            id,
            removed_ns,
            inode: InodeId(inode),
            parent: InodeId(parent),
            path: as_path(&path).into(),
            is_directory,
            uid,
            size_bytes,
            is_by_gateway: remover.as_ref().is_some_and(|it| it.pid == 0),
            remover: remover.filter(|it| it.pid != 0),
            was_replaced,
            follows_purged,
            actor,
        }
    }
}

/// The wanted entries, in the order of their removal.
pub async fn entries(store: &impl Store, is_wanted: impl Fn(&Entry) -> bool) -> anyhow::Result<Vec<Entry>> {
    let (mut all, mut next) = (Vec::new(), Some(Bytes::new()));
    while let Some(cursor) = next {
        let page = store.page(cursor).await?;
        all.extend(page.trash.into_iter().map(Entry::from).filter(&is_wanted));
        next = page.next;
    }
    Ok(all)
}
