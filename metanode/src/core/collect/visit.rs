//! Comparison of one disk with the table, page by page. What the table does not place there is deleted; what it lacks, or has damaged, is
//! rebuilt there from the other shards of its chunk (R15).
//!
//! The floor makes both certain: a chunk below it was committed before the disk listed anything, and its shards were durable before that. Only
//! a slot may have passed on meanwhile; then the disk answers that it has what it is asked to get. Above the floor only damage is looked at.

use super::compared::{Compared, Grounds};
use super::findings::{FINDINGS_PER_DISK_MAX, Findings};
use super::scope::Scope;
use super::{Answer, PAGE_SHARDS_MAX, Question, is_ok};
use crate::core::patience::Patience;
use crate::core::rebuild::{self, Lost, ORDER_BYTES_MAX, ORDER_SHARDS_MAX};
use crate::core::sweep::{deletion, issued};
use crate::core::view::View;
use crate::sabotage::Sabotage;
use holdfast_common::proof::{Claim, ClusterSecret, ShardName};
use holdfast_common::{ChunkId, Incarnation, Nonce};
use holdfast_proto::data::{
    DamagedChunks, ListShardsRequest, ListShardsResponse, RebuildShardsRequest, SetFloorRequest, ShardSummary,
};
use holdfast_table::{HEALING_LEVEL, Member, Placed, SlotKey, Table, Wanting};
use std::collections::BTreeSet;

/// Pages after which a comparison lets the shorter ones go first.
const SHORT_PAGES_MAX: usize = 16;

/// A disk that is being compared.
#[derive(Debug)]
pub(super) struct Visit {
    /// The result so far.
    pub(super) outcome: Compared,
    pub(super) begun_ms: u64,
    /// Entries of the disk's debt when it began: only these are settled.
    pub(super) owed_entries: u64,
    /// Slots whose member the disk was.
    slots: Vec<SlotKey>,
    /// The chunks that are left, and those with reported damage, which go first.
    scope: Scope,
    damaged: Scope,
    /// The next page is to tell where damage was found.
    asks_for_damage: bool,
    /// It began only because of new damage, or a new floor besides.
    is_repair: bool,
    /// A page was read while rebuilt shards could still arrive.
    is_early: bool,
    has_ordered: bool,
    pages_count: usize,
    pub(super) stage: Stage,
}

/// A page of what the disk has.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Page {
    shards: Vec<ShardSummary>,
    /// Chunks below the floor that it covers: from behind the first one to the second.
    pub(super) range: (ChunkId, ChunkId),
    /// Its last chunk.
    last: ChunkId,
    pub(super) is_last: bool,
}

/// Differences between a page and the table.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Differences {
    orphans: Vec<ShardName>,
    /// The table's count of changes of groups when these were looked up; 0 before it knows slots that are filled again.
    looked_up: u64,
    lost: Vec<Lost>,
    /// The chunk after which the page begins, and the last one that is dealt with; `None` at the end of the disk.
    after: ChunkId,
    next: Option<ChunkId>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Stage {
    SetFloor,
    List(ChunkId),
    LookUp(Page),
    Delete(Differences),
    Rebuild(Differences),
    Settle,
}

impl Visit {
    /// `last` is the former comparison, if that still counts. `quiet_ms`: until then, shards may arrive that others have ordered.
    pub(super) fn begin(
        grounds: Grounds,
        last: Option<&Compared>,
        owed_entries: u64,
        slots: Vec<SlotKey>,
        (begun_ms, quiet_ms): (u64, u64),
    ) -> Self {
        let mut scope = last.map(|last| last.again.clone()).unwrap_or_default();
        scope.add_from(last.map(|last| last.grounds.floor).unwrap_or_default());
        let complete_ms = last.map_or(begun_ms, |last| last.complete_ms);
        let asks_for_damage = last.map_or(grounds.doubt.damage_count > 0, |last| last.has_new_damage(&grounds));
        Self {
            outcome: Compared { grounds, complete_ms, quiet_ms, ..Compared::default() },
            begun_ms,
            owed_entries,
            slots,
            scope,
            damaged: Scope::default(),
            asks_for_damage,
            is_repair: asks_for_damage && last.is_some(),
            is_early: false,
            has_ordered: false,
            pages_count: 0,
            stage: Stage::SetFloor,
        }
    }

