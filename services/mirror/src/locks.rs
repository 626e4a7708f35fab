//! Object Lock in copied trees. A record only describes a lock; the table enforces it on request, once the file is complete.

use crate::bucket::{Stored, list, outliers, settings_of};
use crate::error::{Error, Result};
use crate::names::{Inode, paths_of};
use crate::plan::{Link, Plan};
use crate::records::each_record;
use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use holdfast_client::FileSystem;
use holdfast_common::InodeId;
use holdfast_proto::meta::{Code, Locking, Resolve, Transact};
use holdfast_proto::object::Record;
use holdfast_volume::unless;

/// Files of one transaction, and of one page of a listing.
const BATCH_MAX: u32 = 1000;

impl Inode {
    pub(crate) fn has_lock(&self) -> bool {
        self.object().lock.is_some()
    }

    pub(crate) fn without_lock(&self) -> Self {
        let stripped = Record { lock: None, ..self.object() }.to_bytes();
        Self { record: self.record.as_ref().map(|(_, is_modified)| (stripped, *is_modified)), ..self.clone() }
    }
}

/// Whether a live inode is a retained file, or a directory above one.
pub async fn is_retained(fs: &FileSystem, inode: InodeId) -> Result<bool> {
    let page = unless(Code::Stale, fs.resolve(Resolve { inode: inode.0, ..Resolve::default() }).await)?;
    Ok(page.is_some_and(|page| page.entries.iter().any(|it| it.is_retained)))
}

async fn enforce(fs: &FileSystem, inodes: &[u64], time_ms: Option<i64>) -> Result<()> {
    for batch in inodes.chunks(BATCH_MAX as usize) {
        // A table below the feature level of Object Lock has no count.
        fs.summary().await?.locked_count.ok_or(Error::CannotLock)?;
        let locking = Some(Box::new(Locking { inodes: batch.to_vec(), time_ms, bypasses_governance: false }));
        fs.transact(Transact { locking, ..Transact::default() }).await?;
    }
    Ok(())
}

/// Counts the remaining retention from the source's time, in case the destination's clock is ahead.
pub(crate) async fn enforce_copies(from: &FileSystem, to: &FileSystem, inodes: Vec<u64>) -> Result<()> {
    if inodes.is_empty() {
        return Ok(());
    }
    let period = from.summary().await?.timeline.and_then(|it| it.current);
    enforce(to, &inodes, period.map(|it| it.last_ns / 1_000_000)).await
}

/// Whether a directory has the settings of a bucket with Object Lock.
pub async fn is_locking_bucket(fs: &FileSystem, top: InodeId) -> Result<bool> {
    Ok(settings_of(fs, top).await?.is_some_and(|it| it.object_lock.is_some()))
}

/// Versions whose locks the table did not enforce.
#[derive(Clone, Copy, Debug, Default)]
pub struct Pending {
    /// Their number.
    pub count: u64,
    /// The end of the longest retention; 0 if they have only legal holds.
    pub until_ms: i64,
}

/// Finds them in a restored directory and its older versions. With `enforces`, it puts them in force.
pub async fn pending_below(fs: &FileSystem, top: InodeId, now_ms: i64, enforces: bool) -> Result<Pending> {
    let (mut pending, name) = (Pending::default(), paths_of(fs, top).await?.pop());
    let Some(name) = name else { return Ok(pending) };
    let due = |it: &Stored| {
        let lock = it.inode.object().lock.filter(|it| it.is_in_force(now_ms))?;
        (!it.is_retained && matches!(it.inode.record, Some((_, false)))).then_some((it.inode.id.0, lock.until_ms))
    };
    let all = list(fs, top, Bytes::new(), String::new()).chain(outliers(fs, InodeId::ROOT, &name));
    let mut pages = all.try_chunks(BATCH_MAX as usize);
    while let Some(page) = pages.try_next().await.map_err(|it| it.1)? {
        let (inodes, ends): (Vec<_>, Vec<_>) = page.iter().filter_map(due).unzip();
        pending.count += inodes.len() as u64;
        pending.until_ms = ends.into_iter().fold(pending.until_ms, i64::max);
        if enforces {
            enforce(fs, &inodes, Some(now_ms)).await?;
        }
    }
    Ok(pending)
}

/// Refuses a rollback before its first change. The table would stop it only halfway.
pub(crate) async fn check_rollback(plan: &Plan<'_>) -> Result<()> {
    let (fs, summary) = (plan.diff.fs, plan.diff.fs.summary().await?);
    if summary.locked_count() == 0 || summary.policy.is_some_and(|it| it.incoming().is_some()) {
        return Ok(());
    }
    // Otherwise removed objects become older versions, which keep their locks.
    if !plan.kept.has_versions {
        each_record(&plan.removals, |_, link| require_unretained(fs, link).boxed()).await?;
    }
    each_record(&plan.updates, |inode, pair| check_update(plan, inode, pair.old).boxed()).await
}

async fn check_update(plan: &Plan<'_>, inode: InodeId, old: Link) -> Result<()> {
    if old.node.is_directory && !plan.moves.contains(&inode)? {
        return Ok(());
    }
    require_unretained(plan.diff.fs, old).await
}

async fn require_unretained(fs: &FileSystem, link: Link) -> Result<()> {
    if is_retained(fs, link.node.inode).await? { Err(Error::Retained.at(&link.path)) } else { Ok(()) }
}
