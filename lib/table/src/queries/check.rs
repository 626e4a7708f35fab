//! Walks a whole table and verifies what must hold between its trees. For tests and for `fsck`.
//!
//! The table may fill most of the memory, so trees are compared by lookups, merges and fingerprints, and are not built again.

use crate::Table;
use crate::records::{Body, HOLE};
use crate::state::{Ancestry, Check, CheckError, CheckProgress, Layer, PAGE, STEPS_COUNT, ensure, hold_owner};
use crate::tree::fingerprint;
use holdfast_common::limits::{FILE_BYTES_MAX, FIRST_COOKIE, SESSION_IN_FLIGHT_MAX};
use holdfast_common::{ChunkId, InodeFlags, InodeId};
use holdfast_proto::meta::Kind;
use holdfast_proto::snapshots::{INDEX_TAG, live, tag_of};
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included};

/// Gives the total of an inode's amounts. Both the amounts and the calls must ascend by inode.
fn totals(amounts: impl Iterator<Item = (InodeId, u64)>) -> impl FnMut(InodeId) -> u64 {
    let mut amounts = amounts.peekable();
    move |inode| {
        let reached = std::iter::from_fn(|| amounts.next_if(|(id, _)| *id <= inode));
        reached.filter(|(id, _)| *id == inode).map(|(_, amount)| amount).sum()
    }
}

/// Chunks whose references are counted in one scan, to find the one whose count is wrong.
const WINDOW_CHUNKS: usize = 1 << 20;

type Step = fn(&Table, &CheckProgress) -> Check;

/// A check resumes by the number of its step, possibly on another release: add steps only at the end.
const STEPS: [Step; STEPS_COUNT] = [
    Table::check_cookies,
    |table, _| ensure(table.ancestry_is_consistent(), || "the index of parents does not match the names".into()),
    Table::check_links,
    Table::check_inodes,
    Table::check_extents,
    Table::check_live_bytes,
    |table, progress| table.chunks.check_chunks(progress),
    |table, _| table.check_bookkeeping(),
    Table::check_quotas,
    |table, _| ensure(table.snapshots_are_consistent(), || "the records of snapshots do not match".into()),
    Table::check_trash,
    |table, _| ensure(table.extents.base().is_indexed(), || "the indexes of extents do not match them".into()),
    |table, _| {
        ensure(table.chunks.groups().index().is_indexed(), || "the indexes of block groups do not match them".into())
    },
    |table, _| table.check_sums(),
];

impl Table {
    /// Verifies every invariant between the trees. Reads everything.
    ///
    /// # Errors
    /// The first invariant that does not hold.
    pub fn check(&self) -> Result<(), CheckError> {
        self.check_with(&CheckProgress::default())
    }

    /// As [`Table::check`], from the step that `progress` has reached.
    ///
    /// # Errors
    /// Also if it is cancelled.
    pub fn check_with(&self, progress: &CheckProgress) -> Result<(), CheckError> {
        if self.configuration().is_none() {
            return ensure(self.namespace.inodes().len() == 0, || "an unconfigured table has inodes".into());
        }
        ensure(self.namespace.inodes().contains(&InodeId::ROOT), || "there is no root".into())?;
        for step in STEPS.iter().skip(progress.steps().0 as usize) {
            let outcome = step(self, progress);
            ensure(!progress.is_cancelled(), || "the check was cancelled".into()).and(outcome)?;
            progress.pass_step();
        }
        Ok(())
    }

    fn check_bookkeeping(&self) -> Check {
        self.chunks.check_inline()?;
        self.check_sessions()?;
        self.chunks.check_taken(&self.sessions)?;
        self.chunks.check_owed(self.volume.feature_level())?;
        ensure(self.chunks.holds_are_consistent(), || "export holds do not match their totals".into())
    }

    fn check_quotas(&self, progress: &CheckProgress) -> Check {
        let recount = progress.scan(self.footprints_from(InodeId(0)));
        ensure(self.quotas.add_up_to(recount), || "the usage of a quota differs from a recount".into())
    }