    /// The chunks that it has not reached are left to the next comparison.
    pub(super) fn end(self, now_ms: u64, patience: &Patience) -> Compared {
        let mut outcome = self.outcome;
        outcome.again.append(self.scope);
        outcome.again.append(self.damaged);
        if self.asks_for_damage {
            outcome.again.add_from(ChunkId::default());
        }
        Compared {
            at_ms: now_ms,
            repair_ms: if self.is_repair || outcome.has_archived { now_ms.saturating_sub(self.begun_ms) } else { 0 },
            quiet_ms: if self.has_ordered { now_ms + patience.request_deadline_ms } else { outcome.quiet_ms },
            is_unfinished: outcome.is_unfinished || self.is_early,
            ..outcome
        }
    }

    /// A complete comparison of a large disk takes minutes, and may wait for hours.
    pub(super) fn can_wait(&self) -> bool {
        let repairs = self.asks_for_damage || self.damaged.start().is_some();
        self.pages_count >= SHORT_PAGES_MAX && matches!(self.stage, Stage::List(_)) && !repairs
    }

    /// After a failure, a long comparison repeats only its last page. False for a short one.
    pub(super) fn resume(&mut self) -> bool {
        self.stage = self.next_page();
        self.pages_count >= SHORT_PAGES_MAX
    }

    /// The least one goes on first.
    pub(super) fn turn(&self) -> (bool, u64) {
        (self.can_wait(), self.begun_ms)
    }

    /// New damage does not wait for the end of a long comparison.
    pub(super) fn follow_damage(&mut self, now: &Grounds) {
        if self.can_wait() && self.outcome.take_damage(now) {
            self.asks_for_damage = true;
        }
    }

    /// Without a list the whole disk is compared: now, or next time if this comparison has come far.
    fn note_damage(&mut self, list: Option<&DamagedChunks>) {
        match list {
            Some(list) => {
                list.chunks.iter().for_each(|it| self.damaged.add((ChunkId(it.saturating_sub(1)), ChunkId(*it))))
            }
            None if self.pages_count == 0 => self.scope.add_from(ChunkId::default()),
            None => {
                self.outcome.again.add_from(ChunkId::default());
                self.outcome.is_unfinished = true;
            }
        }
    }

    /// The next piece of work for a page, or the next page.
    fn go_on(&mut self, found: Differences) -> Stage {
        if !found.orphans.is_empty() {
            return Stage::Delete(found);
        }
        if !found.lost.is_empty() {
            return Stage::Rebuild(found);
        }
        self.scope.remove(found.after, found.next);
        self.damaged.remove(found.after, found.next);
        self.next_page()
    }

    fn next_page(&self) -> Stage {
        self.damaged.start().or(self.scope.start()).map_or(Stage::Settle, Stage::List)
    }

