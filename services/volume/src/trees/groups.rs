//! Sums up trees by owner, group or age.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashSet};
use std::io;

use holdfast_proto::search::Grouping;
use holdfast_proto::volume::query::Subject;
use holdfast_proto::volume::{Query, Usage};

use super::{Found, Listing, Observer, Pending, Tree, Visitor, needs_table, search};

/// Counts each inode once, in trees that do not overlap.
#[derive(Default)]
pub struct GroupCounter {
    grouping: Grouping,
    counts_stores: bool,
    /// Of the top of the present tree.
    top_store_bytes: Cell<u64>,
    linked: RefCell<HashSet<(u64, u64)>>,
    totals: RefCell<BTreeMap<u32, Usage>>,
}

impl GroupCounter {
    /// With `counts_stores`, [`Usage::store_bytes`] is counted too.
    #[must_use]
    pub fn new(grouping: Grouping, counts_stores: bool) -> Self {
        Self { grouping, counts_stores, ..Self::default() }
    }

    /// Adds a tree that is named `path`.
    pub fn count<'a>(&'a self, tree: &'a dyn Tree, path: &'a [u8], observer: &'a dyn Observer) -> Pending<'a, ()> {
        Box::pin(async move {
            let Self { grouping, counts_stores, .. } = *self;
            let subject = Some(Subject::TreeGroups(true));
            let query = Query { subject, grouping: Some(grouping), counts_stores, ..Query::default() };
            self.top_store_bytes.set(if counts_stores { tree.top_store_bytes().await? } else { 0 });
            search(tree, path, &query, observer, self).await
        })
    }

    /// The usage of each group.
    #[must_use]
    pub fn totals(self) -> BTreeMap<u32, Usage> {
        self.totals.into_inner()
    }

    fn add(&self, group: u32, usage: Option<Usage>) {
        self.totals.borrow_mut().entry(group).or_default().include(usage.unwrap_or_default());
    }
}

impl Visitor for GroupCounter {
    fn visit(&self, Found { entry, .. }: Found<'_>) -> io::Result<bool> {
        let group = entry.listed.facts.as_ref().and_then(|it| self.grouping.group_of(it)).ok_or_else(needs_table)?;
        let store_bytes = self.top_store_bytes.take();
        if !entry.listed.has_other_names || self.linked.borrow_mut().insert(entry.identity) {
            self.add(group, entry.listed.usage);
            self.add(group, Some(Usage { store_bytes, ..Usage::default() }));
        }
        Ok(true)
    }

    fn sum(&self, listing: &Listing) {
        listing.groups.iter().for_each(|it| self.add(it.group, it.usage));
    }
}
