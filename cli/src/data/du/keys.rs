//! Counts a bucket's older versions and escaped keys under the paths that their keys begin with.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Result;
use futures::TryStreamExt as _;
use holdfast_common::InodeId;
use holdfast_mirror::bucket::{outliers, versions};
use holdfast_proto::bucket::{Role, STORE};
use holdfast_proto::volume::Usage;
use holdfast_volume::as_path;
use holdfast_volume::trees::Detail;

use crate::common::place::Place;

pub(super) struct Keys<'a> {
    operand: &'a Path,
    place: &'a Place,
    /// By the rest of a line's name after the place's own.
    usage: BTreeMap<Vec<u8>, Usage>,
}

impl<'a> Keys<'a> {
    pub(super) async fn of(operand: &'a Path, place: &'a Place, detail: Detail) -> Result<Self> {
        let (name, mut usage) = (place.name(), BTreeMap::<_, Usage>::new());
        // A volume's own total has them anyway.
        let is_root = name.is_empty() && detail.depth_max > 0;
        let mut all =
            if is_root { versions(&place.fs, InodeId::ROOT, name) } else { outliers(&place.fs, InodeId::ROOT, name) };
        while let Some(it) = all.try_next().await? {
            let Some(key) = it.key() else { continue };
            let rest = if is_root { [b"/", key.as_bytes()].concat() } else { key.as_bytes()[name.len()..].to_vec() };
            let ends = (0..rest.len())
                .filter(|end| rest[*end] == b'/')
                .chain((detail.shows_files || rest.is_empty()).then_some(rest.len()));
            for end in ends.take(detail.depth_max.saturating_add(1)) {
                let own = Usage::of(false, it.inode.attr.mapped_bytes, it.inode.attr.size_bytes);
                let own = Usage { store_bytes: it.inode.store_bytes, ..own };
                usage.entry(rest[..end].to_vec()).or_default().include(own);
            }
        }
        Ok(Self { operand, place, usage })
    }

    /// The usage outside the place's tree.
    pub(super) fn outside(&self) -> Option<Usage> {
        self.usage.get(&b""[..]).copied().filter(|_| !self.place.name().is_empty())
    }

    /// The name and usage to show for a path of the walk; `None` for one that is counted under a key.
    pub(super) fn line(&self, path: &Path, is_directory: bool, mut usage: Usage) -> Option<(PathBuf, Usage)> {
        let below = path.strip_prefix(self.operand).ok()?;
        let stored = PathBuf::from_iter(self.place.path.iter().chain(below));
        let (stored, name) = (stored.as_os_str().as_encoded_bytes(), self.place.name());
        let role = Role::of(stored, is_directory);
        if below.as_os_str().is_empty() || self.place.path.starts_with(STORE) {
            usage.include(self.outside().unwrap_or_default());
            return Some((path.into(), usage));
        }
        if matches!(role, Role::Container(_) | Role::Version(_)) {
            return None;
        }
        let key = role.name(stored);
        let rest = if name.is_empty() { [b"/", key].concat() } else { key.get(name.len()..)?.to_vec() };
        usage.include(self.usage.get(&rest).copied().unwrap_or_default());
        if let Some(counted) = self.usage.get(&b""[..]).filter(|_| stored == STORE.as_bytes()) {
            usage.allocated_bytes = usage.allocated_bytes.saturating_sub(counted.allocated_bytes);
            usage.apparent_bytes = usage.apparent_bytes.saturating_sub(counted.apparent_bytes);
            usage.inodes_count = usage.inodes_count.saturating_sub(counted.inodes_count);
            usage.store_bytes = usage.store_bytes.saturating_sub(counted.store_bytes);
        }
        let top = self.operand.components().as_path().as_os_str().as_encoded_bytes();
        Some((if role == Role::Plain { path.into() } else { as_path(&[top, &rest].concat()).into() }, usage))
    }
}
