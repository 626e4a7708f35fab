//! Walks a tree, of which the table sends the directories and the files that may match. It remembers only unread directories.

use std::cell::Cell;
use std::io;
use std::rc::Rc;

use holdfast_proto::volume::{Query, TreePosition};
use tokio::sync::Semaphore;

use super::{Entry, Listing, Observer, POSITIONS_MAX, Pending, Tree, list};
use crate::{Rest, as_path, walk};

/// The table answers one while the other is under way. With more, its other clients would wait behind them.
const REQUESTS_MAX: usize = 2;

/// An entry that a walk has met.
#[derive(Clone, Copy)]
pub struct Found<'a> {
    /// It begins with the path of the top.
    pub path: &'a [u8],
    /// 0 for the top.
    pub depth: usize,
    /// The directory that has it, as requests name that; 0 for the top.
    pub parent: u64,
    /// Its name is empty for the top.
    pub entry: &'a Entry,
}

/// Receives the results of a walk. A directory comes before its entries.
pub trait Visitor {
    /// Returns whether to enter a directory.
    fn visit(&self, found: Found<'_>) -> io::Result<bool>;

    /// Gets the rest of a listing, after its entries.
    fn sum(&self, _: &Listing) {}

    /// Follows the results of each request.
    fn flush(&self) -> Pending<'_, ()> {
        Box::pin(std::future::ready(Ok(())))
    }
}

#[derive(Clone)]
struct Directory {
    path: Rc<[u8]>,
    depth: usize,
    inode: u64,
}

type Unread = Vec<(Directory, TreePosition)>;

fn unread(found: Found<'_>) -> (Directory, TreePosition) {
    let inode = found.entry.listed.inode;
    let position = TreePosition { directory: inode, ..TreePosition::default() };
    (Directory { path: found.path.into(), depth: found.depth, inode }, position)
}

/// Walks a tree that is named `path`. `query` has the subject, and its search or grouping.
pub fn search<'a>(
    tree: &'a dyn Tree,
    path: &'a [u8],
    query: &'a Query,
    observer: &'a dyn Observer,
    visitor: &'a dyn Visitor,
) -> Pending<'a, ()> {
    Box::pin(async move {
        let mut top = tree.top();
        if query.search.as_ref().is_none_or(|it| it.needs_facts) {
            top.listed.facts = Some(tree.top_facts().await?.into());
        }
        let found = Found { path, depth: 0, parent: 0, entry: &top };
        let enters = visitor.visit(found)? && top.listed.is_directory;
        visitor.flush().await?;
        let walker = Walker {
            tree,
            query,
            observer,
            visitor,
            requests: Semaphore::new(REQUESTS_MAX),
            positions_count: POSITIONS_MAX.into(),
        };
        walk(Vec::from_iter(enters.then(|| vec![unread(found)])), |unread| walker.read(unread)).await
    })
}

struct Walker<'a> {
    tree: &'a dyn Tree,
    query: &'a Query,
    observer: &'a dyn Observer,
    visitor: &'a dyn Visitor,
    requests: Semaphore,
    /// For the next request. Sending directories that do not fit into its answer would cost as much as the search.
    positions_count: Cell<usize>,
}

impl Walker<'_> {
    async fn read(&self, mut left: Unread) -> io::Result<Rest<Unread>> {
        let _permit = self.requests.acquire().await;
        let (mut below, later) = (Vec::new(), left.split_off(left.len().min(self.positions_count.get())));
        let listings = list(self.tree, self.query.clone(), &mut left).await?;
        self.positions_count.update(|it| if left.is_empty() { POSITIONS_MAX.min(2 * it) } else { 2 * listings.len() });
        left.extend(later);
        for (directory, listing) in listings {
            listing.error.iter().for_each(|error| self.observer.failed(as_path(&directory.path), error));
            let mut path = directory.path.to_vec();
            path.extend((!path.ends_with(b"/")).then_some(b'/'));
            let length = path.len();
            for entry in &listing.entries {
                path.truncate(length);
                path.extend_from_slice(&entry.listed.name);
                let found = Found { path: &path, depth: directory.depth + 1, parent: directory.inode, entry };
                if self.visitor.visit(found)? && entry.listed.is_directory {
                    below.push(unread(found));
                }
            }
            self.visitor.sum(&listing);
            let summed = listing.groups.iter().filter_map(|it| it.usage).chain([listing.unlisted]);
            self.observer.advanced(summed.map(|it| it.inodes_count).sum::<u64>() + listing.entries.len() as u64);
        }
        self.visitor.flush().await?;
        let children = below.chunks(POSITIONS_MAX).map(<[_]>::to_vec).chain(Some(left).filter(|it| !it.is_empty()));
        Ok(Rest { children: children.collect(), then: None })
    }
}
