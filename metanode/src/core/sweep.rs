//! Deletes the shards of freed chunks, and has the table forget the chunks once every member confirmed, or has been silent for
//! [`Patience::silence_ms_max`] and owes it. Pulled, as the upkeep is; the disks of one step are asked all at once and answer one by one.
//!
//! A chunk is deleted [`FREED_CHUNK_DELAY_MS`] after it was freed, by this leader's monotonic clock (R5): a reader that
//! got its location before has had its deadline. Deleting twice is harmless, so a new leader simply starts over.

use super::backoff::DiskBackoffs;
use super::marks::Marks;
use super::patience::Patience;
use super::view::View;
use crate::sabotage::Sabotage;
use holdfast_common::limits::FREED_CHUNK_DELAY_MS;
use holdfast_common::proof::{Claim, ClusterSecret, ShardName};
use holdfast_common::{ChunkId, DiskId, GroupId, Incarnation, Nonce, Term, VolumeId};
use holdfast_proto::data::{self, DeleteShardsRequest, DeleteShardsResponse, Proof, Status};
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{ForgetChunks, MutateResponse};
use holdfast_proto::stores::is_store;
use holdfast_table::{Freed, FreedChunk, Member, OWED_LEVEL, REFUSAL_LEVEL, Table};
use std::collections::{BTreeMap, BTreeSet};

/// Pause between a leader's rounds.
pub(crate) const ROUND_INTERVAL_MS: u64 = 1_000;
/// Batches of one round: a million chunks would otherwise keep it from noticing that it leads no more.
const BATCHES_PER_ROUND_MAX: usize = 64;
/// Chunks whose partial progress is remembered; others start over when their turn comes again.
const PROGRESS_CHUNKS_MAX: usize = 64 << 10;

/// Objects of one request to a store, which deletes each with a request of its own.
const OBJECTS_MAX: usize = 256;

/// Next step of the caller.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Step {
    /// Send these requests, all at once, and tell [`Sweep::answered`] of each.
    Delete(Vec<(Member, DeleteShardsRequest)>),
    /// Propose an entry and tell [`Sweep::proposed`].
    Forget(Op),
    /// Nothing until an answer comes, or the next round is due.
    Wait,
    /// Nothing until the next round.
    Rest,
}

/// Place of a round.
#[derive(Debug, Default)]
struct Round {
    /// Chunks that were freed long enough ago.
    ripe: Freed,
    batches: usize,
}

/// Shards to delete, by disk.
#[derive(Debug, Default, PartialEq, Eq)]
struct Batch {
    incarnation: Incarnation,
    by_disk: BTreeMap<Member, Vec<ShardName>>,
}

/// Disks of one chunk.
#[derive(Debug, Default)]
struct Confirmations {
    /// Of the chunk's block group, when its disks were looked up.
    epoch: u64,
    confirmed: Vec<DiskId>,
    missing: Vec<DiskId>,
}

/// Progress of deletions in one term.
#[derive(Debug, Default)]
pub(crate) struct Sweep {
    term: Term,
    round: Option<Round>,
    /// Requests that were not answered yet.
    asked: BTreeMap<Member, Vec<ShardName>>,
    /// The freed chunks at moments of this leader's clock. The table's time would not tell: it stands still while a clock that was set back
    /// catches up.
    marks: Marks<Freed>,
    cursor: (i64, ChunkId),
    /// Chunks under way.
    under_way: BTreeMap<ChunkId, Confirmations>,
    /// Chunks that every member has confirmed, with the epoch of their block group then.
    done: Vec<(ChunkId, u64)>,
    /// Chunks that only silent members have not confirmed, and these.
    owing: (Vec<(ChunkId, u64)>, BTreeSet<DiskId>),
    feature_level: u32,
    backoff: DiskBackoffs,
    patience: Patience,
    sabotage: Sabotage,
}

impl Batch {
    fn requests(&self, volume: VolumeId, secret: &ClusterSecret) -> Vec<(Member, DeleteShardsRequest)> {
        let request = |(member, names): (&Member, &Vec<ShardName>)| {
            (*member, deletion((volume, self.incarnation), member.1, names, 0, secret))
        };
        self.by_disk.iter().map(request).collect()
    }
}

/// The request that deletes these shards on a disk, with its proof (R30). `looked_up`: see the schema; 0 for freed chunks.
pub(crate) fn deletion(
    (volume, incarnation): (VolumeId, Incarnation),
    disk: DiskId,
    names: &[ShardName],
    looked_up: u64,
    secret: &ClusterSecret,
) -> DeleteShardsRequest {
    let claim = match looked_up {
        0 => Claim::DeleteShards(&[], names),
        _ => Claim::DeleteOrphans(looked_up, names),
    };
    let mac = secret.prove(volume, Incarnation::FIRST, claim);
    let named =
        |name: &ShardName| data::ShardName { chunk: name.chunk.0, shard: name.shard.into(), nonce: name.nonce.0 };
    DeleteShardsRequest {
        disk: disk.0,
        volume: volume.0,
        incarnation: Incarnation::FIRST.0,
        table_incarnation: incarnation.0,
        chunks: Vec::new(),
        proof: Some(issued(volume, mac)),
        shards: names.iter().map(named).collect(),
        looked_up,
    }
}

