//! Lists the names below a requester's top directory, in batches (decision 27).

use super::shown::Shown;
use crate::guards::access::{READ, SEARCH};
use crate::level::SUBTREES_LEVEL;
use crate::records::{Body, Dentry, Inode, NameProbe};
use crate::state::{Ages, View};
use crate::{Denial, Table};
use bytes::Bytes;
use holdfast_common::{InodeId, SessionId};
use holdfast_proto::Wire as _;
use holdfast_proto::meta::{Code, Kind};
use holdfast_proto::search::term::Operation;
use holdfast_proto::search::{Facts, Grouping, Search, Term};
use holdfast_proto::snapshots::{INDEX_TAG, live, tag_of};
use holdfast_proto::storage::Storage;
use holdfast_proto::volume::query::Subject;
use holdfast_proto::volume::{GroupUsage, Query, Removal, Report, Requester, TreeEntry, TreeListing, Usage};
use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Unbounded};

/// With one more entry and a cursor, a page still fits into an ioctl.
const PAGE_BYTES_MAX: usize = 14 << 10;
/// Bounds the time for which a page keeps the table busy.
const PAGE_INODES_MAX: usize = 2048;
/// The same for a search, which often runs in the background.
const SEARCHED_INODES_MAX: usize = 512;
/// The encoding of a listing without its entries and cursor takes no more.
const LISTING_BYTES: usize = 48;
const DENIED: Denial = Denial::new(Code::NotPermitted, "the user has no permission for the directory");

/// The directories that a user reaches from the top.
pub(crate) struct Scope<'a> {
    pub(crate) by: &'a Requester,
    top: InodeId,
    /// Known to be within the top, and searchable like all directories up to it.
    searchable: BTreeSet<InodeId>,
    /// All inodes that a verdict rests on.
    read: Vec<InodeId>,
}

impl<'a> Scope<'a> {
    pub(crate) fn new(by: &'a Requester, top: InodeId) -> Self {
        Self { by, top, searchable: BTreeSet::new(), read: Vec::new() }
    }

    /// A directory for which the user has these permissions. `STALE` if it is not within the top.
    pub(crate) fn enter(&mut self, view: View<'_>, directory: InodeId, bits: u32) -> Result<Inode, Denial> {
        let (mut above, mut at, mut is_allowed) = (BTreeSet::new(), directory, true);
        while !self.searchable.contains(&at) {
            self.read.push(at);
            let inode = view.inode(at)?;
            is_allowed &= at == directory || view.permits_strictly(self.by, at, &inode, SEARCH);
            at = match inode.body {
                Body::Directory { .. } if at == self.top => break,
                // The root is its own parent.
                Body::Directory { parent, .. } if inode.nlink > 0 && above.insert(parent) => parent,
                _ => return Err(Code::Stale.into()),
            };
        }
        if is_allowed {
            self.searchable.extend(above);
        }
        let inode = view.inode(directory)?;
        if is_allowed && view.permits_strictly(self.by, directory, &inode, bits) { Ok(inode) } else { Err(DENIED) }
    }
}

/// Decides which files get an entry.
#[derive(Clone, Copy)]
enum Purpose<'a> {
    Names,
    Usage,
    Groups(Grouping),
    Search(&'a Search),
}

impl<'a> Purpose<'a> {
    fn of(query: &'a Query, storage: &Storage) -> Option<Self> {
        let is_known = |term: &Term| match &term.operation {
            Some(Operation::Class(name)) => storage.class_named(name).is_some(),
            _ => true,
        };
        let is_valid = |it: &&Search| it.encoded_len() <= Search::BYTES_MAX && it.terms.iter().all(is_known);
        Some(match query.subject {
            Some(Subject::TreeUsage(_)) => Self::Usage,
            Some(Subject::TreeGroups(_)) => Self::Groups(query.grouping?),
            Some(Subject::TreeSearch(_)) => Self::Search(query.search.as_deref().filter(is_valid)?),
            _ => Self::Names,
        })
    }
}

/// The listings of one answer.
struct Page<'a> {
    table: &'a Table,
    view: View<'a>,
    scope: Scope<'a>,
    ages: Ages<'a>,
    purpose: Purpose<'a>,
    counts_stores: bool,
    /// The `.s3` in the top, if the session does not see it.
    hidden: Option<InodeId>,
    bytes: usize,
}

