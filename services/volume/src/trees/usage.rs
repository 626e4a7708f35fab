//! Sums up trees as du(1) does.

use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::HashSet;
use std::io;
use std::path::Path;

use holdfast_proto::volume::query::Subject;
use holdfast_proto::volume::{Query, Usage};
use tokio::sync::Semaphore;

use super::{Nodes, Observer, Pending, REQUESTS_MAX, Tree, Unread, list};
use crate::{Rest, walk};

/// The choice of lines, and of the inodes to remember.
#[derive(Clone, Copy, Debug)]
pub struct Detail {
    /// Files get lines too.
    pub shows_files: bool,
    /// Levels below the top that get lines.
    pub depth_max: usize,
    /// One tree may be a part of another, so any inode may be met twice.
    pub may_overlap: bool,
    /// [`Usage::store_bytes`] is needed.
    pub counts_stores: bool,
}

#[derive(Default)]
struct Contents {
    usage: Usage,
    children: Vec<usize>,
}

/// Counts each inode once, in the first tree and under the first name that has it.
pub struct Counter {
    detail: Detail,
    seen: HashSet<(u64, u64)>,
}

impl Counter {
    /// It has counted nothing.
    #[must_use]
    pub fn new(detail: Detail) -> Self {
        Self { detail, seen: HashSet::new() }
    }

    /// Returns the usage of a tree that is named `path`. Calls `line` for each entry that gets one, after those below it, and
    /// tells whether it is a directory.
    pub fn count<'a>(
        &'a mut self,
        tree: &'a dyn Tree,
        path: &'a Path,
        observer: &'a dyn Observer,
        line: &'a mut dyn FnMut(&Path, bool, Usage),
    ) -> Pending<'a, Usage> {
        Box::pin(async move {
            let lists_files = self.detail.shows_files || self.detail.may_overlap;
            let mut top = tree.top();
            if self.detail.counts_stores {
                top.listed.usage.get_or_insert_default().store_bytes = tree.top_store_bytes().await?;
            }
            let (nodes, requests) = (RefCell::new(Nodes::new(top)), Semaphore::new(REQUESTS_MAX));
            let counts_stores = self.detail.counts_stores;
            let reader = Reader { tree, path, observer, lists_files, counts_stores, nodes, requests };
            let first = reader.nodes.borrow().unread(0..1);
            walk(first, |unread| reader.read(unread)).await?;
            Ok(self.sum(reader.nodes.into_inner(), path, line))
        })
    }

    /// Goes in the order of readdir(3), so that a hard link counts where du(1) counts it.
    fn sum(&mut self, mut nodes: Nodes<Contents>, path: &Path, line: &mut dyn FnMut(&Path, bool, Usage)) -> Usage {
        let mut stack = Vec::from_iter(self.enter(&mut nodes, 0));
        while let Some(&index) = stack.last() {
            if let Some(child) = nodes.0[index].state.children.pop() {
                stack.extend(self.enter(&mut nodes, child));
                continue;
            }
            stack.pop();
            let (usage, is_directory) = (nodes.0[index].state.usage, nodes.0[index].entry.listed.is_directory);
            if stack.len() <= self.detail.depth_max && (is_directory || self.detail.shows_files || index == 0) {
                line(&nodes.path(path, index), is_directory, usage);
            }
            let Some(&parent) = stack.last() else { return usage };
            nodes.0[parent].state.usage.include(usage);
        }
        Usage::default()
    }

    /// `None` if the inode was counted before.
    fn enter(&mut self, nodes: &mut Nodes<Contents>, index: usize) -> Option<usize> {
        let node = &mut nodes.0[index];
        if (self.detail.may_overlap || node.entry.listed.has_other_names) && !self.seen.insert(node.entry.identity) {
            return None;
        }
        node.state.usage.include(node.entry.listed.usage.unwrap_or_default());
        let mut children = std::mem::take(&mut node.state.children);
        children.sort_unstable_by_key(|child| Reverse(nodes.0[*child].entry.listed.cookie));
        nodes.0[index].state.children = children;
        Some(index)
    }
}

struct Reader<'a> {
    tree: &'a dyn Tree,
    path: &'a Path,
    observer: &'a dyn Observer,
    lists_files: bool,
    counts_stores: bool,
    nodes: RefCell<Nodes<Contents>>,
    requests: Semaphore,
}

impl Reader<'_> {
    async fn read(&self, mut unread: Vec<Unread>) -> io::Result<Rest<Vec<Unread>>> {
        let _permit = self.requests.acquire().await;
        let subject = if self.lists_files { Subject::TreeNames(true) } else { Subject::TreeUsage(true) };
        let query = Query { subject: Some(subject), counts_stores: self.counts_stores, ..Query::default() };
        let listings = list(self.tree, query, &mut unread).await?;
        let mut nodes = self.nodes.borrow_mut();
        let first_new = nodes.0.len();
        for (directory, listing) in listings {
            listing.error.iter().for_each(|error| self.observer.failed(&nodes.path(self.path, directory), error));
            self.observer.advanced(listing.unlisted.inodes_count.saturating_add(listing.entries.len() as u64));
            nodes.0[directory].state.usage.include(listing.unlisted);
            for entry in listing.entries {
                if self.lists_files || entry.listed.is_directory || entry.listed.has_other_names {
                    let child = nodes.add(directory, entry);
                    nodes.0[directory].state.children.push(child);
                } else {
                    nodes.0[directory].state.usage.include(entry.listed.usage.unwrap_or_default());
                }
            }
        }
        let mut children = nodes.unread(first_new..nodes.0.len());
        children.extend(Some(unread).filter(|it| !it.is_empty()));
        Ok(Rest { children, then: None })
    }
}