    /// Behind a barrier that was passed after the page was read. `rebuilds`: what the disk lacks is to be rebuilt now.
    pub(super) fn look_up(
        &mut self,
        table: &Table,
        disk: Member,
        rebuilds: bool,
        findings: &mut Findings,
        now_ms: u64,
        sabotage: Sabotage,
    ) {
        let Stage::LookUp(page) = &self.stage else { return };
        let (floor, is_early, mut is_left) = (self.outcome.grounds.floor, now_ms < self.outcome.quiet_ms, false);
        let dates = table.feature_level() >= HEALING_LEVEL && sabotage != Sabotage::LookUpsUndated;
        let mut found = Differences { looked_up: if dates { table.groups_version() } else { 0 }, ..Default::default() };
        let (mut whole, mut damaged_above, mut damaged_left) = (BTreeSet::new(), Vec::new(), Vec::new());
        for (name, damaged) in page.shards.iter().filter_map(|shard| Some((name_of(shard)?, shard.damaged))) {
            let is_below = name.chunk < floor;
            match table.chunks().place(&name, disk.1) {
                Placed::Here if !damaged => drop(whole.insert(name)),
                Placed::Here if !is_below => damaged_above.extend(table.chunks().live_shard(&name)),
                Placed::Here => {}
                Placed::Anywhere => {
                    self.outcome.is_unfinished |= is_below;
                    is_left = true;
                    damaged_left.extend(damaged.then_some(name.chunk));
                }
                Placed::Nowhere if is_below => found.orphans.push(name),
                Placed::Nowhere => {}
            }
        }
        let mut lost = table.chunks().lacked((disk.1, &self.slots), page.range, &whole, FINDINGS_PER_DISK_MAX);
        // In order of chunks: the next page begins behind the last one that is ordered.
        lost.extend(damaged_above);
        // Only members are compared: what a disk lacked when its slot began to leave, it lacks until the slot is filled.
        let is_covered = |chunk| chunk > page.range.0 && (page.is_last || chunk <= page.last);
        let is_outdated = |chunk| is_covered(chunk) && !table.chunks().is_former(chunk, disk.1);
        findings.note(disk.1, is_outdated, lost.iter().map(|(chunk, _)| ChunkId(chunk.chunk)).chain(damaged_left));
        let is_archived = |it: &&ShardSummary| it.is_archived && name_of(it).is_some_and(|name| whole.contains(&name));
        let archived = Vec::from_iter(page.shards.iter().filter(is_archived).map(|it| ChunkId(it.chunk)));
        findings.note_archived(disk.1, is_covered, &archived);
        self.outcome.has_archived |= !archived.is_empty();
        self.is_early |= is_early;
        if is_early || is_left || !lost.is_empty() || !archived.is_empty() {
            self.outcome.again.add((page.range.0, page.range.1.max(page.last)));
        }
        if rebuilds {
            found.lost = lost;
        } else {
            self.outcome.lacks |= !lost.is_empty();
        }
        (found.after, found.next) = (page.range.0, (!page.is_last).then_some(page.last));
        if let Some(last) = cut(&mut found.lost) {
            found.next = Some(last);
        }
        self.stage = self.go_on(found);
    }

    /// Chunks of which the disk has got its shard, by the answer to an order.
    pub(super) fn rebuilt(&self, answer: Option<&Answer>) -> impl Iterator<Item = ChunkId> {
        let (lost, results) = match (&self.stage, answer) {
            (Stage::Rebuild(found), Some(Answer::Rebuilt(done))) if is_ok(done.status) => {
                (&found.lost[..], &done.results[..])
            }
            _ => Default::default(),
        };
        lost.iter().zip(results).filter(|(_, result)| is_ok(**result)).map(|((chunk, _), _)| ChunkId(chunk.chunk))
    }

    /// Takes an answer in; false if there was none that helps on.
    pub(super) fn take(&mut self, answer: Option<Answer>) -> bool {
        let next = match (std::mem::replace(&mut self.stage, Stage::Settle), answer) {
            (Stage::SetFloor, Some(Answer::FloorSet(answer))) if is_ok(answer.status) => Some(self.next_page()),
            (Stage::List(after), Some(Answer::Listed(answer))) if is_ok(answer.status) => {
                if std::mem::take(&mut self.asks_for_damage) {
                    self.note_damage(answer.damaged.as_ref());
                }
                self.pages_count += 1;
                page(self.outcome.grounds.floor, after, answer).map(Stage::LookUp)
            }
            (Stage::Delete(found), Some(Answer::Deleted(answer))) if is_ok(answer.status) => {
                Some(self.go_on(Differences { orphans: Vec::new(), ..found }))
            }
            // The chunks behind are not kept waiting, whatever became of the order.
            (Stage::Rebuild(found), answer) => {
                let rebuilt_count = rebuilt_count(answer.as_ref());
                self.has_ordered |= answer.is_none() || rebuilt_count > 0;
                self.outcome.is_unfinished |= self.has_ordered;
                self.outcome.lacks |= rebuilt_count < found.lost.len();
                Some(self.go_on(Differences { lost: Vec::new(), ..found }))
            }
            _ => None,
        };
        let goes_on = next.is_some();
        self.stage = next.unwrap_or(Stage::Settle);
        goes_on
    }