/// A proof of a table's.
pub(crate) fn issued(volume: VolumeId, mac: [u8; 32]) -> Proof {
    Proof { issuer: format!("table of volume {volume}"), mac: mac.to_vec().into() }
}

impl Sweep {
    pub(crate) fn new(patience: Patience, sabotage: Sabotage) -> Self {
        Self { backoff: DiskBackoffs::new(patience), patience, sabotage, ..Self::default() }
    }

    /// Whether no freed chunk is left.
    pub(crate) fn is_idle(&self, view: &impl View) -> bool {
        self.asked.is_empty() && view.table(|table| table.freed_chunks((i64::MIN, ChunkId(0)), 1).is_empty())
    }

    /// In a new term all starts over. To be called before each round.
    pub(crate) fn follow(&mut self, term: Term) {
        if term != self.term {
            *self = Self { term, ..Self::new(self.patience, self.sabotage) };
        }
    }

    /// The next step of this round, or of a new one.
    pub(crate) fn next(&mut self, view: &impl View, secret: &ClusterSecret) -> Step {
        // A store may take any time, so rounds go on without its answer.
        if self.asked.keys().any(|member| !is_store(member.1.0)) {
            return Step::Wait;
        }
        self.feature_level = view.table(Table::feature_level);
        loop {
            if let Some(forgotten) = self.take_done() {
                return Step::Forget(Op::ForgetChunks(forgotten));
            }
            let ripe = self.go_on(view);
            let batch = ripe.and_then(|ripe| view.table(|table| self.next_batch(table, &ripe, view.now_ms())));
            let Some(batch) = batch else {
                self.round = None;
                return if self.asked.is_empty() { Step::Rest } else { Step::Wait };
            };
            if !batch.by_disk.is_empty() {
                let requests = batch.requests(view.volume(), secret);
                self.asked.extend(batch.by_disk);
                return Step::Delete(requests);
            }
        }
    }

    /// Chunks that may be deleted now; `None` at the end of the round.
    fn go_on(&mut self, view: &impl View) -> Option<Freed> {
        if self.round.is_none() {
            let ripe = self.mark(view.now_ms(), view.table(Table::freed))?;
            self.round = Some(Round { ripe, batches: 0 });
        }
        let round = self.round.as_mut().filter(|round| round.batches < BATCHES_PER_ROUND_MAX)?;
        round.batches += 1;
        Some(round.ripe.clone())
    }

    /// A disk answered, or cannot be reached.
    pub(crate) fn answered(&mut self, member: Member, answer: Option<&DeleteShardsResponse>, view: &impl View) {
        let Some(names) = self.asked.remove(&member) else { return };
        let confirmed =
            answer.is_some_and(|answer| confirms(answer.status)) || self.sabotage == Sabotage::SilenceConfirms;
        if let Some(answer) = answer.filter(|_| !confirmed) {
            let (volume, disk, detail) = (view.volume(), member.1, &answer.detail);
            tracing::warn!(%volume, %disk, status = ?answer.status(), detail, "cannot delete shards");
        }
        if let Some(answer) = answer.filter(|answer| answer.kept_count > 0) {
            // R1: not of this chunk. Collection finds it, should it be nobody's.
            let (volume, disk, kept_count) = (view.volume(), member.1, answer.kept_count);
            tracing::warn!(%volume, %disk, kept_count, "kept shards from other write attempts that have the ids of freed chunks");
        }
        self.note(member.1, &names, confirmed, view.now_ms());
    }

    /// The answer to the entry of the last step; without one the round is over.
    pub(crate) fn proposed(&mut self, answer: Option<&MutateResponse>) {
        if answer.is_none() {
            self.round = Some(Round { ripe: Freed::default(), batches: BATCHES_PER_ROUND_MAX });
        }
    }

    /// Notes the chunks that are freed, and answers those that may be deleted now.
    fn mark(&mut self, now_ms: u64, freed: Freed) -> Option<Freed> {
        self.marks.note(now_ms, freed);
        let at_once = self.sabotage == Sabotage::FreedChunksDeletedAtOnce;
        self.marks.ripe(now_ms, if at_once { 0 } else { FREED_CHUNK_DELAY_MS.into() }).cloned()
    }

