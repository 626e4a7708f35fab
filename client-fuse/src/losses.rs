//! The report of lost writes that a mount gives to `holdfast sync` and to the unmount helper.

use holdfast_client::handover::LostFile;
use holdfast_client::{Error, FileSystem};
use holdfast_common::InodeId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// With these two limits, a report fits an extended attribute.
const INODES_MAX: usize = 1000;
const PATHS_BYTES_MAX: usize = 16 << 10;
/// Files of each kind of loss that are named.
const NAMED_MAX: usize = 50;

/// Other releases read this: add only fields with defaults.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LossReport {
    /// Inodes that have lost data. Those that still exist come first.
    pub data: Vec<u64>,
    /// Set if directory operations may have been lost, with some of the affected inodes.
    pub operations: Option<Vec<u64>>,
    /// Inodes that no longer exist.
    pub gone: BTreeSet<u64>,
    /// Relative to the top of the mount.
    pub paths: BTreeMap<u64, String>,
}

impl LossReport {
    /// Flushes a mount. Root and the mount's user learn all paths, and any other `uid` those of its own files.
    ///
    /// # Errors
    /// The cluster did not take the data in time.
    pub async fn after_sync(fs: &FileSystem, top: InodeId, uid: u32, is_repeated: bool) -> Result<Self, Error> {
        let mut losses = fs.sync_and_report(is_repeated).await?;
        losses.data.sort_by_key(|file| file.is_gone);
        losses.data.truncate(INODES_MAX);
        let sees_all = uid == 0 || uid == nix::unistd::geteuid().as_raw();
        let named: Vec<_> =
            (losses.data.iter().take(NAMED_MAX).chain(losses.operations.iter().flatten().take(NAMED_MAX)))
                .filter(|file| !file.is_gone && (sees_all || file.uid == Some(uid)))
                .map(|file| file.inode)
                .collect();
        let mut left_bytes = PATHS_BYTES_MAX;
        let paths = fs.paths_below(top, &named).await.into_iter().filter_map(|(inode, path)| {
            let path = String::from_utf8_lossy(&path?).into_owned();
            left_bytes = left_bytes.checked_sub(serde_json::to_string(&path).ok()?.len())?;
            Some((inode.0, if path.is_empty() { ".".to_owned() } else { path }))
        });
        let numbers = |files: &[LostFile]| files.iter().map(|file| file.inode.0).collect();
        Ok(Self {
            data: numbers(&losses.data),
            operations: losses.operations.as_deref().map(numbers),
            gone: losses.data.iter().filter(|file| file.is_gone).map(|file| file.inode.0).collect(),
            paths: paths.collect(),
        })
    }

    /// Whether nothing was lost.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.data.is_empty() && self.operations.is_none()
    }

    fn list(&self, inodes: &[u64]) -> String {
        let name = |inode| {
            self.paths.get(inode).map_or_else(|| format!("inode {inode}"), |path| format!("'{}'", path.escape_debug()))
        };
        let more = (inodes.len() > NAMED_MAX).then(|| "and others".to_owned());
        Vec::from_iter(inodes.iter().take(NAMED_MAX).map(name).chain(more)).join(", ")
    }
}

impl fmt::Display for LossReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let existing: Vec<_> = self.data.iter().copied().filter(|inode| !self.gone.contains(inode)).collect();
        if !existing.is_empty() {
            write!(
                f,
                "data written to {} was lost (fsync or delete each file to clear the error); ",
                self.list(&existing)
            )?;
        }
        if !self.gone.is_empty() {
            write!(f, "data written to {} file(s) that no longer exist was lost; ", self.gone.len())?;
        }
        if let Some(inodes) = &self.operations {
            let on = if inodes.is_empty() { "" } else { " on " };
            write!(f, "recent directory operations{on}{} may be lost; ", self.list(inodes))?;
        }
        f.write_str("see the mount's log for the cause")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_names_files_by_path_where_it_has_one() {
        let json = r#"{"data":[5,6,7],"operations":[2],"gone":[7],"paths":{"2":"d","5":"d/a\n"},"later":1}"#;
        let text = serde_json::from_str::<LossReport>(json).unwrap().to_string();
        for part in [r"to 'd/a\n', inode 6 was lost", "1 file(s) that no longer exist", "operations on 'd' may be lost"]
        {
            assert!(text.contains(part), "{text}");
        }
    }
}
