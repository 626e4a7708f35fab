//! Paths as users give them.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use holdfast_client::{Attributes, Error, FileSystem};
use holdfast_common::InodeId;
use holdfast_proto::meta::Code;

/// The file at a relative path, if it exists. Symbolic links are not followed.
pub async fn find(fs: &FileSystem, from: InodeId, path: &Path) -> Result<Option<Attributes>, Error> {
    let names: Vec<_> = path.iter().map(OsStr::as_bytes).collect();
    match fs.lookup_path(from, &names).await {
        Err(Error::Refused { code: Code::NotFound | Code::NotDirectory, .. }) => Ok(None),
        found => found.map(Some),
    }
}

/// The names that lead from the credential's directory to `path`, which starts at the volume's root; `None` if it is outside.
/// The empty path means the credential's directory.
#[must_use]
pub fn names_within_grant<'a>(fs: &FileSystem, path: &'a str) -> Option<Vec<&'a str>> {
    let mut names = path.split('/').filter(|name| !name.is_empty()).peekable();
    let mut allowed = fs.root().1.split('/').filter(|name| !name.is_empty());
    (names.peek().is_none() || allowed.all(|name| names.next() == Some(name))).then(|| names.collect())
}

/// A path as the table sends it.
#[must_use]
pub fn as_path(bytes: &[u8]) -> &Path {
    OsStr::from_bytes(bytes).as_ref()
}

/// Adds a path from a volume's root to a JSON object, with a leading slash. Unless it is UTF-8, `KEY_hex` has its exact bytes.
#[must_use]
pub fn with_path(mut object: serde_json::Value, key: &str, path: &Path) -> serde_json::Value {
    let path = Path::new("/").join(path);
    object[key] = path.to_string_lossy().into();
    if path.to_str().is_none() {
        object[format!("{key}_hex")] = hex::encode(path.as_os_str().as_encoded_bytes()).into();
    }
    object
}
