//! Removes the directories that exist only for their objects. One stays if the next put could not create it again as it is.

use holdfast_client::{Error, NodeKind};
use holdfast_common::mode::SET_GID;
use holdfast_common::{AclKind, InodeFlags, InodeId};
use holdfast_proto::bucket;
use holdfast_proto::meta::{Attr, Code, ListKeys};
use holdfast_volume::Pages;

use super::transaction::{DIRECTORY_MODE, Transaction};
use super::{Bucket, Entry, Path};
use crate::error::{Result, require};
use crate::key;

const PAGE_ENTRIES: u32 = 1024;

/// The settings of a directory that a new one would inherit.
#[derive(Debug, PartialEq)]
struct Heritage {
    owner: (u32, u32),
    mode: u32,
    flags: InodeFlags,
    /// The entries of its access ACL and default ACL, as in their extended attributes.
    acls: [Vec<[u8; 8]>; 2],
}

impl Heritage {
    /// That of a directory which the gateway creates in this one; see acl(5).
    fn of_child(self) -> Self {
        let [_, default] = self.acls;
        let permissions = match &default[..] {
            [owner, .., group, others] => {
                [owner, group, others].iter().fold(0, |mode, it| mode << 3 | u32::from(it[2]))
            }
            _ => DIRECTORY_MODE,
        };
        let access = if default.len() > 3 { default.clone() } else { Vec::new() };
        Self {
            owner: self.owner,
            mode: self.mode & SET_GID | permissions,
            flags: self.flags & InodeFlags::STORAGE,
            acls: [access, default],
        }
    }
}

impl Bucket {
    async fn heritage(&self, attr: &Attr) -> std::result::Result<Heritage, Error> {
        let (mut flags, mut acls) = (InodeFlags::from_bits_retain(attr.flags), [Vec::new(), Vec::new()]);
        for (kind, entries) in [AclKind::Access, AclKind::Default].into_iter().zip(&mut acls) {
            if flags.contains(kind.flag()) {
                *entries = self.fs.get_xattr(InodeId(attr.inode), kind.xattr()).await?.as_rchunks().1.to_vec();
                flags.remove(kind.flag());
            }
        }
        Ok(Heritage { owner: (attr.uid, attr.gid), mode: attr.mode, flags, acls })
    }

    async fn has_own_settings(&self, parent: &Attr, it: &Attr) -> std::result::Result<bool, Error> {
        Ok(self.heritage(it).await? != self.heritage(parent).await?.of_child()
            || self.fs.list_xattr(InodeId(it.inode)).await?.iter().any(|name| AclKind::of_xattr(name).is_none()))
    }

    /// Whether the deepest entry of the path is an empty directory on which nothing is set. The removal must guard its state.
    pub(super) async fn is_disposable(&self, path: &Path) -> Result<bool> {
        let [.., parent, last @ Entry { is_empty: true, .. }] = &path.found[..] else { return Ok(false) };
        match Box::pin(self.has_own_settings(&parent.attr, &last.attr)).await {
            // It has been removed meanwhile, so the guard fails.
            Err(Error::Refused { code: Code::Stale, .. }) => Ok(true),
            found => Ok(!found? && !self.keys.is_bound(self.fs.identity().1.0, last.attr.inode).await),
        }
    }

    /// Removes the directories of a path that are implicit and disposable, from below. A failure leaves them for the next time.
    pub(super) async fn prune(&self, path: &str) {
        self.remove_implicit(path, path.starts_with(key::STORE_PREFIX)).await;
    }

    /// After the removal of an object. A folder that was an object when the path was read may have been deleted since.
    pub(super) async fn prune_above(&self, path: &Path) {
        let is_of_gateway = |it: &Entry| it.is_directory() && (it.record.is_implicit || !it.record.etag.is_empty());
        if path.is_escaped() || path.found.iter().skip(1).any(is_of_gateway) {
            Box::pin(self.prune(&path.names.join("/"))).await;
        }
    }

    async fn remove_implicit(&self, path: &str, ignores_settings: bool) {
        let kept_count = if path.starts_with(key::STORE_PREFIX) { 3 } else { 1 };
        while let Ok(path) = self.path(path).await
            && let [.., parent, last] = &path.found[..]
            && path.found.len() > kept_count
            && last.is_empty
            && (path.names[..path.found.len() - 1].iter().any(|name| name == bucket::ESCAPED)
                || (last.record.is_implicit && (ignores_settings || self.is_disposable(&path).await.unwrap_or(false))))
        {
            let mut transaction = Transaction::unconditional(&self.fs, self.known_settings());
            transaction.guard_path(&path);
            transaction.guard_state(&last.attr);
            transaction.unlink(parent.attr.inode, &path.names[path.found.len() - 2], last);
            if !transaction.commit().await.is_ok_and(|is_done| is_done) {
                return;
            }
        }
    }

    /// Listings omit links, special files and names that are not UTF-8.
    async fn check_only_directories(&self, directory: InodeId) -> Result<()> {
        let mut pages = Pages::of(directory);
        while let Some(entries) = pages.next(&self.fs).await? {
            let is_listed = entries.iter().all(|it| it.kind == NodeKind::Directory && str::from_utf8(&it.name).is_ok());
            require!(is_listed, BucketNotEmpty, "The volume has files that listings omit.");
        }
        Ok(())
    }

    /// Removes all directories of a bucket that is being deleted. The first pass only checks, so that a refusal discards no settings.
    pub(super) async fn prune_all(&self) -> Result<()> {
        self.check_only_directories(InodeId::ROOT).await?;
        for removes in [false, true] {
            let mut next = Some(Default::default());
            while let Some(from) = next {
                let range = ListKeys { inode: InodeId::ROOT.0, from, max_entries: PAGE_ENTRIES, ..ListKeys::default() };
                let page = self.fs.list_keys(range).await?;
                for entry in page.entries.into_iter().map(Entry::from) {
                    require!(entry.is_directory() || !entry.key.starts_with(key::VERSIONS), BucketNotEmpty);
                    if removes && entry.is_empty {
                        self.remove_implicit(&entry.key, true).await;
                    } else if !removes && !entry.key.starts_with(key::STORE_PREFIX) {
                        let is_pinned = entry.attr.flags & (InodeFlags::PROTECTION | InodeFlags::SNAPSHOTS).bits() != 0;
                        require!(entry.record.is_implicit && !is_pinned, BucketNotEmpty);
                        self.check_only_directories(InodeId(entry.attr.inode)).await?;
                    }
                }
                next = page.next;
            }
        }
        Ok(())
    }
}
