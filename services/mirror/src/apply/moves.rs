//! Removes and renames the entries that leave their directories. Each step first checks whether an earlier attempt has made it.

use super::Applier;
use crate::error::{Error, Result};
use crate::names::{Name, find, remove_except, rename};
use crate::plan::{Link, Pair, Plan};
use crate::records::each_record;
use futures::FutureExt as _;
use holdfast_common::InodeId;
use holdfast_spill::Map;
use holdfast_volume::each;

/// An entry of the base, in the destination.
#[derive(Clone)]
struct Located {
    name: Name,
    inode: InodeId,
}

impl Located {
    /// The entry while another one needs its name. Neither snapshot can have this name, which depends on both their times.
    fn aside(&self, plan: &Plan<'_>) -> Self {
        let stamp = plan.diff.base.created_ns ^ plan.diff.target.created_ns;
        Self { name: (self.name.0, format!(".holdfast-moved-{stamp:x}-{}", self.inode).into()), inode: self.inode }
    }
}

impl Applier<'_> {
    async fn locate(&self, link: &Link) -> Result<Located> {
        let (parent, inode) = self.counterparts(link).await?;
        Ok(Located { name: (parent, link.name()), inode })
    }

    /// Frees all names that the plan adds. Returns what may be left to remove after the moves.
    pub(super) async fn clear_names(&self, plan: &Plan<'_>) -> Result<Map<Name, InodeId>> {
        let (spared, needed) = (&self.scratch.map::<Name, ()>(), self.scratch.map::<Name, ()>());
        each_record(&plan.moves, |_, pair| {
            async move { Ok(spared.insert(&self.locate(&pair.old).await?.name, &())?) }.boxed()
        })
        .await?;
        let has_moves = !spared.is_empty()?;
        if has_moves {
            let note = |_, it: Link| Result::<()>::Ok(needed.insert(&(self.place_of(it.parent)?, it.name()), &())?);
            plan.additions.visit(note).await?;
        }
        let (mut removals, left) = (plan.removals.reader(), self.scratch.map());
        while let Some(page) = removals.next().await? {
            let leaving = each(page, |(_, link)| async move { self.locate(&link).await }.boxed()).await?;
            self.remove_present(leaving.clone(), spared).await?;
            if has_moves {
                self.set_aside(plan, leaving, &needed, &left).await?;
            }
        }
        Ok(left)
    }

    /// Renames the entries whose names are needed, and adds all to `left`.
    async fn set_aside(
        &self,
        plan: &Plan<'_>,
        leaving: Vec<Located>,
        needed: &Map<Name>,
        left: &Map<Name, InodeId>,
    ) -> Result<()> {
        let mut blocking = Vec::new();
        for entry in leaving {
            if needed.contains(&entry.name)? {
                left.insert(&entry.aside(plan).name, &entry.inode)?;
                blocking.push(entry);
            } else {
                left.insert(&entry.name, &entry.inode)?;
            }
        }
        let blocking = self.present(blocking).await?;
        each(blocking, |it| rename(self.to, it.inode, it.name.clone(), it.aside(plan).name).boxed()).await.map(drop)
    }

    pub(super) async fn remove_left(&self, left: &Map<Name, InodeId>) -> Result<()> {
        let mut left = left.reader();
        while let Some(page) = left.next().await? {
            let entries = page.into_iter().map(|(name, inode)| Located { name, inode }).collect();
            self.remove_present(entries, &self.scratch.map()).await?;
        }
        Ok(())
    }

    async fn remove_present(&self, entries: Vec<Located>, spared: &Map<Name>) -> Result<()> {
        let names = self.present(entries).await?.into_iter().map(|it| it.name).collect();
        remove_except(self.to, names, spared).await
    }

    /// The entries whose names still lead to their inodes.
    async fn present(&self, entries: Vec<Located>) -> Result<Vec<Located>> {
        let checked = each(entries, |entry| self.if_present(entry).boxed()).await?;
        Ok(checked.into_iter().flatten().collect())
    }

    async fn if_present(&self, entry: Located) -> Result<Option<Located>> {
        let found = find(self.to, entry.name.0, &entry.name.1).await?;
        Ok(found.is_some_and(|it| it.id == entry.inode).then_some(entry))
    }

    /// Gives a moved inode its new name in a directory of the destination.
    pub(super) async fn bring(&self, plan: &Plan<'_>, pair: &Pair, parent: InodeId) -> Result<()> {
        let (old, name) = (self.locate(&pair.old).await?, (parent, pair.new.name()));
        let (inode, aside) = (old.inode, old.aside(plan));
        let has_arrived = self.if_present(Located { name: name.clone(), inode }).await?.is_some()
            || rename(self.to, inode, old.name, name.clone()).await?
            || rename(self.to, inode, aside.name, name).await?;
        if has_arrived { Ok(()) } else { Err(Error::Interfered) }
    }
}
