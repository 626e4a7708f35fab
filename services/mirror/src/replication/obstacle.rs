//! Decides whether a round that fails again should give way to a new one.
//!
//! Giving up discards what has arrived. So it takes a change of the source that bears on the failure, and not just any change.

use crate::bucket::owners_of;
use crate::catalog::{clean_up, take_temporary_snapshot};
use crate::diff::{Change, Diff};
use crate::error::{Error, Result};
use crate::names::{find, stat};
use bytes::Bytes;
use futures::FutureExt as _;
use holdfast_client::{Error as ClientError, FileSystem};
use holdfast_common::InodeId;
use holdfast_proto::meta::{Attr, Code, Kind};
use holdfast_proto::snapshots::{live, tagged};
use holdfast_proto::volume::{AccountKind, PathQuota, Snapshot};
use holdfast_volume::each;
use parking_lot::Mutex;
use std::collections::BTreeMap;

/// Usage is counted in these parts, so that the names of a file share it without a remainder, up to 16 of them.
const PARTS: i128 = 720_720;

#[derive(Debug, PartialEq, Eq)]
enum Obstacle<'a> {
    /// The replica is not as the round has left it.
    Interference,
    Space,
    /// This path cannot be read at the source, or written at the replica.
    Path(&'a str),
}

/// `None` for an outage, after which the round continues.
fn obstacle<'a>(error: &'a Error, path: Option<&'a str>) -> Option<Obstacle<'a>> {
    match error {
        Error::At { path, cause } => obstacle(cause, Some(path)),
        Error::Interfered => Some(Obstacle::Interference),
        Error::Volume(
            ClientError::Quota | ClientError::NoSpace | ClientError::Refused { code: Code::Quota | Code::NoSpace, .. },
        ) => Some(Obstacle::Space),
        Error::Volume(ClientError::Unreadable(_) | ClientError::Unknown { .. } | ClientError::Refused { .. }) => {
            path.map(Obstacle::Path)
        }
        _ => None,
    }
}

/// The growth in bytes and in inodes of the whole volume, and of each account that has a quota on the replica.
struct Growth(BTreeMap<(AccountKind, u64, Bytes), [i128; 2]>);

impl Growth {
    fn new(quotas: &[PathQuota]) -> Self {
        let accounts = quotas.iter().filter_map(|it| it.quota?.account.map(|of| (of.kind(), of.id, it.path.clone())));
        Self(accounts.chain([(AccountKind::Directory, 0, Bytes::new())]).map(|key| (key, [0; 2])).collect())
    }

    fn count(&mut self, path: &Bytes, attr: &Attr, sign: i128) {
        let share = sign * PARTS / i128::from(if attr.kind() == Kind::Directory { 1 } else { attr.nlink.max(1) });
        let above = (0..path.len()).filter(|at| *at == 0 || path[*at] == b'/');
        let owners = owners_of(attr).map(|(kind, id)| (kind, id, Bytes::new()));
        for key in above.map(|end| (AccountKind::Directory, 0, path.slice(..end))).chain(owners) {
            if let Some([bytes, inodes]) = self.0.get_mut(&key) {
                *bytes += share * i128::from(attr.mapped_bytes);
                *inodes += share;
            }
        }
    }

    fn has_shrunk(&self) -> bool {
        self.0.values().flatten().any(|it| *it < 0)
    }
}

async fn count(diff: Diff<'_>, change: Change, growth: &Mutex<Growth>) -> Result<()> {
    for (id, node, sign) in [(diff.base.id, change.old, -1), (diff.target.id, change.new, 1)] {
        if let Some(node) = node {
            let attr = stat(diff.fs, tagged(id, node.inode)).await?.attr;
            growth.lock().count(&change.path, &attr, sign);
        }
    }
    Ok(())
}

async fn has_shrunk(diff: Diff<'_>, quotas: &[PathQuota]) -> Result<bool> {
    let growth = Mutex::new(Growth::new(quotas));
    let mut changes = diff.all_changes(b"", b"").await?;
    while let Some(page) = changes.next_page()? {
        each(page, |change| count(diff, change, &growth).boxed()).await?;
    }
    Ok(growth.into_inner().has_shrunk())
}

/// Whether the file was removed, replaced or truncated.
async fn is_gone(source: &FileSystem, target: &Snapshot, path: &[u8]) -> Result<bool> {
    let essence = |attr: Attr| (live(InodeId(attr.inode)), attr.truncate_generation);
    let then = find(source, target.root(), path).await?.map(|it| essence(it.attr));
    Ok(then != find(source, InodeId::ROOT, path).await?.map(|it| essence(it.attr)))
}

/// `target` is the failed round's snapshot of the source, and `quotas` are the replica's.
pub(super) async fn is_superseded(
    source: &FileSystem,
    target: &Snapshot,
    quotas: &[PathQuota],
    error: &Error,
) -> Result<bool> {
    match obstacle(error, None) {
        None => Ok(false),
        Some(Obstacle::Interference) => Ok(true),
        Some(Obstacle::Path(path)) => is_gone(source, target, path.as_bytes()).await,
        Some(Obstacle::Space) => {
            let present = take_temporary_snapshot(source, InodeId::ROOT).await?;
            let outcome = has_shrunk(Diff { fs: source, base: target, target: &present }, quotas).boxed().await;
            clean_up(source).await.and(outcome)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_proto::volume::{Account, Quota};

    #[test]
    fn an_outage_discards_nothing() {
        let at = |error| Error::Volume(error).at(b"file");
        assert_eq!(obstacle(&at(ClientError::SessionLost), None), None);
        assert_eq!(obstacle(&at(ClientError::Quota), None), Some(Obstacle::Space));
        assert_eq!(obstacle(&at(ClientError::Unreadable(String::new())), None), Some(Obstacle::Path("file")));
    }

    #[test]
    fn a_deletion_helps_unless_its_account_has_grown_by_as_much() {
        let quota = Some(Quota { account: Some(Account::default()), ..Quota::default() });
        for (path, mapped_bytes, has_shrunk) in [("a/new", 1, true), ("a/b/new", 5, false), ("ab/new", 9, true)] {
            let mut growth = Growth::new(&[PathQuota { path: "a".into(), quota }]);
            growth.count(&"a/old".into(), &Attr { mapped_bytes: 5, ..Attr::default() }, -1);
            growth.count(&path.into(), &Attr { mapped_bytes, ..Attr::default() }, 1);
            assert_eq!(growth.has_shrunk(), has_shrunk, "{path}");
        }
    }
}
