//! Lists what a name covers outside its directory.

use crate::error::{Error, Result};
use crate::names::{Inode, find, join};
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use holdfast_client::FileSystem;
use holdfast_common::InodeId;
use holdfast_common::limits::NAME_BYTES_MAX;
use holdfast_proto::bucket::{ESCAPED, KEY_BYTES_MAX, Role, VERSIONS, encode};
use holdfast_proto::meta::{Code, ListKeys};
use holdfast_proto::snapshots::live;
use holdfast_volume::unless;
use std::cmp::Ordering;

const PAGE_ENTRIES: u32 = 1000;

/// A file or directory, and its meaning for S3.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "the types tell")]
pub struct Stored {
    /// From the root that was listed.
    pub path: Bytes,
    pub role: Role,
    pub inode: Inode,
    pub(crate) is_retained: bool,
}

/// In the order of paths, where those of directories end in a slash.
pub type Listing<'a> = BoxStream<'a, Result<Stored>>;

impl Stored {
    /// Derives the role.
    pub fn new(path: Bytes, inode: Inode) -> Self {
        Self { role: Role::of(&path, inode.is_directory()), path, inode, is_retained: false }
    }

    /// The key of a file.
    pub fn key(&self) -> Option<&str> {
        if let Role::Escaped(key) | Role::Version(key) = &self.role { Some(key) } else { None }
    }

    /// Whether it is the directory of one key's versions, and then that key.
    pub(crate) fn history(&self) -> Option<&str> {
        let Role::Container(key) = &self.role else { return None };
        str::from_utf8(key).ok().filter(|_| self.path.ends_with(b"-"))
    }

    fn order(&self) -> impl Iterator<Item = &u8> {
        self.path.iter().chain(self.inode.is_directory().then_some(&b'/'))
    }
}

/// The entries below a directory whose relative paths have this prefix.
pub fn list(fs: &FileSystem, root: InodeId, directory: Bytes, prefix: String) -> Listing<'_> {
    let start = async move {
        let top = find(fs, root, &directory).await?.filter(Inode::is_directory);
        let request = ListKeys { prefix, max_entries: PAGE_ENTRIES, ..ListKeys::default() };
        let pages =
            stream::try_unfold(top.map(|it| ListKeys { inode: it.id.0, ..request }), move |request| async move {
                let Some(request) = request else { return Result::<_>::Ok(None) };
                // A gateway removes a directory with its last entry.
                let page = unless(Code::Stale, fs.list_keys(request.clone()).await)?;
                Ok(page.map(|page| {
                    (stream::iter(page.entries).map(Ok::<_, Error>), page.next.map(|from| ListKeys { from, ..request }))
                }))
            });
        let entries = pages.try_flatten();
        Result::<_>::Ok(entries.map_ok(move |it| Stored {
            is_retained: it.is_retained,
            ..Stored::new(join(&directory, it.key.trim_end_matches('/').as_bytes()), it.into())
        }))
    };
    stream::once(start).try_flatten().boxed()
}

/// The two ranges of a directory of encoded names that the rest of a name covers.
fn ranges(directory: Bytes, rest: &[u8]) -> [(Bytes, String); 2] {
    [(directory.clone(), encode(rest) + "-"), (directory, encode(&[rest, b"/"].concat()))]
}

fn version_ranges(name: &[u8]) -> Vec<(Bytes, String)> {
    if name.is_empty() { vec![(VERSIONS.into(), String::new())] } else { ranges(VERSIONS.into(), name).into() }
}

fn escaped_ranges(name: &[u8]) -> Vec<(Bytes, String)> {
    let (mut all, mut start) = (Vec::new(), 0);
    for next in name.split(|byte| *byte == b'/').filter(|_| !name.is_empty()) {
        all.extend(ranges([&name[..start], ESCAPED.as_bytes()].concat().into(), &name[start..]));
        if matches!(next, b"" | b"." | b"..") || next.len() > NAME_BYTES_MAX {
            break;
        }
        start += next.len() + 1;
    }
    all
}

fn list_all(fs: &FileSystem, root: InodeId, mut ranges: Vec<(Bytes, String)>) -> Listing<'_> {
    ranges.sort_by_key(|(directory, prefix)| join(directory, prefix.as_bytes()));
    stream::iter(ranges).flat_map(move |(directory, prefix)| list(fs, root, directory, prefix)).boxed()
}

