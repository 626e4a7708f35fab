//! The entries that belong to a path by their S3 keys, although they were stored elsewhere. Pure.

use std::path::{Path, PathBuf};

use holdfast_proto::bucket::{Role, escaped_names, history_of, key_below, moved_key};

use super::Entry;

fn bytes(path: &Path) -> &[u8] {
    path.as_os_str().as_encoded_bytes()
}

impl Entry {
    /// Whether its own path is at or below this one.
    #[must_use]
    pub fn is_stored_in(&self, top: &Path) -> bool {
        key_below(bytes(&self.path), bytes(top)).is_some()
    }

    /// Whether it is a directory outside this path that may have had versions or escaped keys of it.
    pub(super) fn is_container_for(&self, top: &Path) -> bool {
        let is_related = |start: &[u8]| bytes(top).starts_with(start) || key_below(start, bytes(top)).is_some();
        !self.is_stored_in(top) && matches!(self.role(), Role::Container(start) if is_related(&start))
    }

    pub(super) fn is_older_version_of(&self, top: &Path) -> bool {
        !self.is_stored_in(top) && matches!(self.role(), Role::Version(_))
    }

    /// The place of a file that is stored outside `from`, when that is restored as `to`. `None` if its key would be invalid.
    pub(super) fn moved_by_key(&self, from: &Path, to: &Path) -> Option<PathBuf> {
        match self.role() {
            _ if bytes(from) == bytes(to) => Some(self.path.clone()),
            Role::Version(key) => {
                Some(Path::new(&history_of(&moved_key(&key, bytes(from), bytes(to))?)).join(self.path.file_name()?))
            }
            Role::Escaped(key) => match key.get(bytes(from).len() + 1..) {
                Some(rest) => Some(to.join(escaped_names(rest, 0).join("/"))),
                None => Some(to.into()),
            },
            Role::Plain | Role::Container(_) => None,
        }
    }
}