    /// The next chunks to delete; `None` at the end of the list, from where the next round starts over.
    fn next_batch(&mut self, table: &Table, ripe: &Freed, now_ms: u64) -> Option<Batch> {
        let freed = table.still_freed(ripe, self.cursor, self.patience.batch_chunks_max);
        let Some(last) = freed.last() else {
            self.cursor = (0, ChunkId(0));
            return None;
        };
        self.cursor = (last.freed_ns, ChunkId(last.record.chunk));
        let mut batch = Batch { incarnation: table.configuration()?.incarnation, ..Batch::default() };
        for chunk in &freed {
            self.plan(table, chunk, &mut batch, now_ms);
        }
        Some(batch)
    }

    fn plan(&mut self, table: &Table, freed: &FreedChunk, batch: &mut Batch, now_ms: u64) {
        let chunk = ChunkId(freed.record.chunk);
        let shards = 0..u8::try_from(freed.record.slots.len()).unwrap_or(u8::MAX);
        let disks = |shard: u8| {
            table.chunks().groups().disks_of(&freed.record, shard.into()).map(move |member| (shard, member))
        };
        let members: Vec<(u8, Member)> = shards.flat_map(disks).collect();
        if !self.under_way.contains_key(&chunk) && self.under_way.len() >= PROGRESS_CHUNKS_MAX {
            self.under_way.pop_first();
        }
        let Confirmations { epoch, confirmed, missing } = self.under_way.entry(chunk).or_default();
        *epoch = table.group(GroupId(freed.record.group)).map_or(0, |group| group.epoch);
        // Slots pass on meanwhile, also to a disk that had them before, and the shard with them.
        *missing = members.iter().map(|(_, member)| member.1).filter(|disk| !confirmed.contains(disk)).collect();
        self.settle(chunk, now_ms);
        let Some(Confirmations { missing, .. }) = self.under_way.get(&chunk) else { return };
        for (shard, member) in members.iter().filter(|(_, member)| missing.contains(&member.1)) {
            let is_full =
                is_store(member.1.0) && batch.by_disk.get(member).is_some_and(|names| names.len() >= OBJECTS_MAX);
            if !self.backoff.is_paused(member.1, now_ms) && !is_full && !self.asked.contains_key(member) {
                let name = ShardName { chunk, shard: *shard, nonce: Nonce(freed.record.nonce) };
                batch.by_disk.entry(*member).or_default().push(name);
            }
        }
    }

    fn note(&mut self, disk: DiskId, names: &[ShardName], confirmed: bool, now_ms: u64) {
        if !confirmed {
            self.backoff.failed(disk, now_ms);
            return;
        }
        self.backoff.answered(disk);
        for chunk in names.iter().map(|name| name.chunk) {
            let Some(Confirmations { confirmed, missing, .. }) = self.under_way.get_mut(&chunk) else { continue };
            missing.retain(|other| other != &disk);
            confirmed.push(disk);
            if self.sabotage == Sabotage::UnconfirmedChunksForgotten {
                missing.clear();
            }
            self.settle(chunk, now_ms);
        }
    }

    /// Lets a chunk be forgotten once it waits for nobody, or for silent members alone. Of these one whose pause is over is asked
    /// once more first: it may be back.
    fn settle(&mut self, chunk: ChunkId, now_ms: u64) {
        let Some(Confirmations { epoch, missing, .. }) = self.under_way.get(&chunk) else { return };
        let is_silent = |disk: &DiskId| {
            self.backoff.is_paused(*disk, now_ms)
                && self.backoff.silent_ms(*disk, now_ms) >= self.patience.silence_ms_max()
        };
        if missing.is_empty() {
            self.done.push((chunk, *epoch));
        } else if self.feature_level >= OWED_LEVEL && missing.iter().all(is_silent) {
            self.owing.0.push((chunk, *epoch));
            self.owing.1.extend(missing);
        } else {
            return;
        }
        self.under_way.remove(&chunk);
    }

    /// Takes out the chunks that the table may forget now.
    fn take_done(&mut self) -> Option<ForgetChunks> {
        let done = std::mem::take(&mut self.done);
        if !done.is_empty() {
            return Some(self.forgetting(&done, &BTreeSet::new()));
        }
        let (owing, disks) = std::mem::take(&mut self.owing);
        (!owing.is_empty()).then(|| self.forgetting(&owing, &disks))
    }

    fn forgetting(&self, chunks: &[(ChunkId, u64)], disks: &BTreeSet<DiskId>) -> ForgetChunks {
        let epochs = chunks.iter().map(|(_, epoch)| *epoch);
        ForgetChunks {
            chunks: chunks.iter().map(|(chunk, _)| chunk.0).collect(),
            disks: disks.iter().map(|disk| disk.0).collect(),
            epochs: if self.feature_level >= REFUSAL_LEVEL { epochs.collect() } else { Vec::new() },
        }
    }
}

/// Whether this answer says that the shards are gone. The number of a status that this version does not know, which the
/// generated accessor takes for OK, confirms nothing.
fn confirms(status: i32) -> bool {
    // A deleted volume has no shards left to delete.
    matches!(Status::try_from(status), Ok(Status::Ok | Status::Dropped))
}

#[cfg(test)]
mod tests;
