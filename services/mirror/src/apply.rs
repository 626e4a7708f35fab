//! Makes a directory that equals one snapshot equal to another.
//!
//! The passes: lift chattr(1) flags; remove, which frees quota; update, create and move; set the attributes of directories; set the flags.

mod attributes;
mod batches;
mod content;
mod create;
mod frontier;
mod journal;
mod moves;
mod sent;
mod transfer;

use self::create::Creation;
pub use self::frontier::resumed_cookie;
use self::frontier::{Frontier, Position};
pub(crate) use self::journal::{BOOKMARK_XATTR, Journal};
use crate::attributes::{protect, set_size};
use crate::diff::Diff;
use crate::error::{Error, Result};
use crate::job::Job;
use crate::names::{rename_protected, stat, trail, unprotect};
use crate::plan::{Link, Pair, Plan};
use crate::records::each_record;
use bytes::Bytes;
use futures::FutureExt as _;
use holdfast_client::FileSystem;
use holdfast_common::InodeId;
use holdfast_proto::meta::{Code, Kind};
use holdfast_proto::snapshots::{live, tagged};
use holdfast_proto::volume::{Bookmark, Snapshot};
use holdfast_spill::{Map, PAGE_RECORDS, Store};
use holdfast_volume::{each, unless};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

/// The first number of a position in a plan.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    EarlyUpdates = 1,
    Additions = 2,
    LateUpdates = 3,
}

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
    places: Map<InodeId, InodeId>,
    remote: Option<Remote<'a>>,
    /// The copies of inodes with several names.
    copies: Map<InodeId, InodeId>,
    /// Locked while such a copy is made, by the lowest byte of the source's number.
    turns: Vec<futures::lock::Mutex<()>>,
    /// The updated inodes that get chattr(1) flags at the end, with their sources.
    protections: Map<InodeId, InodeId>,
    /// The copies whose records have an Object Lock that is not in force yet.
    locked: Map<u64>,
    scratch: Store,
    frontier: Mutex<Frontier>,
    journal: Option<Journal>,
    /// Locked while it is stored. `None` once the journal is closed.
    bookmark: futures::lock::Mutex<Option<Bookmark>>,
    sent: Mutex<sent::Sent>,
    batched_names: Semaphore,
    /// The objects that it creates get version IDs of their own, because the originals may be older versions of the same keys.
    makes_versions: bool,
}

impl<'a> Applier<'a> {
    pub(crate) fn new(job: &'a Job, from: &'a FileSystem, top: InodeId, remote: Option<Remote<'a>>) -> Self {
        let (to, scratch) = (remote.map_or(from, |remote| remote.fs), Store::default());
        Self {
            job,
            from,
            to,
            top,
            diff: None,
            plan: None,
            places: scratch.map(),
            remote,
            copies: scratch.map(),
            turns: (0..=u8::MAX).map(|_| futures::lock::Mutex::new(())).collect(),
            protections: scratch.map(),
            locked: scratch.map(),
            scratch,
            frontier: Mutex::default(),
            journal: None,
            bookmark: futures::lock::Mutex::new(None),
            sent: Mutex::default(),
            batched_names: Semaphore::new(batches::NAMES_IN_FLIGHT_MAX),
            makes_versions: false,
        }
    }

    /// For copies that are current versions in the live bucket.
    pub(crate) async fn in_bucket(self) -> Result<Self> {
        Ok(Self { makes_versions: crate::bucket::is_versioned(self.to, InodeId::ROOT).await?, ..self })
    }

    pub(crate) async fn apply(mut self, plan: &'a Plan<'a>) -> Result<()> {
        (self.diff, self.plan, self.makes_versions) = (Some(plan.diff), Some(plan), plan.kept.has_versions);
        self.with_journal(self.run_passes(plan).boxed()).await?;
        self.finish().await
    }

