//! Finds the versions of a key that share an ID, and gives them IDs of their own.

use super::histories::{Edit, KEYS_MAX, current, history_path, new_version};
use super::outliers::{list, versions};
use crate::error::{Error, Result};
use crate::names::{Inode, paths_of, require, split, stat};
use futures::{FutureExt as _, TryStreamExt as _};
use holdfast_client::FileSystem;
use holdfast_common::InodeId;
use holdfast_proto::bucket::fingerprint;
use holdfast_proto::meta::step::Change;
use holdfast_proto::meta::{Code, SetRecord, Unlink};
use holdfast_proto::object::Record;
use std::collections::HashMap;

/// A version whose ID a newer one of its key has too. S3 clients cannot read it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names tell")]
pub struct Duplicate {
    pub key: String,
    /// Empty for `null`.
    pub version: String,
    pub is_repaired: bool,
}

/// Checks the histories that a name covers, and optionally repairs them. Returns the number of keys.
pub async fn check(
    fs: &FileSystem,
    name: &[u8],
    repairs: bool,
    mut found: impl FnMut(Duplicate) + Send,
) -> Result<u64> {
    let keys =
        versions(fs, InodeId::ROOT, name).try_filter_map(|it| std::future::ready(Ok(it.history().map(str::to_owned))));
    let mut checks =
        keys.map_ok(|key| async move { check_key(fs, &key, repairs).await }.boxed()).try_buffered(KEYS_MAX);
    let mut count = 0;
    while let Some(duplicates) = checks.try_next().await? {
        duplicates.into_iter().for_each(&mut found);
        count += 1;
    }
    Ok(count)
}

/// Repairs one key.
pub(crate) async fn repair(fs: &FileSystem, key: &str) -> Result<()> {
    check_key(fs, key, true).await.map(drop)
}

async fn check_key(fs: &FileSystem, key: &str, repairs: bool) -> Result<Vec<Duplicate>> {
    // In this order, so that a version which is replaced meanwhile is seen twice with one link, and not missed.
    let latest = current(fs, key).await?.filter(|it| !it.is_directory());
    let id_of = |it: &Inode| if it.was_put() { it.object().version } else { fingerprint(&it.attr) };
    let mut newer = HashMap::<_, _>::from_iter(latest.map(|it| (id_of(&it), it.id)));
    let (mut older, mut found) = (list(fs, InodeId::ROOT, history_path(key), String::new()), Vec::new());
    while let Some(it) = older.try_next().await? {
        let version = it.inode.object().version;
        let Some(other) = newer.insert(version.clone(), it.inode.id) else { continue };
        let is_repaired = match repairs {
            _ if other == it.inode.id && it.inode.attr.nlink == 1 => continue,
            // A gateway has replaced it meanwhile.
            _ if paths_of(fs, other).await.is_ok_and(|it| it.is_empty()) => continue,
            false => false,
            // Two names of one file have one record. The newer name keeps the data.
            true if other == it.inode.id => {
                let ((above, name), mut edit) = (split(&it.path), Edit::new());
                let parent = require(fs, InodeId::ROOT, &above).await?.id.0;
                edit.guard_state(&it.inode.attr);
                edit.push(Change::Unlink(Unlink { parent, name, directory: false, remover: None }));
                commit_unless_protected(fs, edit).await?
            }
            // The older one is the original, whose ID clients know.
            true => renew(fs, other, &version).await? || renew(fs, it.inode.id, &version).await?,
        };
        found.push(Duplicate { key: key.to_owned(), version, is_repaired });
    }
    Ok(found)
}

async fn renew(fs: &FileSystem, inode: InodeId, version: &str) -> Result<bool> {
    let (present, mut edit) = (stat(fs, inode).await?, Edit::new());
    // A new record would vouch for what a mount has written.
    if !matches!(present.record, Some((_, false))) || present.object().version != version {
        return Ok(false);
    }
    let record = Record { version: new_version(), ..present.object() }.to_bytes();
    edit.guard_state(&present.attr);
    edit.push(Change::Record(SetRecord { inode: inode.0, record }));
    commit_unless_protected(fs, edit).await
}

async fn commit_unless_protected(fs: &FileSystem, edit: Edit) -> Result<bool> {
    match edit.commit(fs).await {
        Err(Error::Volume(holdfast_client::Error::Refused { code: Code::NotPermitted, .. })) => Ok(false),
        outcome => outcome,
    }
}
