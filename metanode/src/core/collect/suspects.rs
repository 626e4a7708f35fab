//! Objects that a datanode could not read from a store. It cannot tell a loss from a read that has raced with a deletion, so the
//! leader has the live ones read again, until they are readable or freed.

use super::findings::FINDINGS_PER_DISK_MAX;
use super::{Answer, Collector, Question, is_ok};
use crate::core::patience::PAUSE_MS_MIN;
use crate::core::rebuild::{self, Lost, ORDER_SHARDS_MAX};
use crate::core::view::View;
use holdfast_common::proof::ClusterSecret;
use holdfast_common::{Backoff, ChunkId, DiskId};
use holdfast_proto::data::Status;
use holdfast_proto::store::Loss;
use holdfast_proto::stores::is_store;
use holdfast_table::{Member, Table};
use std::collections::BTreeMap;

/// Objects that one table follows. Each costs a request per minute while it is unreadable.
const SUSPECTS_MAX: usize = 128;

/// A chunk, and the offset of a page that could not be read.
type Page = (ChunkId, u32);

#[derive(Debug)]
struct Suspect {
    store: Member,
    /// The last conclusive answer.
    verdict: Option<Status>,
    due_ms: u64,
    pauses: Backoff,
}

impl Suspect {
    fn fault(&self) -> Option<Status> {
        self.verdict.filter(|it| *it != Status::Ok)
    }
}

#[derive(Debug, Default)]
pub(super) struct Suspects {
    by_page: BTreeMap<Page, Suspect>,
    /// The requests that are under way.
    asked: BTreeMap<Member, Vec<Page>>,
}

impl Suspects {
    pub(super) fn is_empty(&self) -> bool {
        self.by_page.is_empty()
    }

    fn faults(&self, store: DiskId) -> impl Iterator<Item = (ChunkId, Status)> {
        let of_store = self.by_page.iter().filter(move |(_, it)| it.store.1 == store);
        of_store.filter_map(|((chunk, _), it)| Some((*chunk, it.fault()?)))
    }
}

/// The object of a chunk, if the volume needs it from this store.
fn needed(table: &Table, store: Member, chunk: ChunkId) -> Option<Lost> {
    let record = table.chunk_record(chunk).filter(|_| table.chunks().is_live(chunk))?;
    let is_there = table.chunks().groups().disks_of(&record, 0).any(|member| member == store);
    is_there.then_some((record, 0))
}

impl Collector {
    fn stores(&self) -> Vec<Member> {
        self.disks.1.iter().copied().filter(|member| is_store(member.1.0)).collect()
    }

    /// Forgets the objects that are freed or readable, and takes those that the volume manager names.
    pub(super) fn note_suspects(&mut self, view: &impl View) {
        let (now_ms, is_needed) = (view.now_ms(), |store, chunk| view.table(|it| needed(it, store, chunk).is_some()));
        let is_cleared = |it: &Suspect| it.verdict == Some(Status::Ok) && now_ms >= it.due_ms;
        self.suspects.by_page.retain(|(chunk, _), it| !is_cleared(it) && is_needed(it.store, *chunk));
        for store in self.stores() {
            for named in view.known(|known| known.suspects(store.1.0, view.volume())) {
                let (chunk, pauses) =
                    (ChunkId(named.chunk), Backoff::from_ms(PAUSE_MS_MIN, self.patience.pause_ms_max));
                let is_known = self.suspects.faults(store.1).any(|(known, _)| known == chunk);
                if self.suspects.by_page.len() < SUSPECTS_MAX && !is_known && is_needed(store, chunk) {
                    let new = Suspect { store, verdict: None, due_ms: now_ms, pauses };
                    self.suspects.by_page.entry((chunk, named.offset)).or_insert(new);
                }
            }
        }
    }

    /// The request for the objects of one store that are due.
    pub(super) fn inquire(&mut self, view: &impl View, secret: &ClusterSecret) -> Option<(Member, Question)> {
        let is_due =
            |it: &Suspect| it.due_ms <= view.now_ms() && view.known(|known| known.is_well(it.store.0, it.store.1));
        let due = || self.suspects.by_page.iter().filter(|(_, it)| is_due(it) && !self.asked.contains(&it.store));
        let store = due().min_by_key(|(_, it)| it.due_ms)?.1.store;
        let of_store = due().filter(|(_, it)| it.store == store).take(ORDER_SHARDS_MAX);
        let with_object = |page: &Page| Some((view.table(|table| needed(table, store, page.0))?, *page));
        let (lost, pages): (Vec<Lost>, Vec<Page>) = of_store.filter_map(|(page, _)| with_object(page)).unzip();
        let mut request = rebuild::order(store, 0, &lost, view, secret);
        request.shards.iter_mut().zip(&pages).for_each(|(shard, page)| shard.suspect_offset = page.1);
        self.suspects.asked.insert(store, pages);
        Some((store, Question::Rebuild(request)))
    }

    /// Returns false if the answer is not to [`Self::inquire`].
    pub(super) fn take_verdicts(&mut self, store: Member, answer: Option<&Answer>, view: &impl View) -> bool {
        let Some(pages) = self.suspects.asked.remove(&store) else { return false };
        let results = match answer {
            Some(Answer::Rebuilt(done)) if is_ok(done.status) => &done.results[..],
            _ => &[],
        };
        let was_whole = self.suspects.faults(store.1).next().is_none();
        for (index, page @ (chunk, _)) in pages.into_iter().enumerate() {
            let Some(suspect) = self.suspects.by_page.get_mut(&page) else { continue };
            suspect.due_ms = view.now_ms() + suspect.pauses.next_ms();
            match results.get(index).and_then(|it| Status::try_from(*it).ok()) {
                Some(Status::Ok) => {
                    // Datanodes go on naming it for a while.
                    (suspect.verdict, suspect.due_ms) =
                        (Some(Status::Ok), view.now_ms() + self.patience.mark_interval_ms);
                    self.findings.mend(store.1, chunk);
                    _ = self.findings.archived.get_mut(&store.1).map(|chunks| chunks.remove(&chunk));
                }
                fault @ Some(Status::NotFound | Status::Corrupt | Status::Archived) => suspect.verdict = fault,
                _ => {}
            }
        }
        // The cause may have struck other objects, which a complete comparison finds.
        if was_whole && self.suspects.faults(store.1).next().is_some() {
            self.compared.remove(&store.1);
            self.visits.remove(&store);
        }
        true
    }

    /// The objects that the volume needs and cannot read, as reads and comparisons have found them.
    pub(crate) fn losses(&self, view: &impl View) -> Vec<Loss> {
        let loss = |(_, store): Member| {
            let (mut faults, mut is_partial) = (BTreeMap::new(), false);
            for (found, fault) in [(&**self.wanting(), Status::NotFound), (&self.findings.archived, Status::Archived)] {
                is_partial |= found.get(&store).is_some_and(|chunks| chunks.len() >= FINDINGS_PER_DISK_MAX);
                faults.extend(found.get(&store).into_iter().flatten().map(|chunk| (*chunk, fault)));
            }
            faults.extend(self.suspects.faults(store));
            view.table(|table| faults.retain(|chunk, _| table.chunks().is_live(*chunk)));
            let [missing_count, damaged_count, archived_count] = [Status::NotFound, Status::Corrupt, Status::Archived]
                .map(|fault| faults.values().filter(|it| **it == fault).count() as u64);
            (!faults.is_empty()).then_some(Loss {
                store: store.0,
                missing_count,
                damaged_count,
                archived_count,
                is_partial,
            })
        };
        self.stores().into_iter().filter_map(loss).collect()
    }
}
