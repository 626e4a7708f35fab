//! Finds the files that a purge rule takes, and moves them to the trash. The table checks each again (decision 42).

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use holdfast_client::{Error, FileSystem};
use holdfast_common::InodeId;
use holdfast_proto::bucket::STORE;
use holdfast_proto::meta::Code;
use holdfast_proto::search::term::Operation;
use holdfast_proto::search::{Bounds, Fact, Search};
use holdfast_proto::volume::query::Subject;
use holdfast_proto::volume::{PurgeRule, Query, Removal, RemovedName, Remover, Usage};
use nix::libc::ENOSPC;

use super::session::{failure, root_below};
use super::{Found, Observer, Pending, SessionTree, Visitor, search};

/// One rule among those of a volume.
#[derive(Clone, Copy)]
pub struct Purge<'a> {
    /// A session with an administrator's rights.
    pub fs: &'a FileSystem,
    /// It need not be set yet.
    pub rule: PurgeRule,
    /// The directories of the others are left out.
    pub rules: &'a [PurgeRule],
}

/// The result of a purge.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Purged {
    /// Names that went to the trash.
    pub count: u64,
    /// The trash could not keep some others.
    pub is_paused: bool,
}

/// Passes on the files that are due.
struct Due<'a> {
    purge: Purge<'a>,
    files: &'a dyn Visitor,
}

impl Visitor for Due<'_> {
    fn visit(&self, found: Found<'_>) -> io::Result<bool> {
        let listed = &found.entry.listed;
        if !listed.is_directory {
            return self.files.visit(found);
        }
        let is_store = found.parent == InodeId::ROOT.0 && listed.name == STORE;
        Ok(found.depth == 0 || !(is_store || self.purge.rules.iter().any(|it| it.directory == listed.inode)))
    }

    fn flush(&self) -> Pending<'_, ()> {
        self.files.flush()
    }
}

impl<'a> Purge<'a> {
    /// Visits the files that are due `ahead_s` from now, unless they are used meanwhile. The directory is named `path`.
    pub fn visit_due(
        self,
        path: &'a [u8],
        ahead_s: u64,
        observer: &'a dyn Observer,
        files: &'a dyn Visitor,
    ) -> Pending<'a, ()> {
        Box::pin(async move {
            let idle_s = self.rule.unused_s.saturating_sub(ahead_s).try_into().unwrap_or(i64::MAX);
            let terms = vec![Operation::Bounds(Bounds::of(Fact::Idle, idle_s, i64::MAX)).into()];
            let (subject, wanted) = (Some(Subject::TreeSearch(true)), Search { terms, needs_facts: true });
            let query = Query { subject, search: Some(wanted.into()), ..Query::default() };
            let tree = SessionTree::of_directory(self.fs, InodeId(self.rule.directory)).await?;
            search(&tree, path, &query, observer, &Due { purge: self, files }).await
        })
    }

    /// The same files, summed by the user ID of their owner.
    pub fn count_due(self, ahead_s: u64, observer: &'a dyn Observer) -> Pending<'a, BTreeMap<u32, Usage>> {
        Box::pin(async move {
            let owners = Owners::default();
            self.visit_due(b".", ahead_s, observer, &owners).await?;
            Ok(owners.0.into_inner())
        })
    }

    /// Moves the files that are due to the trash.
    pub fn run(self) -> Pending<'a, Purged> {
        Box::pin(async move {
            let mover = Mover { purge: self, names: RefCell::default(), outcome: Cell::default() };
            self.visit_due(b".", 0, &Unobserved, &mover).await?;
            Ok(mover.outcome.get())
        })
    }
}

#[derive(Default)]
struct Owners(RefCell<BTreeMap<u32, Usage>>);

impl Visitor for Owners {
    fn visit(&self, Found { entry, .. }: Found<'_>) -> io::Result<bool> {
        let uid = entry.listed.facts.as_ref().map_or(0, |it| it.uid);
        self.0.borrow_mut().entry(uid).or_default().include(entry.listed.usage.unwrap_or_default());
        Ok(false)
    }
}

struct Mover<'a> {
    purge: Purge<'a>,
    names: RefCell<Vec<RemovedName>>,
    outcome: Cell<Purged>,
}

impl Visitor for Mover<'_> {
    fn visit(&self, Found { parent, entry, .. }: Found<'_>) -> io::Result<bool> {
        let (name, inode) = (entry.listed.name.clone(), entry.listed.inode);
        self.names.borrow_mut().push(RemovedName { parent, name, inode, is_directory: false });
        Ok(false)
    }

    fn flush(&self) -> Pending<'_, ()> {
        Box::pin(async move {
            for names in self.names.take().chunks(Removal::NAMES_MAX) {
                let removal = Removal {
                    names: names.to_vec(),
                    requester: root_below(InodeId(self.purge.rule.directory)),
                    remover: Some(Remover { pid: std::process::id(), program: "holdfast-purge".into() }),
                    is_purge: true,
                    inodes_in_use: Vec::new(),
                };
                let errnos = match self.purge.fs.remove_names(removal).await {
                    Err(Error::Refused { code: Code::NoSpace, .. }) => vec![ENOSPC],
                    errnos => errnos.map_err(failure)?,
                };
                self.outcome.update(|Purged { count, is_paused }| Purged {
                    count: count + errnos.iter().filter(|it| **it == 0).count() as u64,
                    is_paused: is_paused || errnos.contains(&ENOSPC),
                });
            }
            Ok(())
        })
    }
}

/// For a walk that nobody watches. An administrator is denied no directory.
pub struct Unobserved;

impl Observer for Unobserved {
    fn advanced(&self, _: u64) {}

    fn removed(&self, _: &dyn Fn() -> PathBuf, _: bool) {}

    fn failed(&self, _: &Path, _: &io::Error) {}
}