    fn check_trash(&self, progress: &CheckProgress) -> Check {
        let are_known =
            progress.scan(self.trash.entries_from(0)).all(|it| self.namespace.inodes().contains(&InodeId(it.inode)));
        ensure(are_known, || "the trash names a missing inode".into())?;
        ensure(self.trash.adds_up(&self.namespace), || "the size of the trash differs from a recount".into())
    }

    /// The digest says what the trees hold.
    pub(crate) fn check_sums(&self) -> Check {
        let sums = [
            ("inodes", self.namespace.inodes().sum_is_right()),
            ("dentries", self.namespace.dentries().sum_is_right()),
            ("cookies", self.namespace.cookies().sum_is_right()),
            ("extents", self.extents.base().sum_is_right()),
            ("dead intervals", self.extents.dead().0.sum_is_right()),
            ("fresh extents", self.extents.layer(Layer::Fresh).sum_is_right()),
            ("allocated pages", self.extents.allocated().0.sum_is_right()),
            ("chunks", self.chunks.all().sum_is_right()),
            ("inline chunks", self.chunks.inline().sum_is_right()),
            ("freed", self.chunks.freed().sum_is_right()),
            ("xattrs", self.namespace.xattrs().sum_is_right()),
            ("orphans", self.namespace.orphans().sum_is_right()),
            ("sessions", self.sessions.sum_is_right()),
            ("client keys", self.sessions.by_key().sum_is_right()),
            ("groups", self.chunks.groups().index().sum_is_right()),
            ("group changes", self.chunks.groups().changes().sum_is_right()),
            ("owed", self.chunks.owed().sum_is_right()),
            ("departed", self.chunks.groups().departed().sum_is_right()),
            ("chunks by group", self.chunks.by_group().sum_is_right()),
            ("replies", self.sessions.iter().all(|(_, session)| session.replies.sum_is_right())),
        ];
        let wrong = sums.iter().find(|(_, right)| !right);
        ensure(wrong.is_none(), || format!("the sum of hashes of {wrong:?} is wrong"))
    }

    fn check_cookies(&self, progress: &CheckProgress) -> Check {
        ensure(self.namespace.cookies().len() == self.namespace.dentries().len(), || {
            "dentries and cookies differ in number".into()
        })?;
        for (key, dentry) in progress.scan(self.namespace.dentries().iter()) {
            let back = self.namespace.cookies().get(&(key.inode(), dentry.cookie));
            ensure(back.as_ref() == Some(&key), || format!("{key:?} is not under its cookie {}", dentry.cookie))?;
            let parent = self.namespace.inodes().get(&key.inode()).map(|inode| inode.body);
            let next = match parent {
                Some(Body::Directory { next_cookie, .. }) => next_cookie,
                _ => return Err(CheckError(format!("{key:?} is in no directory"))),
            };
            ensure((FIRST_COOKIE..next).contains(&dentry.cookie), || format!("{key:?} has a cookie never given"))?;
        }
        Ok(())
    }

    fn check_links(&self, progress: &CheckProgress) -> Check {
        for (key, dentry) in progress.scan(self.namespace.dentries().iter()) {
            let inode = self.namespace.inodes().get(&dentry.inode);
            ensure(inode.as_ref().is_some_and(|inode| inode.kind == dentry.kind), || {
                format!("{key:?} leads to no such inode")
            })?;
            if let Some(Body::Directory { parent, .. }) = inode.map(|inode| inode.body) {
                ensure(parent == key.inode(), || {
                    format!("directory {} has another parent than its name", dentry.inode)
                })?;
            }
        }
        let subdirectories = self.namespace.dentries().iter().filter(|(_, dentry)| dentry.kind == Kind::Directory);
        let mut directories_in = totals(subdirectories.map(|(key, _)| (key.inode(), 1)));
        let mut names_of = totals(self.namespace.ancestry().named().map(|inode| (inode, 1)));
        for (id, inode) in progress.scan(self.namespace.inodes().iter()) {
            let names = names_of(id) + u64::from(id == InodeId::ROOT);
            let nlink = match inode.kind {
                Kind::Directory if names == 1 => 2 + directories_in(id),
                Kind::Directory => {
                    ensure(names == 0 && self.view().is_empty_directory(id), || {
                        format!("directory {id} has {names} names")
                    })?;
                    0
                }
                _ => names,
            };
            ensure(u64::from(inode.nlink) == nlink, || format!("inode {id} says nlink {}, has {nlink}", inode.nlink))?;
            ensure(self.namespace.orphans().contains(&id) == (nlink == 0 && !self.trash.has(id)), || {
                format!("inode {id} with nlink {nlink} as an orphan")
            })?;
        }
        let orphan = self.namespace.orphans().iter().find(|(id, ())| !self.namespace.inodes().contains(id));
        ensure(orphan.is_none(), || format!("orphan {orphan:?} is not an inode"))
    }