/// The older versions that a name covers, with their directories.
pub fn versions<'a>(fs: &'a FileSystem, root: InodeId, name: &[u8]) -> Listing<'a> {
    list_all(fs, root, version_ranges(name))
}

/// The current versions that a name covers, and that are stored in a directory above it.
pub fn escaped<'a>(fs: &'a FileSystem, root: InodeId, name: &[u8]) -> Listing<'a> {
    list_all(fs, root, escaped_ranges(name))
}

/// Both. The root has none outside itself.
pub fn outliers<'a>(fs: &'a FileSystem, root: InodeId, name: &[u8]) -> Listing<'a> {
    let all = [escaped_ranges(name), version_ranges(name)].concat();
    list_all(fs, root, if name.is_empty() { Vec::new() } else { all })
}

/// Those of the keys `NAME` and `NAME/` that have files outside the name's directory.
pub async fn own_keys(fs: &FileSystem, root: InodeId, name: &[u8]) -> Result<Vec<String>> {
    let mut keys = Vec::new();
    for key in [name.to_vec(), [name, b"/"].concat()].into_iter().filter(|_| !name.is_empty()) {
        let mut ranges = [escaped_ranges(&key), version_ranges(&key)].concat();
        ranges.retain(|(directory, prefix)| prefix.ends_with('-') && *directory != join(name, ESCAPED.as_bytes()));
        if list_all(fs, root, ranges).try_next().await?.is_some() {
            keys.push(String::from_utf8_lossy(&key).into());
        }
    }
    Ok(keys)
}

/// The objects in a live directory that S3 does not serve, because their keys are too long.
pub async fn count_overlong(fs: &FileSystem, name: &[u8]) -> Result<usize> {
    let is_overlong = |it: &Stored| it.inode.was_put() && it.role.name(&it.path).len() > KEY_BYTES_MAX;
    let all = list(fs, InodeId::ROOT, Bytes::copy_from_slice(name), String::new());
    all.try_fold(0, |count, it| std::future::ready(Ok(count + usize::from(is_overlong(&it))))).await
}

/// The paths at which two listings differ, with the entry of each. Directories differ only in their records.
pub fn differences<'a>(
    base: Listing<'a>,
    target: Listing<'a>,
) -> BoxStream<'a, Result<(Option<Stored>, Option<Stored>)>> {
    let state = |it: &Stored| {
        let Inode { id, attr, record, .. } = it.inode.clone();
        (record, (!it.inode.is_directory()).then_some((live(id), attr.ctime_ns, attr.data_version)))
    };
    let start = (base.fuse(), target.fuse(), None::<Stored>, None::<Stored>);
    let pairs = stream::try_unfold(start, move |(mut base, mut target, mut old, mut new)| async move {
        loop {
            if old.is_none() {
                old = base.try_next().await?;
            }
            if new.is_none() {
                new = target.try_next().await?;
            }
            let order = match (&old, &new) {
                (None, None) => return Ok(None),
                (Some(old), Some(new)) => old.order().cmp(new.order()),
                _ => new.is_some().cmp(&old.is_some()),
            };
            let pair = (old.take_if(|_| order != Ordering::Greater), new.take_if(|_| order != Ordering::Less));
            if pair.0.as_ref().map(state) != pair.1.as_ref().map(state) {
                return Ok(Some((pair, (base, target, old, new))));
            }
        }
    });
    pairs.boxed()
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_proto::bucket::{escaped_names, key_below};

    #[test]
    fn the_ranges_of_a_name_have_exactly_its_keys() {
        let long = "n".repeat(120);
        let keys = [
            "a",
            "a/b",
            "a//b",
            "a/b/c",
            "a/bc",
            "ab",
            "/a",
            "a/../b",
            &long,
            &format!("{long}/x"),
            &format!("{long}x"),
        ];
        for (name, key) in keys.iter().flat_map(|name| keys.map(|key| (name.as_bytes(), key))) {
            let path = escaped_names(key, 0).join("/");
            let is_in = |(directory, prefix): &(Bytes, String)| {
                path.as_bytes().starts_with(&join(directory, prefix.as_bytes()))
            };
            assert_eq!(
                escaped_ranges(name).iter().any(is_in),
                key_below(key.as_bytes(), name).is_some(),
                "{name:?} {key}"
            );
        }
    }
}