impl Page<'_> {
    fn is_full(&self) -> bool {
        let inodes_max = match self.purpose {
            Purpose::Names | Purpose::Usage => PAGE_INODES_MAX,
            Purpose::Groups(_) | Purpose::Search(_) => SEARCHED_INODES_MAX,
        };
        self.bytes >= PAGE_BYTES_MAX || self.scope.read.len() >= inodes_max
    }

    fn list(&mut self, directory: Shown, cursor: &[u8]) -> Result<TreeListing, Code> {
        self.bytes += LISTING_BYTES;
        let (view, id) = (self.view, directory.inode);
        let is_denied = match self.scope.enter(view, id, READ) {
            // Two entries of an ACL may grant one permission each.
            Ok(inode) if !view.permits_strictly(self.scope.by, id, &inode, SEARCH) => !view.is_empty_directory(id),
            Ok(_) if !matches!(self.purpose, Purpose::Names) && tag_of(id) == 0 => {
                return self.list_by_name(directory, cursor);
            }
            Ok(_) => return self.list_by_cookie(directory, cursor),
            Err(denial) => denial == DENIED,
        };
        Ok(TreeListing { is_denied, ..TreeListing::default() })
    }

    fn look_up(&mut self, directory: Shown, name: &[u8]) -> Result<TreeListing, Code> {
        self.bytes += LISTING_BYTES;
        let mut listing = TreeListing::default();
        match self.scope.enter(self.view, directory.inode, SEARCH) {
            Ok(_) => {
                if let Ok(attr) = self.view.lookup(directory.inode, name) {
                    let dentry = Dentry { inode: InodeId(attr.inode), kind: attr.kind(), cookie: 0 };
                    self.add(&mut listing, directory, name, dentry)?;
                }
            }
            Err(denial) => listing.is_denied = denial == DENIED,
        }
        Ok(listing)
    }

    /// Saves the lookup of each name.
    fn list_by_name(&mut self, shown: Shown, after: &[u8]) -> Result<TreeListing, Code> {
        let (view, directory, mut listing) = (self.view, shown.inode, TreeListing::default());
        let from =
            if after.is_empty() { NameProbe::before_names(directory) } else { NameProbe::new(directory, after)? };
        for (key, dentry) in view.namespace.dentries().range(Excluded(&from), Unbounded) {
            if key.inode() != directory {
                break;
            }
            self.add(&mut listing, shown, key.name(), dentry)?;
            if self.is_full() {
                listing.next = Some(Bytes::copy_from_slice(key.name()));
                break;
            }
        }
        Ok(listing)
    }

    fn list_by_cookie(&mut self, directory: Shown, cursor: &[u8]) -> Result<TreeListing, Code> {
        let mut after = cursor.first_chunk().map_or(0, |cookie| u64::from_be_bytes(*cookie));
        let mut listing = TreeListing::default();
        loop {
            let page = self.view.read_directory(directory.inode, after, Removal::NAMES_MAX, false)?;
            for entry in page.entries {
                after = entry.cookie;
                let dentry = Dentry { inode: InodeId(entry.inode), kind: entry.kind(), cookie: after };
                self.add(&mut listing, directory, &entry.name, dentry)?;
                if self.is_full() {
                    return Ok(TreeListing { next: Some(Bytes::copy_from_slice(&after.to_be_bytes())), ..listing });
                }
            }
            if page.end {
                return Ok(listing);
            }
        }
    }

    fn add(&mut self, listing: &mut TreeListing, directory: Shown, name: &[u8], dentry: Dentry) -> Result<(), Code> {
        let is_inherited = tag_of(directory.inode) == INDEX_TAG
            && tag_of(dentry.inode) != INDEX_TAG
            && !self.view.is_top(dentry.inode);
        if is_inherited || self.hidden == Some(live(dentry.inode)) {
            return Ok(());
        }
        let inode = self.view.inode(dentry.inode)?;
        let attr = directory.attr(inode.attr(dentry.inode));
        self.scope.read.push(InodeId(attr.inode));
        let is_directory = attr.kind() == Kind::Directory;
        let has_other_names = !is_directory && attr.nlink > 1;
        let is_summed = !is_directory && !has_other_names;
        let store_bytes = self.counts_stores.then(|| self.table.in_store(&attr)).flatten().map_or(0, |it| it.bytes);
        let usage = Usage { store_bytes, ..Usage::of(is_directory, attr.mapped_bytes, attr.size_bytes) };
        let mut entry = TreeEntry {
            inode: attr.inode,
            cookie: dentry.cookie,
            is_directory,
            has_other_names,
            usage: Some(usage),
            ..TreeEntry::default()
        };
        match self.purpose {
            Purpose::Usage if is_summed => {
                listing.unlisted.get_or_insert_default().include(usage);
                return Ok(());
            }
            Purpose::Names | Purpose::Usage => {}
            Purpose::Groups(grouping) => {
                let facts = self.facts(dentry.inode, &inode);
                if is_summed {
                    self.add_to_group(listing, grouping.group_of(&facts).unwrap_or(0), usage);
                    return Ok(());
                }
                entry.facts = Some(facts.into());
            }
            Purpose::Search(search) => {
                let facts = if search.needs_facts { self.facts(dentry.inode, &inode) } else { Facts::default() };
                if !is_directory && !search.may_match(name, &facts) {
                    listing.unlisted.get_or_insert_default().inodes_count += 1;
                    return Ok(());
                }
                (entry.usage, entry.facts) = search.needs_facts.then(|| (usage, facts.into())).unzip();
            }
        }
        entry.name = Bytes::copy_from_slice(name);
        // Its tag and length take up to three bytes.
        self.bytes += listing.entries.push_mut(entry).encoded_len() + 3;
        Ok(())
    }

    fn add_to_group(&mut self, listing: &mut TreeListing, group: u32, usage: Usage) {
        match listing.groups.binary_search_by_key(&group, |it| it.group) {
            Ok(index) => listing.groups[index].usage.get_or_insert_default().include(usage),
            Err(index) => {
                self.bytes += LISTING_BYTES;
                listing.groups.insert(index, GroupUsage { group, usage: Some(usage) });
            }
        }
    }

    fn facts(&self, id: InodeId, inode: &Inode) -> Facts {
        let mut facts = Facts {
            mode: type_bits(inode.kind) | inode.mode,
            uid: inode.uid,
            gid: inode.gid,
            links_count: inode.nlink,
            size_bytes: inode.size_bytes,
            atime_ns: inode.atime_ns,
            mtime_ns: inode.mtime_ns,
            ctime_ns: inode.ctime_ns,
            is_empty: inode.is_directory() && self.view.is_empty_directory(id),
            used_ns: Some(inode.atime_ns.max(inode.mtime_ns)),
            ..Facts::default()
        };
        if inode.kind == Kind::File {
            let age = self.ages.of_inode(inode);
            (facts.is_empty, facts.used_ns) = (inode.size_bytes == 0, Some(age.used_ns));
            facts.idle_s = self.table.idle_s(id, inode, age.unused_since_ns);
            if self.counts_stores {
                let class = self.table.class_of(&inode.attr(id), facts.idle_s.unwrap_or(0));
                facts.class = class.unwrap_or_default().to_owned();
            }
        }
        facts
    }
}