    fn check_inodes(&self, progress: &CheckProgress) -> Check {
        let mut pages = 0;
        for (id, inode) in progress.scan(self.namespace.inodes().iter()) {
            ensure(id.0 < self.next_inode().0, || format!("inode {id} was never given"))?;
            ensure(self.view().acls_fit(id, &inode), || format!("inode {id} contradicts its ACLs"))?;
            let body_fits = match (&inode.body, inode.kind) {
                (Body::Directory { .. }, kind) => kind == Kind::Directory,
                (Body::Symlink(target), kind) => kind == Kind::Symlink && inode.size_bytes == target.len() as u64,
                (Body::Plain, kind) => !matches!(kind, Kind::Directory | Kind::Symlink | Kind::Unknown),
            };
            ensure(body_fits, || format!("inode {id} has the body of another kind"))?;
            ensure(inode.size_bytes <= FILE_BYTES_MAX, || format!("inode {id} is too large"))?;
            pages += inode.mapped_pages;
        }
        ensure(pages == self.namespace.pages().0, || "mapped pages do not add up".into())?;
        let uncharged_pages: u64 = self.namespace.inodes().iter().map(|(_, inode)| inode.uncharged_pages()).sum();
        ensure(uncharged_pages == self.namespace.pages().1, || "uncharged pages do not add up".into())?;
        let xattr = self.namespace.xattrs().iter().find(|(key, _)| !self.namespace.inodes().contains(&key.inode()));
        ensure(xattr.is_none(), || format!("{xattr:?} belongs to no inode"))
    }

    fn check_extents(&self, progress: &CheckProgress) -> Check {
        for layer in [Layer::Base, Layer::Fresh] {
            self.check_layer(layer, progress)?;
        }
        self.check_dead()?;
        for (id, inode) in progress.scan(self.namespace.inodes().iter()) {
            let end = self.extents.live(id, 0, u64::MAX).last().map_or(0, |(offset, run)| run.end(offset));
            ensure(end == 0 || (inode.kind == Kind::File && end <= inode.size_bytes), || {
                format!("inode {id} has bytes at {end}")
            })?;
        }
        self.check_allocated()?;
        let (mut base, mut fresh) = (totals(self.pages_in(Layer::Base)), totals(self.pages_in(Layer::Fresh)));
        let mut allocated = totals(self.extents.allocated().0.iter().map(|((id, start), end)| (id, end - start)));
        let mut inodes = progress.scan(self.namespace.inodes().iter());
        let wrong = inodes.find(|(id, inode)| base(*id) + fresh(*id) + allocated(*id) != inode.mapped_pages);
        ensure(wrong.is_none(), || format!("mapped pages of {wrong:?} are wrong"))
    }

    fn check_layer(&self, layer: Layer, progress: &CheckProgress) -> Check {
        let mut last = (InodeId(0), 0);
        for ((id, offset), run) in progress.scan(self.extents.layer(layer).iter()) {
            ensure(last <= (id, offset), || format!("extents of inode {id} overlap at {offset}"))?;
            ensure(self.namespace.inodes().contains(&id), || format!("extents of inode {id}, which is not there"))?;
            ensure(self.chunks.lies_in_chunk(id, offset, run), || {
                format!("inode {id} at {offset} lies outside chunk {}", run.chunk)
            })?;
            ensure(run.length_bytes > 0, || format!("inode {id} has an empty extent at {offset}"))?;
            last = (id, run.end(offset));
        }
        Ok(())
    }

