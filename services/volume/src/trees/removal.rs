//! Removes a tree as rm(1) does: all that can be removed goes, and each obstacle is reported once.

use std::cell::RefCell;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use holdfast_proto::volume::query::Subject;
use holdfast_proto::volume::{Query, Removal, RemovedName, TreeEntry};
use nix::libc::{ENOENT, EPROTO, ESTALE};
use tokio::sync::Semaphore;

use super::{Listing, Nodes, Observer, Pending, REQUESTS_MAX, Tree, Unread, list};
use crate::{Rest, as_path, walk};

/// A batch fits into an ioctl.
const BATCH_BYTES_MAX: usize = 15 << 10;
/// The encoding of a name's other fields takes no more.
const NAME_OVERHEAD_BYTES: usize = 32;

#[derive(Default)]
struct Obstacles {
    /// Something below the directory stays, and was reported.
    keeps_entries: bool,
    /// Reported only if the directory cannot be removed: it may be empty.
    unreadable: Option<io::Error>,
}

enum Task {
    /// Removes the files of one page, and starts on its directories.
    Empty(Vec<Unread>),
    /// Removes those directories, and continues with the next page.
    Finish(Range<usize>, Vec<Unread>),
}

struct Target {
    parent: usize,
    name: RemovedName,
    unreadable: Option<io::Error>,
}

impl Nodes<Obstacles> {
    fn target(&self, parent: usize, entry: TreeEntry, unreadable: Option<io::Error>) -> Target {
        let TreeEntry { name, inode, is_directory, .. } = entry;
        let name = RemovedName { parent: self.0[parent].entry.listed.inode, name, inode, is_directory };
        Target { parent, name, unreadable }
    }

    /// Adds the directories. Returns them, and the other entries.
    fn sort_out(&mut self, listings: Vec<(usize, Listing)>) -> (Range<usize>, Vec<Target>) {
        let (first_new, mut files) = (self.0.len(), Vec::new());
        for (directory, listing) in listings {
            self.0[directory].state.unreadable = listing.error;
            for entry in listing.entries {
                if entry.listed.is_directory {
                    self.add(directory, entry);
                } else {
                    files.push(self.target(directory, entry.listed, None));
                }
            }
        }
        (first_new..self.0.len(), files)
    }

    /// A directory whose entries have all had their turn, unless some of them stay.
    fn emptied(&mut self, index: usize) -> Option<Target> {
        let (parent, obstacles) = (self.0[index].parent, std::mem::take(&mut self.0[index].state));
        self.0[parent].state.keeps_entries |= obstacles.keeps_entries;
        let listed = std::mem::take(&mut self.0[index].entry.listed);
        (!obstacles.keeps_entries).then(|| self.target(parent, listed, obstacles.unreadable))
    }
}

/// Removes a tree that is named `path`. An error ends the walk; the observer hears of those that do not.
pub fn remove<'a>(tree: &'a dyn Tree, path: &'a Path, observer: &'a dyn Observer) -> Pending<'a, ()> {
    Box::pin(async move {
        let (nodes, requests) = (RefCell::new(Nodes::new(tree.top())), Semaphore::new(REQUESTS_MAX));
        let remover = Remover { tree, path, observer, nodes, requests };
        let first = remover.nodes.borrow().unread(0..1);
        walk(first.into_iter().map(Task::Empty).collect(), |task| remover.run(task)).await?;
        let Some(top) = remover.nodes.into_inner().emptied(0) else { return Ok(()) };
        match tree.remove_top().await {
            Ok(()) => {
                observer.removed(&|| path.to_owned(), top.name.is_directory);
                observer.advanced(1);
            }
            Err(error) if matches!(error.raw_os_error(), Some(ENOENT | ESTALE)) => {}
            Err(error) => observer.failed(path, &top.unreadable.unwrap_or(error)),
        }
        Ok(())
    })
}

struct Remover<'a> {
    tree: &'a dyn Tree,
    path: &'a Path,
    observer: &'a dyn Observer,
    nodes: RefCell<Nodes<Obstacles>>,
    requests: Semaphore,
}

impl Remover<'_> {
    async fn run(&self, task: Task) -> io::Result<Rest<Task>> {
        let _permit = self.requests.acquire().await;
        match task {
            Task::Empty(mut unread) => {
                let query = Query { subject: Some(Subject::TreeNames(true)), ..Query::default() };
                let listings = list(self.tree, query, &mut unread).await?;
                let (directories, files) = self.nodes.borrow_mut().sort_out(listings);
                self.remove_all(&files).await?;
                let children = self.nodes.borrow().unread(directories.clone()).into_iter().map(Task::Empty).collect();
                Ok(Rest { children, then: Some(Task::Finish(directories, unread)) })
            }
            Task::Finish(directories, unread) => {
                let emptied: Vec<_> = directories.filter_map(|index| self.nodes.borrow_mut().emptied(index)).collect();
                self.remove_all(&emptied).await?;
                Ok(Rest { children: Vec::new(), then: (!unread.is_empty()).then_some(Task::Empty(unread)) })
            }
        }
    }

    async fn remove_all(&self, mut targets: &[Target]) -> io::Result<()> {
        while !targets.is_empty() {
            let mut bytes = 0;
            let fitting = targets.iter().take(Removal::NAMES_MAX).take_while(|it| {
                bytes += it.name.name.len() + NAME_OVERHEAD_BYTES;
                bytes <= BATCH_BYTES_MAX
            });
            let batch = &targets[..fitting.count().max(1)];
            let errnos = self.tree.remove(batch.iter().map(|it| it.name.clone()).collect()).await?;
            if !(1..=batch.len()).contains(&errnos.len()) {
                return Err(io::Error::from_raw_os_error(EPROTO));
            }
            targets = &targets[errnos.len()..];
            let removed_count = errnos.iter().filter(|errno| **errno == 0).count();
            for (target, errno) in batch.iter().zip(errnos) {
                match errno {
                    0 => self.observer.removed(&|| self.path_of(target), target.name.is_directory),
                    // A name that someone else has removed or moved away is no failure.
                    ENOENT | ESTALE => {}
                    _ => self.report(target, &io::Error::from_raw_os_error(errno)),
                }
            }
            self.observer.advanced(removed_count as u64);
        }
        Ok(())
    }

    fn path_of(&self, target: &Target) -> PathBuf {
        self.nodes.borrow().path(self.path, target.parent).join(as_path(&target.name.name))
    }

    fn report(&self, target: &Target, error: &io::Error) {
        self.nodes.borrow_mut().0[target.parent].state.keeps_entries = true;
        self.observer.failed(&self.path_of(target), target.unreadable.as_ref().unwrap_or(error));
    }
}
