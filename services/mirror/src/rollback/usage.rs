//! Checks the result of a plan against the quotas, the disks and the memory limit. It visits only what the plan changes, or moves between quotas.

use super::Shortage;
use super::ledger::{Excess, Ledger, Tree};
use super::room::Demand;
use crate::error::{Error, Result};
use crate::holds;
use crate::names::{join, paths_of, split, trail};
use crate::plan::{Link, Pair, Plan};
use crate::records::each_record;
use crate::side::Side;
use bytes::Bytes;
use futures::FutureExt as _;
use holdfast_client::FileSystem;
use holdfast_common::{Backoff, InodeId};
use holdfast_proto::snapshots::live;
use holdfast_proto::volume::query::Subject;
use holdfast_proto::volume::{AccountKind, Quota};
use holdfast_spill::{Map, Packed};
use holdfast_volume::{Pages, Rest, each, walk};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Files that were just deleted count until the leader has freed them. So an excess is final only if it has not fallen for this long.
const STEADY_TIME: Duration = Duration::from_secs(3);

/// `ledger` has the changes outside the plan.
pub(super) async fn shortage(plan: &Plan<'_>, ledger: Ledger) -> Result<Option<Shortage>> {
    let fs = plan.diff.fs;
    let (all, volume, usage) = (quotas(fs).await?, fs.summary().await?, fs.volume_usage().await?);
    // If the quota is what limits the available space, the disks have more, and the ledger decides.
    let quota_room_bytes = usage.quota_bytes.saturating_sub(usage.used_bytes);
    let is_unknown = usage.quota_bytes > 0 && usage.available_bytes >= quota_room_bytes;
    let free_bytes = if is_unknown { u64::MAX } else { usage.available_bytes };
    let is_tight = Demand::at_most(&volume).shortage(&volume, free_bytes).is_some();
    if all.is_empty() && !is_tight {
        return Ok(None);
    }
    let (ledger, demand) = Survey::new(plan, &all, ledger).await?.run().await?;
    match demand.shortage(&volume, free_bytes) {
        None => Ok(excess(plan, &ledger).await?.map(Shortage::Quota)),
        found => Ok(found),
    }
}

async fn excess(plan: &Plan<'_>, ledger: &Ledger) -> Result<Option<Excess>> {
    let (mut least, mut steady_time, mut pauses) = ((u64::MAX, u64::MAX), Duration::ZERO, Backoff::PROMPT);
    loop {
        let Some(excess) = quotas(plan.diff.fs).await?.iter().find_map(|it| ledger.excess(it)) else { return Ok(None) };
        if (excess.bytes, excess.inodes) < least {
            (least, steady_time) = ((excess.bytes, excess.inodes), Duration::ZERO);
        } else if steady_time >= STEADY_TIME {
            return Ok(Some(excess));
        }
        let pause = pauses.next_pause();
        steady_time += pause;
        tokio::time::sleep(pause).await;
    }
}

/// The volume's quota has no account. The trash does not count in it, because it gives way.
async fn quotas(fs: &FileSystem) -> Result<Vec<Quota>> {
    let (mut all, volume) = (fs.query_all(Subject::Quotas(true), |page| page.quotas).await?, fs.volume_usage().await?);
    if volume.quota_bytes > 0 {
        let used_bytes = volume.used_bytes.saturating_sub(fs.summary().await?.trash_bytes);
        all.push(Quota { limit_bytes: volume.quota_bytes, used_bytes, ..Quota::default() });
    }
    Ok(all)
}

#[derive(Clone)]
struct Visit {
    tree: Tree,
    inode: InodeId,
    path: Bytes,
    /// It is below a moved directory, so both trees have it.
    stays: bool,
    /// The rest of a directory that is counted already.
    pages: Option<Pages>,
}

impl Visit {
    fn of(tree: Tree, link: Link, stays: bool) -> Self {
        Self { tree, inode: link.node.inode, path: link.path, stays, pages: None }
    }
}

struct Survey<'a> {
    plan: &'a Plan<'a>,
    /// The top and the directories above it.
    around: Vec<InodeId>,
    /// The live directories with quotas, by their paths.
    limited: BTreeMap<(Tree, Bytes), InodeId>,
    /// Paths that a walk must not enter from above, because the plan names them. True in the target.
    named: Map<(bool, Bytes)>,
    ledger: Mutex<Ledger>,
    demand: Mutex<Demand>,
}

impl<'a> Survey<'a> {
    async fn new(plan: &'a Plan<'a>, quotas: &[Quota], ledger: Ledger) -> Result<Self> {
        let path = paths_of(plan.diff.fs, plan.base.top).await?.pop().ok_or(Error::Interfered)?;
        let mut around = trail(plan.diff.fs, InodeId::ROOT, &path).await?.ok_or(Error::Interfered)?.above;
        around.push(plan.base.top);
        let accounts: Vec<_> =
            quotas.iter().filter_map(|it| it.account).filter(|it| it.kind() == AccountKind::Directory).collect();
        let found = each(accounts, |account| paths_in_both(plan, InodeId(account.id)).boxed()).await?;
        let (limited, named) = (found.into_iter().flatten().collect(), plan.scratch.map::<(bool, Bytes), ()>());
        plan.removals.visit(|_, it| named.insert(&(false, it.path), &())).await?;
        plan.additions.visit(|_, it| named.insert(&(true, it.path), &())).await?;
        plan.moves
            .visit(|_, it| named.insert(&(false, it.old.path), &()).and(named.insert(&(true, it.new.path), &())))
            .await?;
        Ok(Self { plan, around, limited, named, ledger: ledger.into(), demand: Mutex::default() })
    }

