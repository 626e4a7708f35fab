//! Reads what an archive keeps of an inode, apart from its data.

use crate::archive::{Node, Place, Xattr};
use crate::error::Result;
use bytes::Bytes;
use holdfast_client::FileSystem;
use holdfast_common::InodeId;
use holdfast_mirror::attributes::xattrs_of;
use holdfast_mirror::names::Inode;
use holdfast_proto::bucket::{Role, escaped_names};
use holdfast_proto::classes::Preference;
use holdfast_proto::meta::{Attr, Kind};
use holdfast_proto::object::{Record, Settings};
use holdfast_proto::snapshots::{live, tagged};
use holdfast_proto::volume::Snapshot;
use holdfast_proto::volume::query::Subject;

pub(crate) const STORE: &[u8] = holdfast_proto::bucket::STORE.as_bytes();

/// Whether a gateway has made the `.s3` that has this record.
pub(crate) fn is_store_record(record: Bytes) -> bool {
    Record::read(record).settings.is_some()
}

/// The escaped place in the top directory for the file at a path.
pub(crate) fn escaped_at_top(path: &[u8]) -> Option<Bytes> {
    let role = Role::of(path, false);
    let key = if let Role::Escaped(key) = &role { key } else { str::from_utf8(path).ok()? };
    Some(escaped_names(key, 0).join("/").into())
}

/// The record of a `.s3` that has only the older versions of a part of a bucket.
pub(crate) fn store_of_versions(record: Bytes, has_locks: bool) -> Bytes {
    let Settings { versioning, object_lock, .. } = Record::read(record).settings.unwrap_or_default();
    let settings = Settings { versioning, object_lock: object_lock.filter(|_| has_locks), ..Settings::default() };
    Record { settings: Some(settings), ..Record::default() }.to_bytes()
}

/// Whether gateways keep their running state in this file. It means nothing in another volume.
pub(crate) fn is_gateway_state(path: &[u8]) -> bool {
    matches!(path, b".s3/delivery" | b".s3/sweep")
}

/// One path of an inode, if the snapshot's directory has it.
pub(crate) async fn path_in(fs: &FileSystem, snapshot: &Snapshot, inode: InodeId) -> Result<Option<Bytes>> {
    if live(inode).0 >= snapshot.next_inode {
        return Ok(None);
    }
    let page = fs.query(Subject::Paths(tagged(snapshot.id, inode).0), Bytes::new()).await?;
    // A slice would keep the whole page in memory.
    Ok(page.paths.first().map(|path| Bytes::copy_from_slice(path)))
}

pub(crate) async fn describe(fs: &FileSystem, inode: &Inode, place: Place) -> Result<Box<Node>> {
    let Attr { kind, mode, uid, gid, rdev, mtime_ns, size_bytes, flags, .. } = inode.attr;
    let target = match inode.attr.kind() {
        Kind::Symlink => fs.read_link(inode.id).await?,
        Kind::Unknown => return Err(holdfast_client::Error::Unknown { what: "kind of inode", number: kind }.into()),
        _ => Bytes::new(),
    };
    let (xattrs, storage) = (xattrs_of(fs, inode.id).await?, Preference::of(flags));
    let (object, is_modified) = inode.record.clone().filter(|_| !is_gateway_state(&place.path())).unzip();
    Ok(Box::new(Node {
        place,
        kind,
        mode,
        uid,
        gid,
        mtime_ns,
        size_bytes: if inode.attr.kind() == Kind::File { size_bytes } else { 0 },
        rdev,
        target,
        xattrs: xattrs.into_iter().map(|(name, value)| Xattr { name, value }).collect(),
        protection: inode.protection().bits(),
        class: storage.class,
        compression: storage.compression.into(),
        object,
        is_modified: is_modified == Some(true),
        ..Node::default()
    }))
}
