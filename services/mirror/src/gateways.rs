//! The state that gateways store among a volume's files. A rollback leaves it as it is.

use crate::side::below;
use holdfast_proto::object::Settings;

pub(crate) const STORE: &[u8] = holdfast_proto::bucket::STORE.as_bytes();
/// The entry of [`STORE`] that holds data.
pub(crate) const VERSIONS: &[u8] = b"versions";
/// Its record is a position in one table's events, which means nothing in another table or at another time.
pub(crate) const DELIVERY: &[u8] = b".s3/delivery";
const RUNNING: [&[u8]; 4] = [DELIVERY, b".s3/sweep", b".s3/uploads", b".s3/parts"];
/// Starts the extended attributes that record an image's NBD server and clients.
pub(crate) const NBD_XATTRS: &[u8] = b"user.holdfast.nbd.";
const CSI_XATTRS: &[u8] = b"trusted.holdfast.csi.";

/// The state that a plan keeps, whatever its target has. By default it keeps none.
#[derive(Clone, Debug, Default)]
pub(crate) struct Kept {
    pub(crate) has_xattrs: bool,
    /// Files that an earlier rollback has created, and that still equal the target's.
    pub(crate) has_restored_files: bool,
    /// The older versions, outside the top. Objects that the plan creates are new versions.
    pub(crate) has_versions: bool,
    /// The settings that the bucket will have. With them, its uploads and event delivery stay.
    pub(crate) bucket: Option<Settings>,
}

impl Kept {
    pub(crate) fn has_path(&self, path: &[u8]) -> bool {
        self.bucket.is_some() && RUNNING.iter().any(|top| below(path, top).is_some())
    }
}

pub(crate) fn is_gateway_xattr(name: &[u8]) -> bool {
    name.starts_with(NBD_XATTRS) || name.starts_with(CSI_XATTRS)
}
