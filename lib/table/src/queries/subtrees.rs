//! Lists the names below a requester's top directory, in batches (decision 27).

use super::shown::Shown;
use crate::guards::access::{READ, SEARCH};
use crate::level::SUBTREES_LEVEL;
use crate::records::{Body, Inode, NameProbe};
use crate::state::View;
use crate::{Denial, Table};
use bytes::Bytes;
use holdfast_common::{InodeId, SessionId};
use holdfast_proto::Wire as _;
use holdfast_proto::meta::{Attr, Code, Kind};
use holdfast_proto::snapshots::{live, tag_of};
use holdfast_proto::volume::query::Subject;
use holdfast_proto::volume::{Query, Removal, Report, Requester, TreeEntry, TreeListing, Usage};
use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Unbounded};

/// With one more entry and a cursor, a page still fits into an ioctl.
const PAGE_BYTES_MAX: usize = 14 << 10;
/// Bounds the time for which a page keeps the table busy.
const PAGE_INODES_MAX: usize = 2048;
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

/// The listings of one answer.
struct Page<'a> {
    table: &'a Table,
    view: View<'a>,
    scope: Scope<'a>,
    sums_files: bool,
    counts_stores: bool,
    /// The `.s3` in the top, if the session does not see it.
    hidden: Option<InodeId>,
    bytes: usize,
}

impl Page<'_> {
    fn is_full(&self) -> bool {
        self.bytes >= PAGE_BYTES_MAX || self.scope.read.len() >= PAGE_INODES_MAX
    }

    fn list(&mut self, directory: Shown, cursor: &[u8]) -> Result<TreeListing, Code> {
        self.bytes += LISTING_BYTES;
        let (view, id) = (self.view, directory.inode);
        let is_denied = match self.scope.enter(view, id, READ) {
            // Two entries of an ACL may grant one permission each.
            Ok(inode) if !view.permits_strictly(self.scope.by, id, &inode, SEARCH) => !view.is_empty_directory(id),
            Ok(_) if self.sums_files && tag_of(id) == 0 => return self.list_by_name(id, cursor),
            Ok(_) => return self.list_by_cookie(directory, cursor),
            Err(denial) => denial == DENIED,
        };
        Ok(TreeListing { is_denied, ..TreeListing::default() })
    }

    fn look_up(&mut self, directory: Shown, name: &[u8]) -> TreeListing {
        self.bytes += LISTING_BYTES;
        let mut listing = TreeListing::default();
        match self.scope.enter(self.view, directory.inode, SEARCH) {
            Ok(_) => {
                if let Ok(attr) = self.view.lookup(directory.inode, name) {
                    self.add(&mut listing, name, 0, &directory.attr(attr));
                }
            }
            Err(denial) => listing.is_denied = denial == DENIED,
        }
        listing
    }

    /// Saves the lookup of each name.
    fn list_by_name(&mut self, directory: InodeId, after: &[u8]) -> Result<TreeListing, Code> {
        let (view, mut listing) = (self.view, TreeListing::default());
        let from =
            if after.is_empty() { NameProbe::before_names(directory) } else { NameProbe::new(directory, after)? };
        for (key, dentry) in view.namespace.dentries().range(Excluded(&from), Unbounded) {
            if key.inode() != directory {
                break;
            }
            self.add(&mut listing, key.name(), dentry.cookie, &view.get_attr(dentry.inode)?);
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
                let attr = directory.attr(self.view.get_attr(InodeId(entry.inode))?);
                self.add(&mut listing, &entry.name, after, &attr);
                if self.is_full() {
                    return Ok(TreeListing { next: Some(Bytes::copy_from_slice(&after.to_be_bytes())), ..listing });
                }
            }
            if page.end {
                return Ok(listing);
            }
        }
    }

    fn add(&mut self, listing: &mut TreeListing, name: &[u8], cookie: u64, attr: &Attr) {
        if self.hidden == Some(live(InodeId(attr.inode))) {
            return;
        }
        self.scope.read.push(InodeId(attr.inode));
        let is_directory = attr.kind() == Kind::Directory;
        let has_other_names = !is_directory && attr.nlink > 1;
        let store_bytes = self.counts_stores.then(|| self.table.in_store(attr)).flatten().map_or(0, |it| it.bytes);
        let usage = Usage { store_bytes, ..Usage::of(is_directory, attr.mapped_bytes, attr.size_bytes) };
        if self.sums_files && !is_directory && !has_other_names {
            return listing.unlisted.get_or_insert_default().include(usage);
        }
        let (name, usage) = (Bytes::copy_from_slice(name), Some(usage));
        let entry = TreeEntry { name, inode: attr.inode, cookie, is_directory, has_other_names, usage };
        // Its tag and length take up to three bytes.
        self.bytes += listing.entries.push_mut(entry).encoded_len() + 3;
    }
}

impl Table {
    /// Answers `tree_names` or `tree_usage`. The answer holds if no other session has buffered changes of the returned inodes.
    ///
    /// # Errors
    /// `NOT_SUPPORTED` below feature level 19, `INVALID` without a requester, `STALE` if a replica does not show the top.
    pub fn list_tree(&self, session: SessionId, query: &Query) -> Result<(Report, Vec<InodeId>), Code> {
        if self.feature_level() < SUBTREES_LEVEL {
            return Err(Code::NotSupported);
        }
        let by = query.requester.as_ref().ok_or(Code::Invalid)?;
        let top = self.shown(session, InodeId(by.top)).inode;
        if tag_of(top) == 0 && self.volume.is_replica_for(session) {
            return Err(Code::Stale);
        }
        let sums_files = matches!(query.subject, Some(Subject::TreeUsage(_)));
        let (scope, counts_stores) = (Scope::new(by, top), query.counts_stores);
        let hidden = self.store_hidden_from(session, top).map(|it| live(it.directory));
        let mut page = Page { table: self, view: self.view(), scope, sums_files, counts_stores, hidden, bytes: 0 };
        let mut report = Report { next_inode: self.next_inode().0, ..Report::default() };
        for position in &query.positions {
            let directory = self.shown(session, InodeId(position.directory));
            report.listings.push(match &position.name[..] {
                [] => page.list(directory, &position.cursor)?,
                name => page.look_up(directory, name),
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
