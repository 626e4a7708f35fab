//! Makes a directory that equals one snapshot equal to another.
//!
//! The passes: lift chattr(1) flags; remove, which frees quota; update, create and move; set the attributes of directories; set the flags.

mod attributes;
mod content;
mod create;
mod moves;
mod sent;
mod transfer;

use self::create::Creation;
use crate::diff::Diff;
use crate::error::{Error, Result};
use crate::job::Job;
use crate::names::{rename_protected, stat, trail, unprotect};
use crate::plan::{Link, Pair, Plan};
use bytes::Bytes;
use futures::FutureExt as _;
use holdfast_client::FileSystem;
use holdfast_common::{InodeFlags, InodeId};
use holdfast_proto::meta::Kind;
use holdfast_proto::snapshots::live;
use holdfast_proto::volume::Snapshot;
use holdfast_volume::each;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Only its owner can open an inode until it is complete.
const UNFINISHED_MODE: u32 = 0o700;

/// A destination in another volume.
#[derive(Clone, Copy)]
pub(crate) struct Remote<'a> {
    pub(crate) fs: &'a FileSystem,
    /// Its own copy of the base. Since then, only attempts to apply the same target have changed it.
    pub(crate) base: &'a Snapshot,
    /// Its state after those attempts, if there were any.
    pub(crate) progress: Option<&'a Snapshot>,
}

pub(crate) struct Applier<'a> {
    job: &'a Job,
    from: &'a FileSystem,
    to: &'a FileSystem,
    /// The directory of the destination that paths start from.
    top: InodeId,
    diff: Option<Diff<'a>>,
    plan: Option<&'a Plan<'a>>,
    /// The destination's inodes for the plan's updates.
    places: BTreeMap<InodeId, InodeId>,
    remote: Option<Remote<'a>>,
    /// The copies of inodes with several names. Each is locked while it is made.
    copies: Mutex<BTreeMap<InodeId, Arc<futures::lock::Mutex<Option<InodeId>>>>>,
    protections: Mutex<Vec<(InodeId, InodeFlags)>>,
    /// The copies whose records have an Object Lock.
    locked: Mutex<Vec<u64>>,
    sent: Mutex<sent::Sent>,
}

impl<'a> Applier<'a> {
    pub(crate) fn new(job: &'a Job, from: &'a FileSystem, top: InodeId, remote: Option<Remote<'a>>) -> Self {
        let to = remote.map_or(from, |remote| remote.fs);
        Self {
            job,
            from,
            to,
            top,
            diff: None,
            plan: None,
            places: BTreeMap::new(),
            remote,
            copies: Mutex::default(),
            protections: Mutex::default(),
            locked: Mutex::default(),
            sent: Mutex::default(),
        }
    }

    pub(crate) async fn apply(mut self, plan: &'a Plan<'a>) -> Result<()> {
        (self.diff, self.plan) = (Some(plan.diff), Some(plan));
        let places = each(Vec::from_iter(plan.updates.values()), |pair| self.prepare(plan, pair).boxed()).await?;
        self.places.extend(places);
        self.note_lenders(plan.diff).boxed().await?;
        let left = self.clear_names(plan).boxed().await?;
        // An update ends a restriction, so where users can see it, it must follow the move.
        let (late, early): (Vec<_>, Vec<_>) = plan.updates.values().partition(|it| {
            it.new.node.is_directory || (self.remote.is_none() && plan.moves.contains_key(&it.new.node.inode))
        });
        self.update_all(plan, early).await?;
        for creations in self.creations(plan).into_values() {
            self.create_all(creations).await?;
        }
        self.remove_present(left, &BTreeSet::new()).boxed().await?;
        self.update_all(plan, late).await?;
        self.finish().await
    }

    /// By depth. A directory moves only when all above its new name are in place, and so never into itself.
    fn creations(&self, plan: &Plan<'_>) -> BTreeMap<usize, Vec<Creation>> {
        let mut all = BTreeMap::<_, Vec<_>>::new();
        for Link { parent, path, node } in &plan.additions {
            let depth = if plan.moves.is_empty() { 0 } else { path.split(|byte| *byte == b'/').count() };
            all.entry(depth).or_default().push(Creation::name(
                plan.target.id(node.inode),
                self.places[parent],
                path.clone(),
            ));
        }
        all
    }

