//! The IDs that Kubernetes stores, and the names of volumes and snapshots. Pure.
//!
//! These formats are permanent: a later release must find what an earlier one has created.

use std::fmt;
use std::str::FromStr;

use crate::error::{Error, Result, required};

/// Ends the name of a volume until it is complete.
pub(crate) const PARTIAL_SUFFIX: &str = ".partial";
const NAME_BYTES_MAX: usize = holdfast_proto::VOLUME_NAME_BYTES_MAX - PARTIAL_SUFFIX.len();
/// Leaves space for a hyphen and a UUID.
const PREFIX_BYTES_MAX: usize = NAME_BYTES_MAX - 37;

/// `NAME[:ID][/DIRECTORY][#TAG]`. With an ID it never refers to a later volume of the same name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeHandle {
    pub(crate) name: String,
    pub(crate) id: Option<u64>,
    /// Empty, or with a leading slash.
    directory: String,
    /// Empty, or with its `#`. It has no meaning, but the kubelet stages each distinct handle separately.
    tag: String,
}

impl VolumeHandle {
    pub(crate) fn named(name: impl Into<String>) -> Self {
        Self { name: name.into(), id: None, directory: String::new(), tag: String::new() }
    }

    pub(crate) fn provisioned(name: String, id: u64) -> Self {
        Self { id: Some(id), ..Self::named(name) }
    }

    /// A handle of another form was written by an administrator, for data that the driver does not own.
    pub(crate) fn is_provisioned(&self) -> bool {
        self.id.is_some() && self.directory.is_empty() && self.tag.is_empty()
    }

    /// For operations that would also affect the rest of a directory's volume.
    pub(crate) fn whole(self) -> Result<Self> {
        if self.directory.is_empty() { Ok(self) } else { Err(Error::invalid("volume ID", self, "a whole volume")) }
    }

    /// The part of a mount's source that follows the volume managers, while the volume has this name.
    pub(crate) fn path(&self, name: &str) -> String {
        format!("{name}{}", self.directory)
    }
}

/// A malformed ID counts as one that does not exist, which makes its deletion succeed.
impl FromStr for VolumeHandle {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let unknown = || Error::NotFound("volume", text.to_owned());
        let (path, tag) = required("volume ID", text)?.split_at(text.find('#').unwrap_or(text.len()));
        let (volume, directory) = path.split_at(path.find('/').unwrap_or(path.len()));
        let (name, id) = match volume.split_once(':') {
            Some((name, id)) => (name, Some(id.parse().map_err(|_| unknown())?)),
            None => (volume, None),
        };
        let directory = directory.trim_end_matches('/');
        let is_below = directory.split('/').all(|part| part != "..");
        if !is_word(name) || !is_below || !tag.strip_prefix('#').is_none_or(is_word) {
            return Err(unknown());
        }
        Ok(Self { name: name.into(), id, directory: directory.into(), tag: tag.into() })
    }
}

impl fmt::Display for VolumeHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}{}{}{}",
            self.name,
            self.id.map(|id| format!(":{id}")).unwrap_or_default(),
            self.directory,
            self.tag
        )
    }
}

/// `NAME[:ID]@SNAPSHOT`: a snapshot of a whole volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotHandle {
    pub(crate) volume: VolumeHandle,
    pub(crate) name: String,
}

impl FromStr for SnapshotHandle {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let parts = required("snapshot ID", text)?.split_once('@');
        parts
            .filter(|(_, name)| !name.is_empty() && !text.contains('/'))
            .and_then(|(volume, name)| Some(Self { volume: volume.parse().ok()?, name: name.to_owned() }))
            .ok_or_else(|| Error::NotFound("snapshot", text.to_owned()))
    }
}

impl fmt::Display for SnapshotHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.volume, self.name)
    }
}

/// With a hyphen, it starts the name of every volume that the driver creates.
#[derive(Clone, Debug)]
pub struct Prefix(String);

impl FromStr for Prefix {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        if !is_plain(text) || text.len() > PREFIX_BYTES_MAX {
            return Err(Error::invalid("prefix", text, "1 to 18 lowercase letters, digits and inner hyphens"));
        }
        Ok(Self(format!("{text}-")))
    }
}

impl Prefix {
    pub(crate) fn volume_name(&self, requested: &str) -> String {
        derived(&self.0, requested)
    }

    /// No derived name contains a dot.
    pub(crate) fn index(&self) -> VolumeHandle {
        VolumeHandle::named(format!("{}snapshot.index", self.0))
    }
}

pub(crate) fn snapshot_name(requested: &str) -> String {
    derived("snapshot-", requested)
}

/// Keeps the names that Kubernetes generates, and hashes all others.
fn derived(prefix: &str, requested: &str) -> String {
    if requested.starts_with(prefix) && is_plain(requested) && requested.len() <= NAME_BYTES_MAX {
        return requested.to_owned();
    }
    format!("{prefix}_{}", digest(requested.as_bytes()))
}

fn is_word(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|it| it.is_ascii_alphanumeric() || b"._-".contains(&it))
}

fn is_plain(name: &str) -> bool {
    name.split('-').all(|word| !word.is_empty() && word.bytes().all(|it| matches!(it, b'a'..=b'z' | b'0'..=b'9')))
}

pub(crate) fn digest(bytes: &[u8]) -> String {
    blake3::hash(bytes).to_hex()[..32].to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn handles_are_read_back_or_do_not_exist() {
        for text in ["photos", "pvc-1:7", "photos/2024/a:b", "photos:7/a@b", "photos/a#team"] {
            assert_eq!(text.parse::<VolumeHandle>().unwrap().to_string(), text);
        }
        for text in [":7", "a:", "a:x", "/a", "a,b", "a/../b", "a#", "a#b/c", "a@b"] {
            assert!(matches!(text.parse::<VolumeHandle>(), Err(Error::NotFound(..))), "{text}");
        }
        assert_eq!("a:7@x@y".parse::<SnapshotHandle>().unwrap().name, "x@y");
        assert!(["a", "a@", "@b", "a/d@b"].iter().all(|text| text.parse::<SnapshotHandle>().is_err()));
    }

    #[test]
    fn derived_names_are_stable_and_avoid_the_reserved_ones() {
        let prefix: Prefix = "pvc".parse().unwrap();
        assert_eq!(prefix.volume_name("pvc-0a-1"), "pvc-0a-1");
        assert_eq!(prefix.volume_name(""), "pvc-_af1349b9f5f9a1a6a0404dea36dcc949");
        let long = format!("pvc-{}", "a".repeat(52));
        for name in ["demo", "pvc-A", "pvc-a.partial", &prefix.index().name, &prefix.volume_name(""), &long] {
            assert_eq!(prefix.volume_name(name), format!("pvc-_{}", digest(name.as_bytes())));
        }
    }
}
