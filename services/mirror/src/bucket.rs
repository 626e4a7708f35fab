//! The part of a bucket that belongs to a file or directory, but is stored elsewhere: older versions, and keys that were
//! escaped in a directory above ([decision 30](../../../docs/internals/decisions/0030-s3-gateway.md#commands-on-a-prefix)).
//!
//! A *name* is a key or a path, without a final slash. It covers that key, and all that begin with it and a slash.

mod histories;
mod outliers;
mod removal;
mod repair;
mod undeletion;

pub(crate) use self::histories::{KEYS_MAX, escaped_within, has_key, new_version, provide, retire};
pub use self::histories::{adopt, gather};
pub use self::outliers::{Listing, Stored, count_overlong, differences, escaped, list, outliers, own_keys, versions};
pub use self::removal::remove;
pub(crate) use self::repair::repair;
pub use self::repair::{Duplicate, check};
pub use self::undeletion::undelete;
use crate::error::Result;
use crate::gateways::STORE;
use crate::names::{Inode, find};
use holdfast_client::FileSystem;
use holdfast_common::{InodeFlags, InodeId};
use holdfast_proto::meta::Attr;
use holdfast_proto::object::{Record, Settings, Versioning};
use holdfast_proto::volume::AccountKind;

/// `None` if no gateway has stored any below this directory.
pub(crate) async fn settings_of(fs: &FileSystem, top: InodeId) -> Result<Option<Settings>> {
    Ok(find(fs, top, STORE).await?.and_then(|it| it.object().settings))
}

/// Whether a volume's root, or its snapshot, is a bucket that keeps older versions.
pub async fn is_versioned(fs: &FileSystem, root: InodeId) -> Result<bool> {
    Ok(settings_of(fs, root).await?.is_some_and(|it| it.versioning() != Versioning::Unversioned))
}

/// Whether keys can begin with this path, as far as its names tell.
pub(crate) fn is_served(path: &[u8]) -> bool {
    path.split(|byte| *byte == b'/').all(|name| name != STORE && !Record::default().is_private(name))
}

impl Inode {
    /// Its S3 record.
    pub fn object(&self) -> Record {
        Record::read(self.record.clone().unwrap_or_default().0)
    }

    /// Whether it is a file that came through S3, and that no mount has written since. Only then is its stored ID the current one.
    pub(crate) fn was_put(&self) -> bool {
        !self.is_directory() && matches!(self.record, Some((_, false))) && !self.object().etag.is_empty()
    }

    /// As with CopyObject, a copy is a new version, and has no lock.
    pub(crate) fn as_version(&self, version: String) -> Self {
        let record = Record { version, lock: None, ..self.object() };
        Self { record: Some((record.to_bytes(), false)), ..self.clone() }
    }
}

/// The user and the group against whose quotas an inode counts. An older version has none.
pub(crate) fn owners_of(attr: &Attr) -> impl Iterator<Item = (AccountKind, u64)> + use<> {
    let owners = [(AccountKind::User, attr.uid.into()), (AccountKind::Group, attr.gid.into())];
    (attr.flags & InodeFlags::OLDER_VERSION.bits() == 0).then_some(owners).into_iter().flatten()
}
