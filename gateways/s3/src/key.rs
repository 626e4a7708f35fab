//! Valid keys, and the directories below `.s3`. Pure.

use holdfast_common::limits::NAME_BYTES_MAX;
use holdfast_proto::bucket::ESCAPED;
pub(crate) use holdfast_proto::bucket::{KEY_BYTES_MAX, STORE, VERSIONS, decode, directory_of, encode};
use holdfast_proto::object::Record;
use holdfast_proto::snapshots;

use crate::error::{Result, require};

pub(crate) const STORE_PREFIX: &str = ".s3/";
pub(crate) const UPLOADS: &str = ".s3/uploads";
pub(crate) const PARTS: &str = ".s3/parts";

/// Keys are never normalized. No XML document can hold a NUL.
pub(crate) fn check(key: &str) -> Result<()> {
    require!(key.len() <= KEY_BYTES_MAX, KeyTooLongError, "A key can have 1,024 bytes.");
    require!(!key.is_empty() && !key.contains('\0'), InvalidArgument, "A key cannot be empty or contain NUL.");
    Ok(())
}

/// Whether a valid key can begin with it.
pub(crate) fn is_prefix(text: &str) -> bool {
    text.is_empty() || check(text).is_ok()
}

/// The number of directories that a key names.
pub(crate) fn depth(key: &str) -> usize {
    key.matches('/').count()
}

/// The names of a key, up to the first that must not be looked up.
pub(crate) fn plain_names(key: &str) -> Vec<String> {
    let is_plain = |&(index, name): &(usize, &str)| {
        name.len() <= NAME_BYTES_MAX && !matches!((index, name), (0, STORE) | (_, "" | "." | ".." | ESCAPED))
    };
    key.split('/').enumerate().take_while(is_plain).map(|(_, name)| name.to_owned()).collect()
}

/// Whether the gateway must not create this name, because it would hide snapshots or pass for an unfinished clone.
pub(crate) fn is_reserved(name: &str) -> bool {
    name.as_bytes() == snapshots::DIRECTORY_NAME || Record::default().is_private(name.as_bytes())
}
