//! State of an inode as the holder of a lease caches it.

use crate::Table;
use crate::records::{Body, NameKey};
use bytes::Bytes;
use holdfast_common::{AclKind, FileOffset, InodeId};
use holdfast_proto::Wire;
use holdfast_proto::meta::{DirectoryEntry, Grant, Kind, Xattr};

/// A file within both bounds comes with its map, so that reading it asks no metanode.
const MAPPED_BYTES_MAX: u64 = 4 << 20;
const MAPPED_EXTENTS_MAX: usize = 4;
/// Records of wide and compressed chunks are long, and the grants of a listing must fit a frame's header. It bounds a link's target too.
pub const ENCODED_MAP_BYTES_MAX: usize = 768;

impl Table {
    /// A grant without rights and names.
    pub fn facts(&self, id: InodeId) -> Option<Grant> {
        let inode = self.view().inode(id).ok()?;
        let has_xattrs = self.view().listed_xattrs(id).next().is_some();
        let mut grant = Grant { attr: Some(inode.attr(id)), has_xattrs, ..Grant::default() };
        if let Body::Directory { parent, next_cookie, .. } = inode.body {
            (grant.parent, grant.next_cookie) = (parent.0, next_cookie);
            grant.scope = self.quota_scope(id).map(Box::new);
            grant.acls = has_xattrs.then(|| self.short_acls(id)).flatten().unwrap_or_default();
        } else if let Body::Symlink(target) = &inode.body {
            if target.len() <= ENCODED_MAP_BYTES_MAX {
                grant.target = Bytes::copy_from_slice(target);
            }
        } else if (1..=MAPPED_BYTES_MAX).contains(&inode.size_bytes)
            && let Ok((_, map)) = self.read_map(id, FileOffset(0), inode.size_bytes, MAPPED_EXTENTS_MAX)
            && map.covered_bytes == inode.size_bytes
            // One answer has many grants, and no room for data.
            && map.chunks.iter().all(|chunk| chunk.inline.is_none())
            && map.encoded_len() <= ENCODED_MAP_BYTES_MAX
        {
            grant.map = map.encode_to_vec().into();
        }
        Some(grant)
    }

    /// All extended attributes of an inode, if they are ACLs and take no more of a grant than a file's map.
    fn short_acls(&self, id: InodeId) -> Option<Vec<Xattr>> {
        let acl = |key: NameKey| {
            let name = AclKind::of_xattr(key.name())?.xattr();
            Some(Xattr { name: name.into(), value: self.view().get_xattr(id, name).ok()? })
        };
        let acls: Vec<_> = self.view().listed_xattrs(id).map(acl).collect::<Option<_>>()?;
        (acls.iter().map(|it| it.name.len() + it.value.len()).sum::<usize>() <= ENCODED_MAP_BYTES_MAX / 2)
            .then_some(acls)
    }

    /// The entry of a name; its inode is 0 if there is none.
    pub fn entry(&self, parent: InodeId, name: &Bytes) -> DirectoryEntry {
        self.view().entry(parent, name)
    }

    /// `None` if the inode does not exist.
    pub fn kind_of(&self, id: InodeId) -> Option<Kind> {
        self.view().inode(id).ok().map(|inode| inode.kind)
    }

    /// Number of the next inode that is made.
    pub fn next_inode(&self) -> InodeId {
        self.namespace.next_inode()
    }
}