fn type_bits(kind: Kind) -> u32 {
    match kind {
        Kind::Unknown => 0,
        Kind::Fifo => 0o010_000,
        Kind::CharDevice => 0o020_000,
        Kind::Directory => 0o040_000,
        Kind::BlockDevice => 0o060_000,
        Kind::File => 0o100_000,
        Kind::Symlink => 0o120_000,
        Kind::Socket => 0o140_000,
    }
}

impl Table {
    /// Answers a query that lists directories. The answer holds if no other session has buffered changes of the returned inodes.
    ///
    /// # Errors
    /// `NOT_SUPPORTED` below feature level 19, `INVALID` without a requester or for an unknown storage class.
    /// `STALE` if a replica does not show the top. `NOT_EMPTY` for a `.snapshots` in which the session sees snapshots from above.
    pub fn list_tree(&self, session: SessionId, query: &Query) -> Result<(Report, Vec<InodeId>), Code> {
        if self.feature_level() < SUBTREES_LEVEL {
            return Err(Code::NotSupported);
        }
        let by = query.requester.as_ref().ok_or(Code::Invalid)?;
        let top = self.shown(session, InodeId(by.top)).inode;
        if tag_of(top) == 0 && self.volume.is_replica_for(session) {
            return Err(Code::Stale);
        }
        // Their entries have other parents, so that a scope would leave them out.
        if tag_of(top) == INDEX_TAG && self.inherits_snapshots(session, top) {
            return Err(Code::NotEmpty);
        }
        let (purpose, ages) = (Purpose::of(query, self.storage()).ok_or(Code::Invalid)?, self.ages());
        let (scope, counts_stores) = (Scope::new(by, top), query.counts_stores);
        let hidden = self.store_hidden_from(session, top).map(|it| live(it.directory));
        let mut page = Page { table: self, view: self.view(), scope, ages, purpose, counts_stores, hidden, bytes: 0 };
        let mut report = Report { next_inode: self.next_inode().0, ..Report::default() };
        for position in &query.positions {
            let directory = self.shown(session, InodeId(position.directory));
            report.listings.push(match &position.name[..] {
                [] => page.list(directory, &position.cursor)?,
                name => page.look_up(directory, name)?,
            });
            if page.is_full() {
                break;
            }
        }
        // Otherwise a mount that keeps creating files would delay the answer forever.
        let is_new = |inode: InodeId| (1..=inode.0).contains(&query.first_new_inode);
        page.scope.read.retain(|it| !is_new(*it) || self.kind_of(*it) == Some(Kind::Directory));
        Ok((report, page.scope.read))
    }
}
