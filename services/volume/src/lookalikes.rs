//! Stored entries named `.snapshots`. Anybody who can write to a directory without snapshots can create one.

use std::path::{Path, PathBuf};

use holdfast_client::{Error, FileSystem};
use holdfast_common::{InodeFlags, InodeId};
use holdfast_proto::snapshots::{DIRECTORY_NAME, INDEX_TAG, tag_of};

use crate::{as_path, find};

/// An entry that could be mistaken for a directory's snapshots.
#[derive(Debug)]
pub struct Lookalike {
    path: PathBuf,
    uid: u32,
    hides_snapshots: bool,
}

impl std::fmt::Display for Lookalike {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let effect = if self.hides_snapshots { "hides the real snapshots; rename it" } else { "has no snapshots" };
        write!(to, "{:?} is an ordinary entry of user {}, and {effect}", self.path, self.uid)
    }
}

impl std::error::Error for Lookalike {}

impl Lookalike {
    /// The last one on a relative path, preferring one that hides snapshots. Paths without that name cost no request.
    pub async fn on_path(fs: &FileSystem, from: InodeId, path: &Path) -> Result<Option<Self>, Error> {
        let mut all = Vec::new();
        for (path, parent) in path.ancestors().zip(path.ancestors().skip(1)) {
            if path.ends_with(as_path(DIRECTORY_NAME))
                && let Some(found) = find(fs, from, path).await?
                && tag_of(found.inode) != INDEX_TAG
            {
                let hides_snapshots =
                    find(fs, from, parent).await?.is_some_and(|it| it.flags.contains(InodeFlags::SNAPSHOTS));
                all.push(Self { path: path.into(), uid: found.uid, hides_snapshots });
            }
        }
        Ok(all.into_iter().min_by_key(|it| !it.hides_snapshots))
    }

    /// Refuses one that hides snapshots. Any other may be what the user means, and is passed to `warn`.
    pub fn check(found: Option<Self>, warn: impl FnOnce(&Self)) -> Result<(), Self> {
        match found {
            Some(it) if it.hides_snapshots => return Err(it),
            Some(it) => warn(&it),
            None => {}
        }
        Ok(())
    }
}