    async fn run_passes(&self, plan: &Plan<'_>) -> Result<()> {
        each_record(&plan.updates, |_, pair| self.prepare(plan, pair).boxed()).await?;
        self.note_lenders(plan.diff).boxed().await?;
        let left = self.clear_names(plan).boxed().await?;
        self.update_all(plan, Pass::EarlyUpdates).await?;
        self.add_all(plan).await?;
        self.remove_left(&left).boxed().await?;
        self.update_all(plan, Pass::LateUpdates).await
    }

    /// By depth. A directory moves only when all above its new name are in place, and so never into itself.
    async fn add_all(&self, plan: &Plan<'_>) -> Result<()> {
        let (mut additions, has_moves) = (plan.additions.reader(), !plan.moves.is_empty()?);
        while let Some(page) = additions.next().await? {
            let (mut batch, mut depth) = (Vec::new(), 0);
            for ((mut position, _), Link { parent, path, node }) in page {
                if std::mem::replace(&mut depth, position[0]) != position[0] && has_moves {
                    self.create_all(std::mem::take(&mut batch)).await?;
                }
                position.insert(0, Pass::Additions as u64);
                let task = Creation::name(plan.target.id(node.inode), self.place_of(parent)?, path, position);
                batch.push(task.listed_in((!node.is_directory).then(|| plan.target.id(parent))));
            }
            self.create_all(batch).await?;
        }
        Ok(())
    }

    fn place_of(&self, inode: InodeId) -> Result<InodeId> {
        Ok(self.places.get(&inode)?.expect("all updates are prepared"))
    }

    /// Opens a task, unless an earlier attempt has finished it.
    fn admit(&self, position: Position) -> bool {
        let mut frontier = self.frontier.lock();
        let is_needed = !frontier.is_done(&position);
        if is_needed {
            frontier.open(position);
        }
        is_needed
    }

    /// Copies a directory of a snapshot into the top, which is empty except for earlier attempts.
    pub(crate) async fn fill(self, directory: InodeId) -> Result<()> {
        unprotect(self.to, &stat(self.to, self.top).await?).await?;
        self.continue_copy(directory, self.top, Bytes::new()).await?;
        self.finish().await
    }

    /// Copies an inode of a snapshot, with all below it, to a new name in the top. [`Self::publish`] must follow.
    pub(crate) async fn copy(&self, inode: InodeId, name: Bytes) -> Result<()> {
        self.create_all(vec![Creation::name(inode, self.top, name, Position::new())]).await
    }

    /// Copies inodes into the given directories, under the last names of the given paths.
    pub(crate) async fn copy_all(&self, copies: Vec<(InodeId, InodeId, Bytes)>) -> Result<()> {
        let task =
            |(inode, parent, path): (InodeId, InodeId, Bytes)| Creation::name(inode, parent, path, vec![inode.0]);
        self.create_all(copies.into_iter().map(task).collect()).await
    }

    /// As [`Self::copy`], for a directory whose copy exists.
    pub(crate) async fn continue_copy(&self, source: InodeId, copy: InodeId, name: Bytes) -> Result<()> {
        self.with_journal(self.create_all(vec![self.contents(source, copy, name, Position::new())]).boxed()).await
    }

    /// Completes a copy, and then gives it its name: a repeated command takes that name as proof that all is done.
    pub(crate) async fn publish(self, hidden: Bytes, name: Bytes) -> Result<()> {
        let (to, top) = (self.to, self.top);
        self.finish().await?;
        rename_protected(to, top, hidden, name).await
    }

    pub(crate) async fn finish(&self) -> Result<()> {
        let set_flags = |copy, source| {
            async move { protect(self.to, copy, stat(self.from, source).await?.protection()).await }.boxed()
        };
        each_record(&self.protections, set_flags).await?;
        self.make_durable().await
    }