    /// For each extent, its inode and the pages that no earlier extent of the layer touches.
    fn pages_in(&self, layer: Layer) -> impl Iterator<Item = (InodeId, u64)> {
        let mut last = (InodeId(0), 0);
        self.extents.layer(layer).iter().map(move |((id, offset), run)| {
            let (last_page, end_page) = (if last.0 == id { last.1 } else { 0 }, run.end(offset).div_ceil(PAGE));
            last = (id, end_page.max(last_page));
            (id, end_page.saturating_sub((offset / PAGE).max(last_page)))
        })
    }

    /// Dead intervals are apart and not adjacent, and each fresh extent lies in one.
    fn check_dead(&self) -> Check {
        let mut last = (InodeId(0), 0);
        for ((id, from), to) in self.extents.dead().0.iter() {
            ensure(from < to && (last.0 != id || last.1 < from), || {
                format!("dead intervals of inode {id} are not apart at {from}")
            })?;
            ensure(self.namespace.inodes().contains(&id), || {
                format!("inode {id} is not there and has dead intervals")
            })?;
            last = (id, to);
        }
        let outside = self.extents.layer(Layer::Fresh).iter().find(|&((id, offset), run)| {
            let end = run.end(offset);
            !self.extents.dead().within(id, offset..end).any(|dead| dead.start <= offset && end <= dead.end)
        });
        ensure(outside.is_none(), || format!("a fresh extent outside dead intervals: {outside:?}"))
    }

    fn check_allocated(&self) -> Check {
        let mut total = 0;
        let mut last = (InodeId(0), 0);
        for ((id, start), end) in self.extents.allocated().0.iter() {
            ensure(start < end && (last.0 != id || last.1 < start), || {
                format!("allocated pages of inode {id} are not apart at page {start}")
            })?;
            let file = self.namespace.inodes().get(&id).is_some_and(|inode| inode.kind == Kind::File);
            ensure(file, || format!("inode {id} has allocated pages but is not a file"))?;
            let touching = self.extents.live(id, start * PAGE, end * PAGE).next();
            ensure(touching.is_none(), || format!("inode {id} has an extent in allocated pages: {touching:?}"))?;
            total += end - start;
            last = (id, end);
        }
        ensure(total == self.extents.allocated_pages(), || "allocated pages do not add up".into())
    }

    /// The bytes of its chunk that each extent names, and one for each chunk that export holds retain.
    fn named_bytes(&self) -> impl Iterator<Item = (ChunkId, u64)> {
        let runs = self.extents.all().chain(self.snapshots.past_extents().data_from(Default::default()));
        let retained = self.chunks.holds().retained_chunks().map(|chunk| (chunk, 1));
        runs.map(|(_, run)| (run.chunk, u64::from(run.length_bytes))).chain(retained)
    }

    fn check_live_bytes(&self, progress: &CheckProgress) -> Check {
        let stated = || {
            let inline = self.chunks.inline().iter().map(|(id, chunk)| (*id, chunk.live_bytes));
            progress.scan(self.chunks.all().iter().map(|(id, chunk)| (id, chunk.live_bytes)).chain(inline))
        };
        if fingerprint(stated()) == fingerprint(progress.scan(self.named_bytes())) {
            return Ok(());
        }
        let mut chunks = stated().map(|(id, bytes)| (id, (bytes, 0)));
        loop {
            let mut window: BTreeMap<ChunkId, (u64, u64)> = chunks.by_ref().take(WINDOW_CHUNKS).collect();
            ensure(!window.is_empty(), || "a snapshot or a hold names a chunk that is not there".into())?;
            for (id, bytes) in progress.scan(self.named_bytes()) {
                if let Some((_, counted)) = window.get_mut(&id) {
                    *counted += bytes;
                }
            }
            for (id, (said, counted)) in window {
                ensure(said == counted, || format!("chunk {id} says {said}, has {counted}"))?;
            }
        }
    }

