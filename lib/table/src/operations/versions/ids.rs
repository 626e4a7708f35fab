//! Gives a new version ID to a file that arrives at a key which has its present one.
//!
//! A file keeps its ID when it leaves a key if it has other names, or is too large to be copied at once.

use super::Plan;
use super::histories::shown_version;
use crate::queries::bucket::Store;
use crate::{Outcome, Table};
use holdfast_common::InodeId;
use holdfast_proto::meta::Kind;
use holdfast_proto::object::Versioning;
use std::collections::{BTreeMap, BTreeSet};

/// The versions that one entry searches for IDs. Any further one is assumed to match.
const SEARCHED_MAX: usize = 4096;

impl Table {
    /// Must precede a link, or a restore from the trash.
    pub(crate) fn before_arrival(
        &mut self,
        store: Option<Store>,
        id: InodeId,
        (parent, name): (InodeId, &[u8]),
        now_ns: i64,
    ) -> Outcome<()> {
        let store = store.filter(|it| it.versioning != Versioning::Unversioned && self.kind_of(id) == Some(Kind::File));
        let Some((store, key)) = store.and_then(|it| Some((it, self.key_at(parent, name)?))) else { return Ok(()) };
        let clashing = self.prepare_arrivals(store, &[(id, key)], &BTreeMap::new(), now_ns)?;
        clashing.into_iter().try_for_each(|id| self.part_from_versions(store, id, now_ns))
    }

    /// The files that need [`Self::part_from_versions`]. Answers `UNAVAILABLE` until that has little left to do.
    /// `left` has the files that the same entry adds to histories.
    pub(super) fn prepare_arrivals(
        &mut self,
        store: Store,
        arriving: &[(InodeId, String)],
        left: &BTreeMap<&str, InodeId>,
        now_ns: i64,
    ) -> Outcome<BTreeSet<InodeId>> {
        let (mut clashing, mut searched_count) = (BTreeSet::new(), 0);
        for (id, key) in arriving {
            let entry = self.view().key_entry(*id)?;
            let shown = shown_version(&entry);
            let former = left.get(&key[..]).and_then(|it| self.view().key_entry(*it).ok());
            // A write has given it an ID that no history has.
            let history = if entry.is_modified { None } else { self.history(store, key) };
            let matches = |(_, older)| {
                searched_count += 1;
                searched_count > SEARCHED_MAX || self.view().stored_record(older).version == shown
            };
            if former.is_some_and(|it| shown_version(&it) == shown)
                || history.is_some_and(|it| self.versions_in(it).any(matches))
            {
                clashing.insert(*id);
            }
        }
        if !clashing.is_empty() && self.scratch.batch_ns.is_none() {
            let kept: BTreeSet<_> = left.values().copied().collect();
            let is_shared = |id: &InodeId| kept.contains(id) || !self.stored_names(store, *id).stored.is_empty();
            let shared = Vec::from_iter(clashing.iter().copied().filter(is_shared));
            self.beyond_quotas(|table| table.stage_copies(store, &shared, now_ns))?;
        }
        Ok(clashing)
    }

    fn stored_names(&self, store: Store, id: InodeId) -> Plan {
        let stored = self.entries_of(id).filter(|it| self.namespace.ancestry().is_within(it.0, store.directory));
        Plan { keys: Vec::new(), stored: stored.collect() }
    }

    /// Gives the file a new ID. Where it is an older version too, a copy keeps the former one.
    pub(super) fn part_from_versions(&mut self, store: Store, id: InodeId, now_ns: i64) -> Outcome<()> {
        let plan = self.stored_names(store, id);
        if !plan.stored.is_empty() {
            self.leave_copy(store, id, plan, now_ns)?;
        }
        self.renew_version(id, now_ns)
    }
}
