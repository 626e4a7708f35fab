//! The engines of `holdfast du`, `rm` and `find`, and of purge rules (decisions 27 and 42).
//!
//! They take trait objects and return boxed futures, so that they are compiled here and not in the unoptimized binary.

mod expression;
mod groups;
pub mod purge;
mod removal;
mod search;
mod session;
mod usage;

pub use expression::{Expression, Surroundings};
pub use groups::GroupCounter;
pub use removal::remove;
pub use search::{Found, Visitor, search};
pub use session::SessionTree;
pub use usage::{Counter, Detail};

use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use futures::future::LocalBoxFuture;
use holdfast_proto::search::{Facts, Search};
use holdfast_proto::volume::query::Subject;
use holdfast_proto::volume::{GroupUsage, Query, RemovedName, Report, TreeEntry, TreeListing, TreePosition, Usage};
use nix::errno::Errno;

use crate::as_path;

/// Directories of one request.
const POSITIONS_MAX: usize = 128;
/// Enough to keep a table busy. More would only delay its other clients.
const REQUESTS_MAX: usize = 4;

/// The outcome of a request, or of a whole walk.
pub type Pending<'a, T> = LocalBoxFuture<'a, io::Result<T>>;

/// A file, or a directory with all that is below it.
pub trait Tree {
    /// The file or directory itself.
    fn top(&self) -> Entry;
    /// The bytes of the top itself that are in object stores. It fails if the listings would lack such figures.
    fn top_store_bytes(&self) -> Pending<'_, u64>;
    /// The facts of the top itself, with its class.
    fn top_facts(&self) -> Pending<'_, Facts>;
    /// Lists the query's first positions, and at least one if there is any.
    fn list(&self, query: Query) -> Pending<'_, Vec<Listing>>;
    /// Handles the first names, and at least one. Returns an errno for each of those, or 0.
    fn remove(&self, names: Vec<RemovedName>) -> Pending<'_, Vec<i32>>;
    /// Removes the top, unless its name leads elsewhere by now.
    fn remove_top(&self) -> Pending<'_, ()>;
}

/// Follows a walk.
pub trait Observer {
    /// So many more inodes were counted, or names removed.
    fn advanced(&self, count: u64);
    /// A name was removed; [`Self::advanced`] counts it with its batch. Its path is built on demand.
    fn removed(&self, path: &dyn Fn() -> PathBuf, is_directory: bool);
    /// The walk continues without this path.
    fn failed(&self, path: &Path, error: &io::Error);
}

/// A name in a directory.
#[derive(Clone, Debug, Default)]
pub struct Entry {
    /// Its `inode` stands for it in requests to the same tree.
    pub listed: TreeEntry,
    /// The device and inode number, which identify it among all trees.
    pub identity: (u64, u64),
}

/// A part of a directory.
#[derive(Debug, Default)]
pub struct Listing {
    /// In any order.
    pub entries: Vec<Entry>,
    /// The files that are not among the entries.
    pub unlisted: Usage,
    /// The same for a query with a grouping.
    pub groups: Vec<GroupUsage>,
    /// The cursor of the next part.
    pub next: Option<Bytes>,
    /// The reason why entries are missing.
    pub error: Option<io::Error>,
}

impl Listing {
    /// The listings in a table's answer.
    #[must_use]
    pub fn all_of(report: Report, device: u64) -> Vec<Self> {
        let convert = |it: TreeListing| Self {
            entries: it.entries.into_iter().map(|listed| Entry { identity: (device, listed.inode), listed }).collect(),
            unlisted: it.unlisted.unwrap_or_default(),
            groups: it.groups,
            next: it.next,
            error: it.is_denied.then(|| Errno::EACCES.into()),
        };
        report.listings.into_iter().map(convert).collect()
    }
}

/// A query for the facts of one name.
#[must_use]
pub fn facts_query(directory: u64, name: Bytes) -> Query {
    Query {
        subject: Some(Subject::TreeSearch(true)),
        search: Some(Search { terms: Vec::new(), needs_facts: true }.into()),
        positions: vec![TreePosition { directory, name, ..TreePosition::default() }],
        counts_stores: true,
        ..Query::default()
    }
}

/// The facts in the answer to a [`facts_query`].
pub fn facts_in(report: Report) -> io::Result<Facts> {
    let entry = report.listings.into_iter().flat_map(|it| it.entries).next();
    Ok(*entry.and_then(|it| it.facts).ok_or(Errno::ENOENT)?)
}

/// Only a table knows when a file was used, and where its data is.
fn needs_table() -> io::Error {
    io::Error::other("uses and storage classes need batches; give the volume's address instead")
}

struct Node<T> {
    parent: usize,
    entry: Entry,
    state: T,
}

/// The entries that a walk remembers. The first is the top.
struct Nodes<T>(Vec<Node<T>>);

/// A directory among the [`Nodes`], and the start of its unread part.
type Unread = (usize, TreePosition);

impl<T: Default> Nodes<T> {
    fn new(top: Entry) -> Self {
        Self(vec![Node { parent: 0, entry: top, state: T::default() }])
    }

    fn add(&mut self, parent: usize, entry: Entry) -> usize {
        self.0.push(Node { parent, entry, state: T::default() });
        self.0.len() - 1
    }

    fn path(&self, top: &Path, index: usize) -> PathBuf {
        let upward = std::iter::successors(Some(index), |it| Some(self.0[*it].parent)).take_while(|it| *it != 0);
        let names: Vec<_> = upward.map(|it| as_path(&self.0[it].entry.listed.name)).chain([top]).collect();
        names.into_iter().rev().collect()
    }

    /// The directories among these nodes, in groups for one request each.
    fn unread(&self, indexes: impl Iterator<Item = usize>) -> Vec<Vec<Unread>> {
        let directories = indexes.map(|index| (index, &self.0[index].entry.listed)).filter(|it| it.1.is_directory);
        let all: Vec<_> = directories
            .map(|(index, it)| (index, TreePosition { directory: it.inode, ..TreePosition::default() }))
            .collect();
        all.chunks(POSITIONS_MAX).map(<[Unread]>::to_vec).collect()
    }
}

/// Makes one request. Returns the listings with their directories, and leaves the rest in `unread`.
async fn list<T: Clone>(
    tree: &dyn Tree,
    query: Query,
    unread: &mut Vec<(T, TreePosition)>,
) -> io::Result<Vec<(T, Listing)>> {
    let listings = tree.list(Query { positions: unread.iter().map(|it| it.1.clone()).collect(), ..query }).await?;
    if listings.is_empty() {
        return Err(Errno::EPROTO.into());
    }
    let (mut asked, mut found) = (std::mem::take(unread).into_iter(), Vec::new());
    for (mut listing, (index, position)) in listings.into_iter().zip(asked.by_ref()) {
        unread.extend(listing.next.take().map(|cursor| (index.clone(), TreePosition { cursor, ..position })));
        found.push((index, listing));
    }
    unread.extend(asked);
    Ok(found)
}