    /// Completes the tasks that have ended.
    async fn make_durable(&self) -> Result<()> {
        let mut locked = self.locked.reader();
        while let Some(page) = locked.next().await? {
            let inodes = Vec::from_iter(page.into_iter().map(|(inode, ())| inode));
            inodes.iter().try_for_each(|inode| self.locked.remove(inode))?;
            let is_last = inodes.len() < PAGE_RECORDS;
            crate::locks::enforce_copies(self.from, self.to, inodes).boxed().await?;
            // Running tasks keep adding more.
            if is_last {
                break;
            }
        }
        Ok(self.to.sync_all().await?)
    }

    fn may_be_resumed(&self) -> bool {
        matches!(self.journal, Some(Journal::Clone { .. })) || self.remote.is_some_and(|it| it.progress.is_some())
    }

    /// Whether an earlier attempt has created this inode of the destination. Nobody else can enter a clone's directory.
    async fn is_resumed(&self, inode: InodeId) -> Result<bool> {
        match self.remote.filter(|it| it.progress.is_some() && inode.0 < it.base.next_inode) {
            // Its number may have been reserved before the base was taken.
            Some(it) => Ok(unless(Code::Stale, self.to.raw_attributes(tagged(it.base.id, inode)).await)?.is_none()),
            None => Ok(self.may_be_resumed()),
        }
    }

    /// The destination's inodes for the parent and the inode of an entry of the base, wherever they are now.
    async fn counterparts(&self, link: &Link) -> Result<(InodeId, InodeId)> {
        let Some(remote) = self.remote else { return Ok((link.parent, link.node.inode)) };
        let found = trail(self.to, remote.base.root(), &link.path).await?;
        let both = found.and_then(|it| Some((it.above.last().copied().map_or(InodeId(0), live), live(it.last?.id))));
        both.ok_or_else(|| Error::Interfered.at(&link.path))
    }

    /// Makes an inode ready for its changes. Every attempt does this for all updates.
    async fn prepare(&self, plan: &Plan<'_>, Pair { old, new }: Pair) -> Result<()> {
        let (inode, (_, copy)) = (new.node.inode, self.counterparts(&old).await?);
        let present = stat(self.to, copy).await.map_err(|error| error.at(&old.path))?;
        let wanted = plan.target.stat(inode).await?;
        unprotect(self.to, &present).await?;
        if !wanted.protection().is_empty() {
            self.protections.insert(&copy, &wanted.id)?;
        }
        if self.remote.is_none() {
            let leaves_directory = plan.moves.get(&inode)?.is_some_and(|it| it.old.parent != it.new.parent);
            self.restrict(&present, &wanted, leaves_directory).await?;
        } else if present.attr.kind() == Kind::File && wanted.attr.size_bytes < present.attr.size_bytes {
            // Files that grow may need this space.
            set_size(self.to, copy, wanted.attr.size_bytes).await?;
        }
        Ok(self.places.insert(&inode, &copy)?)
    }

    async fn update_all(&self, plan: &Plan<'_>, pass: Pass) -> Result<()> {
        let update = |link: Link| {
            async move {
                self.update(plan, &link).await.map_err(|error| error.at(&link.path))?;
                self.frontier.lock().close(vec![pass as u64, link.node.inode.0]);
                Result::<()>::Ok(())
            }
            .boxed()
        };
        let mut updates = plan.updates.reader();
        while let Some(page) = updates.next().await? {
            let mut links = Vec::new();
            // The last item starts first.
            for (inode, Pair { new, .. }) in page.into_iter().rev() {
                // An update ends a restriction, so where users can see it, it must follow the move.
                let is_late = new.node.is_directory || (self.remote.is_none() && plan.moves.contains(&inode)?);
                if is_late == (pass == Pass::LateUpdates) && self.admit(vec![pass as u64, inode.0]) {
                    links.push(new);
                }
            }
            each(links, update).await?;
        }
        Ok(())
    }

    async fn update(&self, plan: &Plan<'_>, Link { path, node, .. }: &Link) -> Result<()> {
        let wanted = plan.target.stat(node.inode).await?;
        let present = stat(self.to, self.place_of(node.inode)?).await?;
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
