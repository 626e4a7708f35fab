//! The paths at which two snapshots of a directory differ. The work is proportional to the volume's changes between them.

mod stream;

pub use self::stream::Cursor;
use crate::error::{Error, Result};
use crate::names::{Trail, join, trail};
use crate::side::{Node, Side};
use bytes::Bytes;
use futures::FutureExt as _;
use holdfast_client::{FileSystem, NodeKind};
use holdfast_common::InodeId;
use holdfast_proto::snapshots::{live, tagged};
use holdfast_proto::volume::query::Subject;
use holdfast_proto::volume::{self, Difference, Snapshot};
use holdfast_spill::{Map, Reader, Store};
use holdfast_volume::{Pages, Rest, each, walk};
use std::collections::{BTreeMap, BTreeSet};

/// The nodes at a path in the base and in the target.
type Nodes = (Option<Node>, Option<Node>);

/// A path that was added, removed, replaced or modified.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Change {
    /// Relative to the compared directory.
    pub path: Bytes,
    /// In the base.
    pub old: Option<Node>,
    /// In the target.
    pub new: Option<Node>,
}

impl Change {
    /// Whether the path has the same inode in both snapshots.
    pub fn is_in_place(&self) -> bool {
        self.old.is_some() && self.old == self.new
    }
}

/// Changes in the order of their paths, one for each path.
pub struct Changes(Reader<Bytes, Nodes>);

impl Changes {
    /// The next ones, or `None` at the end.
    pub fn next_page(&mut self) -> Result<Option<Vec<Change>>> {
        Ok(self
            .0
            .next_page()?
            .map(|page| page.into_iter().map(|(path, (old, new))| Change { path, old, new }).collect()))
    }
}

/// Two snapshots that show the same directory. Either may be the older one.
#[derive(Clone, Copy, Debug)]
pub struct Diff<'a> {
    /// Their volume.
    pub fs: &'a FileSystem,
    /// The state before.
    pub base: &'a Snapshot,
    /// The state after.
    pub target: &'a Snapshot,
}

impl Diff<'_> {
    /// The changes that some differences lead to, without the contents of directories that were added, removed or replaced.
    async fn changes(self, base: Side<'_>, target: Side<'_>, differences: Vec<Difference>) -> Result<Vec<Change>> {
        let dirty = by_inode(differences);
        let paths = each(Vec::from_iter(&dirty), |(inode, names)| dirty_paths(target, *inode, names).boxed()).await?;
        let paths = Vec::from_iter(BTreeSet::from_iter(paths.into_iter().flatten()));
        let tops = (base.id(base.top), target.id(target.top));
        let compared = each(paths, |path| self.compare(tops, path).boxed()).await?;
        let differs = |it: &Change| it.old != it.new || it.new.is_some_and(|node| dirty.contains_key(&node.inode));
        Ok(compared.into_iter().flatten().filter(differs).collect())
    }

    /// Every path that differs within the directory that has these paths in the two snapshots. Many go to a temporary file.
    pub async fn all_changes(self, base_path: &[u8], target_path: &[u8]) -> Result<Changes> {
        // They are sorted first, so that a directory which is listed twice is walked once.
        let scratch = Store::default();
        let (mut outer, all) =
            (self.outer_changes(base_path, target_path, scratch.map()).await?, scratch.map::<Bytes, Nodes>());
        while let Some(changes) = outer.next_page()? {
            let mut tops = Vec::new();
            for change in changes {
                for (is_new, node) in [(false, change.old), (true, change.new)] {
                    tops.extend(
                        node.filter(|_| !change.is_in_place()).and_then(|it| Page::first(&change.path, it, is_new)),
                    );
                }
                all.merge(&change.path, change.old, change.new)?;
            }
            walk(tops, |page| self.expand(page, &all).boxed()).await?;
        }
        Ok(Changes(all.reader()))
    }

    async fn outer_changes(self, base_path: &[u8], target_path: &[u8], all: Map<Bytes, Nodes>) -> Result<Changes> {
        let base = Side::part(self.fs, self.base, base_path).await?;
        let target = Side::part(self.fs, self.target, target_path).await?;
        let [old, new] = [base, target].map(|side| side.map(|side| Node::directory(side.top)));
        let mut cursor = Cursor::default();
        match (base, target) {
            (None, None) => return Err(Error::NotInSnapshot(self.base.name.clone())),
            (Some(base), Some(target)) if old == new => {
                while let Some(differences) = self.next_differences(&mut cursor).await? {
                    for Change { path, old, new } in self.changes(base, target, differences).await? {
                        all.insert(&path, &(old, new))?;
                    }
                }
            }
            _ => all.insert(&Bytes::new(), &(old, new))?,
        }
        Ok(Changes(all.reader()))
    }

    async fn expand(self, page: Page, all: &Map<Bytes, Nodes>) -> Result<Rest<Page>> {
        let snapshot = if page.is_new { self.target } else { self.base };
        let pages = page.rest.unwrap_or_else(|| Pages::of(tagged(snapshot.id, page.directory)));
        let (entries, rest) = pages.read(self.fs).await?;
        let mut children = Vec::new();
        for entry in entries {
            let path = join(&page.path, &entry.name);
            let node = Node { inode: live(entry.inode), is_directory: entry.kind == NodeKind::Directory };
            children.extend(Page::first(&path, node, page.is_new));
            all.merge(&path, (!page.is_new).then_some(node), page.is_new.then_some(node))?;
        }
        Ok(Rest { children, then: rest.map(|_| Page { rest, ..page }) })
    }

    fn subject(self, inode: InodeId) -> Subject {
        Subject::Diff(volume::Diff { from: self.base.id, to: self.target.id, inode: live(inode).0 })
    }

    /// `None` if a directory above the path differs, whose change covers this one.
    async fn compare(self, (base, target): (InodeId, InodeId), path: Bytes) -> Result<Option<Change>> {
        let old = trail(self.fs, base, &path).await?;
        let new = trail(self.fs, target, &path).await?;
        let above = |trail: &Trail| Vec::from_iter(trail.above.iter().copied().map(live));
        let both = old.zip(new).filter(|(old, new)| above(old) == above(new));
        Ok(both.map(|(old, new)| Change { path, old: old.last.map(Node::of), new: new.last.map(Node::of) }))
    }
}

/// The changed inodes with their changed entries. The empty name stands for the inode itself.
fn by_inode(differences: Vec<Difference>) -> BTreeMap<InodeId, Vec<Bytes>> {
    let mut dirty = BTreeMap::new();
    for it in differences {
        dirty.entry(InodeId(it.inode)).or_insert_with(|| vec![Bytes::new()]).push(it.name);
    }
    dirty
}

async fn dirty_paths(side: Side<'_>, inode: InodeId, names: &[Bytes]) -> Result<Vec<Bytes>> {
    Ok(side.paths(inode).await?.iter().flat_map(|path| names.iter().map(|name| join(path, name))).collect())
}

/// Part of a directory that only one snapshot has at this path.
struct Page {
    path: Bytes,
    directory: InodeId,
    rest: Option<Pages>,
    is_new: bool,
}

impl Page {
    fn first(path: &Bytes, node: Node, is_new: bool) -> Option<Self> {
        node.is_directory.then(|| Self { path: path.clone(), directory: node.inode, rest: None, is_new })
    }
}