    fn check_sessions(&self) -> Check {
        let mut reserved: u64 = self.sessions.reservations().records().map(|it| it.bytes).sum();
        let mut next_free = 0;
        let mut ranges: Vec<_> = Vec::new();
        for (id, session) in self.sessions.iter() {
            ensure(id.0 < self.sessions.next_id(), || format!("session {id} was never given"))?;
            let by_key = self.sessions.by_key().get(&session.client_key);
            ensure(by_key == Some(id), || format!("session {id} is not under its client key"))?;
            ensure(session.replies.len() <= SESSION_IN_FLIGHT_MAX + 1, || {
                format!("session {id} keeps too many replies")
            })?;
            let lowest = session.replies.first().map_or(u64::MAX, |(sequence, _)| *sequence);
            ensure(lowest >= session.acknowledged_below, || format!("session {id} keeps acknowledged replies"))?;
            ensure(session.inodes.end <= self.next_inode().0, || {
                format!("session {id} has inode numbers that were never given")
            })?;
            reserved += session.reserved_bytes;
            ranges.extend(session.chunk_ranges.iter().cloned());
        }
        ensure(self.sessions.by_key().len() == self.sessions.len(), || {
            "client keys and sessions differ in number".into()
        })?;
        ensure(reserved == self.sessions.reservations().total_bytes(), || "reservations do not add up".into())?;
        ranges.sort_by_key(|range| range.start);
        for range in ranges {
            ensure(range.start >= next_free && range.start < range.end, || format!("chunk range {range:?} overlaps"))?;
            next_free = range.end;
            ensure(range.end <= self.next_chunk().0, || format!("chunk range {range:?} was never given"))?;
            let known = self.chunks.all().range(Included(&ChunkId(range.start)), Excluded(&ChunkId(range.end))).next();
            ensure(known.is_none(), || format!("chunk {known:?} is used and still reserved"))?;
        }
        Ok(())
    }

    fn snapshot_holds_are_consistent(&self) -> bool {
        self.volume.snapshot_holds.iter().all(|it| {
            self.snapshots.get(it.snapshot).is_some() && hold_owner(it).is_none_or(|owner| self.has_session(owner))
        })
    }

    fn snapshots_are_consistent(&self) -> bool {
        if !self.snapshots.is_indexed() {
            return false;
        }
        let (mut held, mut last) = (BTreeMap::<u64, u64>::new(), (InodeId(0), 0));
        let are_extents_valid = self.snapshots.past_extents().runs().iter().all(|((layer, offset), run)| {
            *held.entry(tag_of(layer)).or_default() += if run.chunk == HOLE { 0 } else { run.length_bytes.into() };
            std::mem::replace(&mut last, (layer, run.end(offset))) <= (layer, offset)
                && (run.chunk == HOLE || self.chunks.lies_in_chunk(live(layer), offset, run))
        });
        let is_marked = |id| {
            self.namespace
                .inodes()
                .get(&InodeId(id))
                .is_some_and(|it| it.flags.contains(InodeFlags::SNAPSHOTS) && it.nlink > 0)
        };
        are_extents_valid
            && self.snapshot_holds_are_consistent()
            && self.snapshots.schedules().all(|it| is_marked(it.directory) || self.replica().is_some())
            && self.snapshots.starting_at(0).all(|it| {
                it.held_bytes == held.get(&(it.id & INDEX_TAG)).copied().unwrap_or(0)
                    && it.id <= self.volume.last_snapshot
                    && (it.is_deleted || it.is_detached() != is_marked(it.directory))
            })
    }

    fn ancestry_is_consistent(&self) -> bool {
        let mut derived = Ancestry::default();
        self.quotas.directories().for_each(|directory| derived.count_scope(directory, 1));
        self.sessions
            .iter()
            .filter_map(|(_, session)| session.owner.as_ref())
            .for_each(|owner| derived.count_session(owner, 1));
        self.namespace.ancestry_matches(&derived, self.locks.records().map(|it| InodeId(it.inode)))
    }
}