    /// Copies a directory of a snapshot into the top, which is empty except for earlier attempts.
    pub(crate) async fn fill(self, directory: InodeId) -> Result<()> {
        unprotect(self.to, &stat(self.to, self.top).await?).await?;
        self.create_all(vec![Creation::contents(directory, self.top, Bytes::new())]).await?;
        self.finish().await
    }

    /// Copies an inode of a snapshot, with all below it, to a new name in the top. [`Self::publish`] must follow.
    pub(crate) async fn copy(&self, inode: InodeId, name: Bytes) -> Result<()> {
        self.create_all(vec![Creation::name(inode, self.top, name)]).await
    }

    /// Completes a copy, and then gives it its name: a repeated command takes that name as proof that all is done.
    pub(crate) async fn publish(self, hidden: Bytes, name: Bytes) -> Result<()> {
        let (to, top) = (self.to, self.top);
        self.finish().await?;
        rename_protected(to, top, hidden, name).await
    }

    async fn finish(self) -> Result<()> {
        let to = self.to;
        each(self.protections.into_inner(), |(inode, flags)| {
            async move { Result::<_>::Ok(to.protect(inode, flags).await?) }.boxed()
        })
        .await?;
        let locked = std::mem::take(&mut *self.locked.lock());
        crate::locks::enforce_copies(self.from, to, locked).boxed().await?;
        Ok(to.sync_all().await?)
    }

    /// Whether an earlier attempt has created this inode of the destination.
    fn is_resumed(&self, inode: InodeId) -> bool {
        self.remote.is_some_and(|remote| remote.progress.is_some() && inode.0 >= remote.base.next_inode)
    }

    /// The destination's inodes for the parent and the inode of an entry of the base, wherever they are now.
    async fn counterparts(&self, link: &Link) -> Result<(InodeId, InodeId)> {
        let Some(remote) = self.remote else { return Ok((link.parent, link.node.inode)) };
        let found = trail(self.to, remote.base.root(), &link.path).await?;
        let both = found.and_then(|it| Some((it.above.last().copied().map_or(InodeId(0), live), live(it.last?.id))));
        both.ok_or_else(|| Error::Interfered.at(&link.path))
    }

    /// Makes an inode ready for its changes, and returns its numbers in the target and in the destination.
    async fn prepare(&self, plan: &Plan<'_>, Pair { old, new }: &Pair) -> Result<(InodeId, InodeId)> {
        let (inode, (_, copy)) = (new.node.inode, self.counterparts(old).await?);
        let present = stat(self.to, copy).await.map_err(|error| error.at(&old.path))?;
        unprotect(self.to, &present).await?;
        if self.remote.is_none() {
            let leaves_directory = plan.moves.get(&inode).is_some_and(|it| it.old.parent != it.new.parent);
            self.restrict(&present, plan.target.id(inode), leaves_directory).await?;
        } else if present.attr.kind() == Kind::File {
            // Files that grow may need this space.
            let wanted = plan.target.stat(inode).await?;
            if wanted.attr.size_bytes < present.attr.size_bytes {
                self.set_size(&wanted, copy).await?;
            }
        }
        Ok((inode, copy))
    }

    async fn update_all(&self, plan: &Plan<'_>, pairs: Vec<&Pair>) -> Result<()> {
        let links = Vec::from_iter(pairs.into_iter().map(|it| it.new.clone()));
        let update =
            |link: Link| async move { self.update(plan, &link).await.map_err(|error| error.at(&link.path)) }.boxed();
        each(links, update).await.map(drop)
    }

    async fn update(&self, plan: &Plan<'_>, Link { path, node, .. }: &Link) -> Result<()> {
        let wanted = plan.target.stat(node.inode).await?;
        let present = stat(self.to, self.places[&node.inode]).await?;
        // Users can write during a rollback.
        if present.attr.kind != wanted.attr.kind || present.attr.nlink == 0 {
            return Err(Error::Interfered);
        }
        if wanted.attr.kind() == Kind::File {
            self.update_content(plan.diff, &wanted, &present).await?;
        }
        self.update_attributes(&wanted, present.id, path).await
    }
}
