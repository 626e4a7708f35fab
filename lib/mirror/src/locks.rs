//! Object Lock in copied trees. A record only describes a lock; the table enforces it on request, once the file is complete.

use crate::error::{Error, Result};
use crate::gateways::STORE;
use crate::names::{Inode, find};
use crate::plan::{Link, Plan};
use futures::FutureExt as _;
use holdfast_client::FileSystem;
use holdfast_common::InodeId;
use holdfast_proto::meta::{Code, KeyEntry, ListKeys, Locking, Resolve, Transact};
use holdfast_proto::object::Record;
use holdfast_volume::unless;

/// Files of one transaction, and of one page of a listing.
const BATCH_MAX: u32 = 1000;

impl Inode {
    fn object(&self) -> Record {
        Record::read(self.record.clone().unwrap_or_default().0)
    }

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
        // An earlier metanode would ignore the request.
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
    Ok(find(fs, top, STORE).await?.and_then(|it| it.object().settings?.object_lock).is_some())
}

/// Versions whose locks the table did not enforce.
#[derive(Clone, Copy, Debug, Default)]
pub struct Pending {
    /// Their number.
    pub count: u64,
    /// The end of the longest retention; 0 if they have only legal holds.
    pub until_ms: i64,
}

/// Finds them in a restored directory, if it or its volume is a bucket with Object Lock. With `enforces`, it puts them in force.
pub async fn pending_below(fs: &FileSystem, top: InodeId, now_ms: i64, enforces: bool) -> Result<Pending> {
    let has_locks = is_locking_bucket(fs, top).await? || is_locking_bucket(fs, InodeId::ROOT).await?;
    let due = |it: &KeyEntry| {
        let lock = Record::read(it.record.clone()).lock.filter(|it| it.is_in_force(now_ms))?;
        (!it.is_retained && !it.is_modified).then_some((it.attr?.inode, lock.until_ms))
    };
    let (mut next, mut pending) = (has_locks.then(bytes::Bytes::new), Pending::default());
    while let Some(from) = next {
        let page = fs.list_keys(ListKeys { inode: top.0, from, max_entries: BATCH_MAX, ..ListKeys::default() }).await?;
        let (inodes, ends): (Vec<_>, Vec<_>) = page.entries.iter().filter_map(due).unzip();
        pending.count += inodes.len() as u64;
        pending.until_ms = ends.into_iter().fold(pending.until_ms, i64::max);
        if enforces {
            enforce(fs, &inodes, Some(now_ms)).await?;
        }
        next = page.next;
    }
    Ok(pending)
}

/// Refuses a rollback before its first change. The table would stop it only halfway.
pub(crate) async fn check_rollback(plan: &Plan<'_>) -> Result<()> {
    let (fs, summary) = (plan.diff.fs, plan.diff.fs.summary().await?);
    if summary.locked_count() == 0 || summary.policy.is_some_and(|it| it.incoming().is_some()) {
        return Ok(());
    }
    plan.removals.each(|_, link| require_unretained(fs, link).boxed()).await?;
    plan.updates.each(|inode, pair| check_update(plan, inode, pair.old).boxed()).await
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
