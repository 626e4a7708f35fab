//! Keeps S3 gateways from removing a mounted directory with its last object.

use holdfast_client::{FileSystem, XattrMode};
use holdfast_common::InodeId;
use holdfast_proto::meta::Resolve;

/// Gateways keep a directory that has any extended attribute. It outlasts the mount, because the next one needs the directory too.
const MOUNTED_XATTR: &[u8] = b"trusted.holdfast.mounted";

async fn has_record(fs: &FileSystem, directory: InodeId) -> bool {
    let found = fs.resolve(Resolve { inode: directory.0, ..Resolve::default() }).await;
    found.is_ok_and(|page| page.entries.iter().any(|entry| !entry.record.is_empty()))
}

/// A mount's lookup does not find `.s3`.
async fn is_bucket(fs: &FileSystem) -> bool {
    let found = fs.resolve(Resolve { inode: InodeId::ROOT.0, names: vec![".s3".into()], ..Resolve::default() }).await;
    found.is_ok_and(|page| page.entries.len() > 1)
}

/// Changes nothing in a volume that S3 does not use. A mount without the right to set the attribute goes on without it.
pub(super) async fn pin(fs: &FileSystem, directory: InodeId) {
    if directory != fs.root().0
        && (has_record(fs, directory).await || is_bucket(fs).await)
        && let Err(error) = fs.set_xattr(directory, MOUNTED_XATTR, Default::default(), XattrMode::Create).await
    {
        tracing::debug!(%error, "did not mark the mounted directory");
    }
}
