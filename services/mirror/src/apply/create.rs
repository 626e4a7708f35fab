//! Creates subtrees, and adopts what an earlier attempt has created.

use super::batches::BATCH_NAMES_MAX;
use super::frontier::{LAST, Position, below};
use super::{Applier, Journal};
use crate::attributes::{Created, Obtained, create, protect, set_record};
use crate::bucket::new_version;
use crate::error::{Error, Result};
use crate::names::{Inode, find, join, link, paths_of, remove, split, stat, unprotect};
use bytes::Bytes;
use futures::FutureExt as _;
use holdfast_common::InodeId;
use holdfast_proto::meta::Kind;
use holdfast_proto::snapshots::live;
use holdfast_volume::{Rest, walk_by};

#[derive(Clone)]
enum Stage {
    Name,
    /// A name that is not a directory's, in this directory of the source. It can join a batch.
    Listed(InodeId),
    /// Such names, from and to one directory.
    Batch(InodeId, Vec<Creation>),
    /// From this cookie on.
    Entries(u64),
    Attributes,
}

#[derive(Clone)]
pub(super) struct Creation {
    stage: Stage,
    source: InodeId,
    /// In the destination: the parent at first, and then the copy.
    directory: InodeId,
    path: Bytes,
    /// The position of its name.
    origin: Position,
}

impl Creation {
    pub(super) fn name(source: InodeId, parent: InodeId, path: Bytes, origin: Position) -> Self {
        Self { stage: Stage::Name, source, directory: parent, path, origin }
    }

    pub(super) fn listed_in(self, directory: Option<InodeId>) -> Self {
        Self { stage: directory.map_or(Stage::Name, Stage::Listed), ..self }
    }

    fn position(&self) -> Position {
        match self.stage {
            Stage::Name | Stage::Listed(_) | Stage::Batch(..) => self.origin.clone(),
            Stage::Entries(cookie) => below(&self.origin, cookie),
            Stage::Attributes => below(&self.origin, LAST),
        }
    }
}