    pub(super) fn question(
        &self,
        disk: Member,
        table: Incarnation,
        wanting: &Wanting,
        view: &impl View,
        secret: &ClusterSecret,
    ) -> Option<Question> {
        let (volume, incarnation) = (view.volume(), Incarnation::FIRST);
        Some(match &self.stage {
            Stage::SetFloor => {
                let floor = self.outcome.grounds.floor;
                let mac = secret.prove(volume, incarnation, Claim::SetFloor(floor));
                let (floor, proof) = (floor.0, Some(issued(volume, mac)));
                let store = if holdfast_proto::stores::is_store(disk.1.0) { disk.1.0 } else { 0 };
                Question::SetFloor(SetFloorRequest {
                    volume: volume.0,
                    incarnation: incarnation.0,
                    floor,
                    proof,
                    store,
                })
            }
            Stage::List(after) => Question::List(ListShardsRequest {
                disk: disk.1.0,
                volume: volume.0,
                incarnation: incarnation.0,
                after_chunk: after.0,
                max_count: PAGE_SHARDS_MAX,
            }),
            Stage::Delete(Differences { orphans, looked_up, .. }) => {
                Question::Delete(deletion((volume, table), disk.1, orphans, *looked_up, secret))
            }
            Stage::Rebuild(Differences { lost, .. }) => {
                let serves = |(node, disk): Member| view.known(|known| known.is_well(node, disk));
                let is_bare = |(chunk, _): &Lost| {
                    view.table(|table| table.chunks().is_bare(ChunkId(chunk.chunk), serves, wanting))
                };
                let urgent = lost.iter().any(is_bare);
                Question::Rebuild(RebuildShardsRequest { urgent, ..rebuild::order(disk, 0, lost, view, secret) })
            }
            Stage::LookUp(_) | Stage::Settle => return None,
        })
    }
}

/// Count of shards that an answer says are there now.
pub(super) fn rebuilt_count(answer: Option<&Answer>) -> usize {
    match answer {
        Some(Answer::Rebuilt(done)) if is_ok(done.status) => {
            done.results.iter().filter(|result| is_ok(**result)).count()
        }
        _ => 0,
    }
}

/// Leaves as many shards as one order may have. The last chunk among them if there may be more.
fn cut(lost: &mut Vec<Lost>) -> Option<ChunkId> {
    let mut bytes = 0;
    let fits = |(chunk, _): &&Lost| {
        let fits = bytes < ORDER_BYTES_MAX;
        bytes += u64::from(chunk.shard_length_bytes);
        fits
    };
    let count = lost.iter().take(ORDER_SHARDS_MAX).take_while(fits).count();
    let may_be_more = count < lost.len() || lost.len() >= ORDER_SHARDS_MAX;
    lost.truncate(count);
    lost.last().filter(|_| may_be_more).map(|(chunk, _)| ChunkId(chunk.chunk))
}

/// The page above a chunk; `None` if it makes no sense.
pub(super) fn page(floor: ChunkId, after: ChunkId, answer: ListShardsResponse) -> Option<Page> {
    let ListShardsResponse { shards, end, .. } = answer;
    let last = ChunkId(shards.last().map_or(0, |shard| shard.chunk));
    // A page that does not rise would be asked for for ever.
    if !end && last <= after {
        return None;
    }
    let highest = ChunkId(floor.0.saturating_sub(1));
    let to = if end { highest } else { last.min(highest) };
    Some(Page { shards, range: (after, to), last, is_last: end })
}

fn name_of(shard: &ShardSummary) -> Option<ShardName> {
    let (chunk, nonce) = (ChunkId(shard.chunk), Nonce(shard.nonce));
    Some(ShardName { chunk, shard: u8::try_from(shard.shard).ok()?, nonce })
}
