//! Keeps a bucket's histories intact when only one of its directories is rolled back.
//!
//! The rollback acts as an S3 client would: the objects that it replaces or removes become older versions, and those that it
//! recreates are new versions.

use super::ledger::Ledger;
use crate::bucket::{self, Stored, escaped, escaped_within, new_version, retire};
use crate::catalog::take_temporary_snapshot;
use crate::error::{Error, Result};
use crate::gateways::STORE;
use crate::job::Job;
use crate::locks::is_retained;
use crate::names::{Inode, find, join, split};
use crate::plan::{Pair, Plan};
use crate::prefix_copy::{Histories, copy_escaped};
use crate::records::each_record;
use bytes::Bytes;
use futures::{FutureExt as _, TryStreamExt as _};
use holdfast_common::InodeId;
use holdfast_proto::bucket::Role;
use holdfast_proto::meta::Kind;
use holdfast_proto::snapshots::live;
use holdfast_spill::Map;
use holdfast_volume::{Pages, Rest, walk};
use parking_lot::Mutex;

/// An entry that the plan removes, or the rest of such a directory.
type Removed = (Bytes, InodeId, Option<Pages>);

pub(super) struct Prefix {
    /// The top's path in the volume, and in the target.
    name: Bytes,
    target_name: Bytes,
    /// The objects that become older versions, by their paths below the top.
    retired: Map<Bytes, InodeId>,
    histories: Option<Histories>,
    /// The target has keys of the top that are escaped above it.
    has_escaped: bool,
    /// The usage of older versions, beyond what the plan counts.
    pub(super) ledger: Mutex<Ledger>,
}

fn key_of(path: &[u8]) -> Option<String> {
    match Role::of(path, false) {
        Role::Escaped(key) => Some(key),
        _ => String::from_utf8(path.to_vec()).ok().filter(|it| it.len() <= holdfast_proto::bucket::KEY_BYTES_MAX),
    }
}

impl Prefix {
    pub(super) async fn of(plan: &Plan<'_>, name: Bytes, target_name: Bytes) -> Result<Self> {
        let (fs, target) = (plan.diff.fs, plan.diff.target);
        let has_escaped = escaped(fs, target.root(), &target_name)
            .try_filter(|it| std::future::ready(it.key().is_some_and(|key| key.len() > target_name.len())))
            .try_next()
            .await?
            .is_some();
        let (retired, ledger) = (plan.scratch.map(), Mutex::default());
        let mut prefix = Self { name, target_name, retired, histories: None, has_escaped, ledger };
        let Some(store) = find(fs, InodeId::ROOT, STORE).await?.filter(|_| plan.kept.has_versions) else {
            return Ok(prefix);
        };
        let mut removals = plan.removals.reader();
        while let Some(page) = removals.next().await? {
            let first = page.into_iter().map(|(_, link)| (link.path, link.node.inode, None)).collect();
            walk(first, |removed| prefix.visit(plan, &store, removed).boxed()).await?;
        }
        if target.directory == InodeId::ROOT.0 {
            let (from, to) = (prefix.target_name.clone(), prefix.name.clone());
            prefix.histories = Some(
                Histories::find(fs, target.root(), from, to, |attr| prefix.ledger.lock().add_version(attr)).await?,
            );
        }
        Ok(prefix)
    }

    async fn visit(&self, plan: &Plan<'_>, store: &Inode, (path, inode, pages): Removed) -> Result<Rest<Removed>> {
        if let Some(pages) = pages {
            let (entries, rest) = pages.read(plan.diff.fs).await?;
            let children = entries.into_iter().map(|it| (join(&path, &it.name), live(it.inode), None)).collect();
            return Ok(Rest { children, then: rest.map(|_| (path, inode, rest)) });
        }
        let (found, stays) = (plan.base.stat(inode).await?, !plan.target.paths(inode).await?.is_empty());
        if !stays && found.is_directory() && !found.object().is_private(&split(&path).1) {
            return Ok(Rest { children: Vec::new(), then: Some((path, inode, Some(Pages::of(found.id)))) });
        }
        if !stays && found.was_put() && key_of(&join(&self.name, &path)).is_some() {
            self.retired.insert(&path, &inode)?;
            let mut ledger = self.ledger.lock();
            ledger.retire(found.attr);
            // A directory for its key, and a delete marker.
            [store.attr; 2].into_iter().for_each(|attr| ledger.add_version(attr));
        } else if (found.is_directory() || found.has_lock()) && is_retained(plan.diff.fs, inode).await? {
            return Err(Error::Retained.at(&path));
        }
        Ok(Rest::NONE)
    }

    pub(super) fn retires(&self) -> Result<bool> {
        Ok(!self.retired.is_empty()?)
    }

    /// Whether it adds nothing to an empty plan.
    pub(super) fn is_empty(&self) -> bool {
        !self.has_escaped && self.histories.as_ref().is_none_or(|it| it.is_empty().unwrap_or(false))
    }

    /// Must precede the plan.
    pub(super) async fn begin(&self, job: &Job, plan: &Plan<'_>) -> Result<()> {
        let fs = plan.diff.fs;
        if let Some(histories) = &self.histories
            && !histories.is_empty()?
        {
            take_temporary_snapshot(fs, plan.base.top).await?;
            histories.copy(job, fs).boxed().await?;
        }
        let retire_one = |path: Bytes, inode| {
            async move {
                let returns =
                    plan.target.find(plan.target.top, &path).await?.is_some_and(|it| it.attr.kind() == Kind::File);
                let path = join(&self.name, &path);
                let key = key_of(&path).ok_or(Error::Interfered)?;
                retire(fs, &path, inode, &key, (!returns).then(new_version)).await.map_err(|error| error.at(&path))
            }
            .boxed()
        };
        each_record(&self.retired, retire_one).await
    }

    /// Must follow the plan.
    pub(super) async fn finish(&self, job: &Job, plan: &Plan<'_>) -> Result<()> {
        let (source, place) = ((plan.diff.target.root(), &self.target_name[..]), |it: &Stored| {
            escaped_within(it.key()?, &self.target_name)
        });
        copy_escaped(job, plan.diff.fs, source, plan.base.top, place).boxed().await?;
        if plan.kept.has_versions {
            each_record(&plan.updates, |inode, pair| self.repair(plan, inode, pair).boxed()).await?;
        }
        Ok(())
    }

    /// An inode that stays keeps its ID, which an older version at its former key can have too.
    async fn repair(&self, plan: &Plan<'_>, inode: InodeId, pair: Pair) -> Result<()> {
        let fs = plan.diff.fs;
        if pair.new.node.is_directory && plan.moves.contains(&inode)? {
            bucket::check(fs, &join(&self.name, &pair.new.path), true, drop).await?;
        } else if !pair.new.node.is_directory && plan.target.stat(inode).await?.attr.kind() == Kind::File {
            for key in plan.target.paths(inode).await?.iter().filter_map(|path| key_of(&join(&self.name, path))) {
                bucket::repair(fs, &key).await?;
            }
        }
        Ok(())
    }
}
