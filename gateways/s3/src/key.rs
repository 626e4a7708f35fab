//! Valid keys, and the paths below `.s3` that stand for keys. Pure.

use holdfast_common::limits::NAME_BYTES_MAX;
use holdfast_proto::escaping::DIRECTORY;
pub(crate) use holdfast_proto::escaping::encode;
use holdfast_proto::object::Record;
use holdfast_proto::snapshots;

use crate::error::{Result, require};

pub(crate) const STORE: &str = ".s3";
pub(crate) const STORE_PREFIX: &str = ".s3/";
pub(crate) const VERSIONS: &str = ".s3/versions";
pub(crate) const UPLOADS: &str = ".s3/uploads";
pub(crate) const PARTS: &str = ".s3/parts";
pub(crate) const KEY_BYTES_MAX: usize = 1024;
/// Ends an encoded key. It sorts before all digits, so a key sorts before those that begin with it.
const END: &str = "-/";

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
        name.len() <= NAME_BYTES_MAX && !matches!((index, name), (0, STORE) | (_, "" | "." | ".." | DIRECTORY))
    };
    key.split('/').enumerate().take_while(is_plain).map(|(_, name)| name.to_owned()).collect()
}

/// Whether the gateway must not create this name, because it would hide snapshots or pass for an unfinished clone.
pub(crate) fn is_reserved(name: &str) -> bool {
    name.as_bytes() == snapshots::DIRECTORY_NAME || Record::default().is_private(name.as_bytes())
}

/// The directory of a key's versions or uploads, relative to their index.
pub(crate) fn directory_of(key: &str) -> String {
    encode(key.as_bytes()) + END
}

/// The key and the name of a file in an index.
pub(crate) fn decode(path: &str) -> Option<(String, String)> {
    let (encoded, name) = path.split_once(END).filter(|(_, name)| !name.is_empty())?;
    Some((String::from_utf8(hex::decode(encoded.replace('/', "")).ok()?).ok()?, name.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoded_keys_keep_their_order() {
        let keys = [0, 1, 119, 120, 121, 240]
            .map(|length| ["", "\u{1}", "-", ".", "/x", "0", "é"].map(|end| "a".repeat(length) + end))
            .concat();
        let path = |key: &str| directory_of(key) + "name";
        for key in &keys {
            assert_eq!(decode(&path(key)), Some((key.clone(), "name".into())));
            for other in &keys {
                assert_eq!(
                    (path(key).cmp(&path(other)), path(key).starts_with(&encode(other.as_bytes()))),
                    (key.cmp(other), key.starts_with(other))
                );
            }
        }
    }
}