    async fn run(self) -> Result<(Ledger, Demand)> {
        self.count_moves().await?;
        each_record(&self.plan.updates, |_, pair| self.count_update(pair).boxed()).await?;
        self.count_trees(Tree::Base, &self.plan.removals).await?;
        self.count_trees(Tree::Target, &self.plan.additions).await?;
        let mut ledger = self.ledger.into_inner();
        ledger.close();
        Ok((ledger, self.demand.into_inner()))
    }

    async fn count_moves(&self) -> Result<()> {
        let mut moves = self.plan.moves.reader();
        while let Some(mut page) = moves.next().await? {
            page.retain(|(_, pair)| self.crosses(pair));
            if let Some((_, pair)) = page.first()
                && holds::query(self.plan.diff.fs).await?.is_none()
            {
                return Err(Error::CrossesQuotas(String::from_utf8_lossy(&pair.old.path).into()));
            }
            let mut visits = Vec::new();
            for (_, Pair { old, new }) in page {
                visits.extend([Visit::of(Tree::Base, old, true), Visit::of(Tree::Target, new, true)]);
            }
            walk(visits, |visit| self.visit(visit).boxed()).await?;
        }
        Ok(())
    }

    async fn count_trees<K: Packed>(&self, tree: Tree, links: &Map<K, Link>) -> Result<()> {
        let mut links = links.reader();
        while let Some(page) = links.next().await? {
            let mut visits = Vec::new();
            for (_, link) in page {
                if !self.is_updated(link.node.inode)? {
                    visits.push(Visit::of(tree, link, false));
                }
            }
            walk(visits, |visit| self.visit(visit).boxed()).await?;
        }
        Ok(())
    }

    fn side(&self, tree: Tree) -> Side<'a> {
        if tree == Tree::Base { self.plan.base } else { self.plan.target }
    }

    /// Whether both trees have the inode, and it is counted as an update.
    fn is_updated(&self, inode: InodeId) -> Result<bool> {
        Ok(self.plan.updates.get(&inode)?.is_some_and(|it| it.old.node == it.new.node))
    }

    fn crosses(&self, Pair { old, new }: &Pair) -> bool {
        old.node.is_directory && self.above(Tree::Base, &old.path) != self.above(Tree::Target, &new.path)
    }

    /// The directories whose quotas a path may count in.
    fn above(&self, tree: Tree, path: &Bytes) -> BTreeSet<InodeId> {
        let ends = (0..path.len()).filter(|at| path[*at] == b'/');
        ends.filter_map(|end| self.limited.get(&(tree, path.slice(..end)))).chain(&self.around).copied().collect()
    }

    async fn count_update(&self, pair: Pair) -> Result<()> {
        for (tree, link) in [(Tree::Base, &pair.old), (Tree::Target, &pair.new)] {
            let attr = self.side(tree).stat(link.node.inode).await?.attr;
            let paths = match attr.nlink > 1 && !link.node.is_directory {
                true => self.side(tree).paths(link.node.inode).await?,
                false => vec![link.path.clone()],
            };
            self.ledger.lock().add(tree, attr, paths.iter().flat_map(|path| self.above(tree, path)).collect(), true);
            if tree == Tree::Target {
                self.demand.lock().add(&link.name(), attr.mapped_bytes);
            }
        }
        Ok(())
    }

    async fn visit(&self, visit: Visit) -> Result<Rest<Visit>> {
        let Visit { tree, inode, stays, .. } = visit;
        let Some(pages) = visit.pages else {
            let found = self.side(tree).stat(inode).await?;
            let number = if tree == Tree::Base { self.plan.successor(inode)? } else { inode };
            if !self.plan.updates.contains(&number)? {
                self.ledger.lock().add(tree, found.attr, self.above(tree, &visit.path), stays);
                if !stays {
                    let data_bytes = if tree == Tree::Target { found.attr.mapped_bytes } else { 0 };
                    self.demand.lock().add(&split(&visit.path).1, data_bytes);
                }
            }
            let then = found.is_directory().then(|| Visit { pages: Some(Pages::of(found.id)), ..visit });
            return Ok(Rest { children: Vec::new(), then });
        };
        let (entries, rest) = pages.read(self.plan.diff.fs).await?;
        let mut children = Vec::new();
        for entry in entries {
            let path = join(&visit.path, &entry.name);
            if !self.named.contains(&(tree == Tree::Target, path.clone()))? && !self.plan.kept.has_path(&path) {
                children.push(Visit { tree, inode: live(entry.inode), path, stays, pages: None });
            }
        }
        Ok(Rest { children, then: rest.map(|_| Visit { pages: rest, ..visit }) })
    }
}

async fn paths_in_both(plan: &Plan<'_>, directory: InodeId) -> Result<Vec<((Tree, Bytes), InodeId)>> {
    let Some(old) = plan.base.paths(directory).await?.pop() else { return Ok(Vec::new()) };
    let new = plan.target.paths(plan.successor(directory)?).await?.pop().map(|path| (Tree::Target, path));
    Ok([(Tree::Base, old)].into_iter().chain(new).map(|key| (key, directory)).collect())
}