impl Applier<'_> {
    /// The task that fills the copy of a directory.
    pub(super) fn contents(&self, source: InodeId, copy: InodeId, path: Bytes, origin: Position) -> Creation {
        let cookie = self.frontier.lock().first_below(&origin);
        let stage = if cookie == LAST { Stage::Attributes } else { Stage::Entries(cookie) };
        Creation { stage, source, directory: copy, path, origin }
    }

    pub(super) async fn create_all(&self, mut first: Vec<Creation>) -> Result<()> {
        first.retain(|task| !self.frontier.lock().is_done(&task.position()));
        let first = self.in_batches(first)?;
        first.iter().for_each(|task| self.frontier.lock().open(task.position()));
        walk_by(first, Creation::position, |task| self.track(task).boxed()).await
    }

    /// Joins the tasks that the table can do itself. They must ascend, because a batch has the position of its first.
    fn in_batches(&self, tasks: Vec<Creation>) -> Result<Vec<Creation>> {
        let (mut others, mut batches) = (Vec::new(), Vec::<Creation>::new());
        for task in tasks {
            let from = match task.stage {
                Stage::Listed(from) if self.is_plain_copy(&task)? => from,
                _ => {
                    others.push(task);
                    continue;
                }
            };
            match batches.last_mut() {
                Some(Creation { stage: Stage::Batch(source, names), directory, .. })
                    if (*source, *directory) == (from, task.directory) && names.len() < BATCH_NAMES_MAX =>
                {
                    names.push(task)
                }
                _ => batches.push(Creation { stage: Stage::Batch(from, vec![task.clone()]), ..task }),
            }
        }
        others.append(&mut batches);
        Ok(others)
    }

    fn is_plain_copy(&self, task: &Creation) -> Result<bool> {
        let Some(plan) = self.plan.filter(|_| self.remote.is_none()) else { return Ok(self.remote.is_none()) };
        Ok(!plan.moves.contains(&live(task.source))? && !plan.kept.has_path(&task.path))
    }

    async fn track(&self, task: Creation) -> Result<Rest<Creation>> {
        let rest = match &task.stage {
            Stage::Batch(from, names) => self.create_batch(*from, task.directory, names).await,
            Stage::Entries(cookie) => self.list(&task, *cookie).await,
            Stage::Name | Stage::Listed(_) | Stage::Attributes => self.advance(&task).await,
        };
        let rest = rest.map_err(|error| error.at(&task.path))?;
        let mut frontier = self.frontier.lock();
        rest.children.iter().chain(&rest.then).for_each(|it| frontier.open(it.position()));
        frontier.close(task.position());
        Ok(rest)
    }

    async fn create_batch(&self, from: InodeId, to: InodeId, tasks: &[Creation]) -> Result<Rest<Creation>> {
        let left = self.copy_batch(from, to, tasks.iter().map(|it| split(&it.path).1).collect()).await?;
        Ok(Rest { children: left.into_iter().filter_map(|index| tasks.get(index).cloned()).collect(), then: None })
    }

    async fn list(&self, task: &Creation, cookie: u64) -> Result<Rest<Creation>> {
        let (entries, has_more) = self.entries_after(task.source, cookie - 1).await?;
        let children = entries.iter().map(|it| {
            Creation::name(
                InodeId(it.inode),
                task.directory,
                join(&task.path, &it.name),
                below(&task.origin, it.cookie),
            )
            .listed_in((!it.is_directory).then_some(task.source))
        });
        let children = self.in_batches(children.collect())?;
        let stage =
            entries.last().filter(|_| has_more).map_or(Stage::Attributes, |last| Stage::Entries(last.cookie + 1));
        Ok(Rest { children, then: Some(Creation { stage, ..task.clone() }) })
    }

    async fn advance(&self, task: &Creation) -> Result<Rest<Creation>> {
        let Creation { ref stage, source, directory, ref path, ref origin } = *task;
        if let (Stage::Name | Stage::Listed(_), Some(plan)) = (stage, self.plan) {
            match plan.moves.get(&live(source))? {
                Some(pair) if pair.new.path == *path => {
                    return self.bring(plan, &pair, directory).await.map(|()| Rest::NONE);
                }
                _ if plan.kept.has_path(path) => return Ok(Rest::NONE),
                _ => {}
            }
        }
        let wanted = stat(self.from, source).await?;
        match stage {
            Stage::Attributes => {
                if origin.is_empty() {
                    // The top of a clone loses its bookmark now.
                    self.close_journal().await?;
                }
                self.update_attributes(&wanted, directory, path).await?;
                protect(self.to, directory, wanted.protection()).await?;
            }
            _ if self.omits(&wanted, directory) => {}
            _ if wanted.is_directory() => {
                let (copy, _) = self.create_node(&wanted, directory, path).await?;
                return Ok(Rest {
                    children: Vec::new(),
                    then: Some(self.contents(source, copy, path.clone(), origin.clone())),
                });
            }
            _ if wanted.attr.nlink > 1 => self.create_link(&wanted, directory, path).await?,
            _ => _ = self.create_file(&wanted, directory, path).await?,
        }
        Ok(Rest::NONE)
    }

    /// A clone leaves out `.s3`, unless that is its source: older versions are private only at the root of a volume.
    fn omits(&self, wanted: &Inode, parent: InodeId) -> bool {
        let is_in_clone = self.diff.is_none() && self.remote.is_none() && parent != self.top;
        is_in_clone && wanted.is_directory() && wanted.object().settings.is_some()
    }

    async fn create_node(&self, wanted: &Inode, parent: InodeId, path: &Bytes) -> Result<(InodeId, Obtained)> {
        let is_symlink = wanted.attr.kind() == Kind::Symlink;
        let target = if is_symlink { self.from.read_link(wanted.id).await? } else { Bytes::new() };
        let name = split(path).1;
        if let Some(Created { inode, flags, writer }) = create(self.to, (parent, &name), &wanted.attr, target).await? {
            // Before its content, so that shared data is not rewritten, and the children inherit.
            self.set_storage(wanted, inode, flags).await?;
            return Ok((inode, Obtained::New(writer)));
        }
        self.adopt(wanted, find(self.to, parent, &name).await?.ok_or(Error::Interfered)?).await
    }

    async fn adopt(&self, wanted: &Inode, present: Inode) -> Result<(InodeId, Obtained)> {
        if !self.is_resumed(present.id).await? || present.attr.kind != wanted.attr.kind {
            return Err(Error::Interfered);
        }
        unprotect(self.to, &present).await?;
        self.set_storage(wanted, present.id, present.attr.flags).await?;
        Ok((present.id, Obtained::Found(present.attr)))
    }

    /// Creates anything but a directory.
    async fn create_file(&self, wanted: &Inode, parent: InodeId, path: &Bytes) -> Result<InodeId> {
        self.complete_file(wanted, self.create_node(wanted, parent, path).await?, path).boxed().await
    }

    async fn complete_file(&self, wanted: &Inode, (copy, start): (InodeId, Obtained), path: &Bytes) -> Result<InodeId> {
        let is_new = matches!(start, Obtained::New(_));
        if wanted.attr.kind() == Kind::File && wanted.attr.size_bytes > 0 {
            self.create_content(wanted, copy, start).await?;
        }
        if self.makes_versions && wanted.was_put() {
            // The record comes last, so that a repeated rollback does not keep an unfinished copy as a version.
            self.set_attributes(&Inode { record: None, ..wanted.clone() }, copy, path, is_new).await?;
            set_record(self.to, copy, wanted.as_version(new_version()).record.map(|it| it.0)).await?;
        } else {
            self.set_attributes(wanted, copy, path, is_new).await?;
        }
        protect(self.to, copy, wanted.protection()).await?;
        Ok(copy)
    }

    /// The copy of a file with several names, if the destination had it before this attempt.
    async fn former_copy(&self, wanted: &Inode) -> Result<Option<InodeId>> {
        if let Some(copy) = self.places.get(&live(wanted.id))? {
            return Ok(Some(copy));
        }
        if let Some(plan) = self.plan
            && let Some(stable) = plan.stable_link(wanted.id).await?
        {
            return Ok(Some(self.counterparts(&stable).await?.1));
        }
        if !self.may_be_resumed() {
            return Ok(None);
        }
        // Its other names may be before the bookmark.
        let (top, prefix) = match &self.journal {
            Some(Journal::Clone { directory, source_path, .. }) => (*directory, source_path.clone()),
            _ => (self.top, Bytes::new()),
        };
        for path in paths_of(self.from, wanted.id).await? {
            if let Some(rest) = crate::side::below(&path, &prefix)
                && let Some(present) = find(self.to, top, rest).await?
            {
                return self.complete_file(wanted, self.adopt(wanted, present).await?, &path).await.map(Some);
            }
        }
        Ok(None)
    }

    async fn create_link(&self, wanted: &Inode, parent: InodeId, path: &Bytes) -> Result<()> {
        let _turn = self.turns[usize::from(wanted.id.0.to_le_bytes()[0])].lock().await;
        let known = match self.copies.get(&wanted.id)? {
            None => self.former_copy(wanted).boxed().await?,
            known => known,
        };
        let Some(copy) = known else {
            return Ok(self.copies.insert(&wanted.id, &self.create_file(wanted, parent, path).await?)?);
        };
        self.copies.insert(&wanted.id, &copy)?;
        let name = split(path).1;
        match find(self.to, parent, &name).await?.map(|it| it.id) {
            Some(present) if present == copy => return Ok(()),
            // Attempts by an earlier release began with different names.
            Some(present) if self.is_resumed(present).await? => remove(self.to, vec![(parent, name.clone())]).await?,
            _ => {}
        }
        link(self.to, copy, parent, name).await
    }
}
