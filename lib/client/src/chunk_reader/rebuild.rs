//! Rebuilding parts of shards whose members are dead, slow or damaged, from the same range of any d other shards.
//!
//! All parts of a read are rebuilt at once: each round asks, for every part, as many others as it still lacks, with one request a
//! node. There is a second round only if replacements fail, too.

use super::request::{gather, requests};
use super::{ChunkReader, Effort, ShardPart, inconsistent};
use crate::core::members::{Member, Members};
use crate::core::time::Moment;
use crate::{Error, task};
use holdfast_chunk::{Fault, OwnShard, Recovery, TooFewShards, Verified};

fn recovery(part: &ShardPart, members: &Members, now: Moment) -> Result<Recovery<Member>, Error> {
    let geometry = holdfast_chunk::geometry(&part.chunk).ok_or_else(|| inconsistent(&part.chunk))?;
    let shards = (0u8..).take(geometry.shards_count());
    let mut sources: Vec<(u8, Member)> =
        shards.filter_map(|shard| Some((shard, members.locate(&part.chunk, shard.into())?))).collect();
    // The healthy first; the part's own member again as the last, as it may only have been slow.
    sources.sort_by_key(|(shard, member)| (*shard == part.shard, members.is_doubtful(member, now)));
    Ok(Recovery::new(geometry, part.shard, OwnShard::Suspect, sources))
}

fn unreadable(part: &ShardPart, TooFewShards { read_count, .. }: TooFewShards) -> Error {
    let (chunk, needed) = (part.chunk.chunk, part.chunk.data_shards);
    Error::Unreadable(format!("chunk {chunk}: {read_count} of the {needed} shards needed can be read"))
}

impl ChunkReader {
    /// Rebuilds parts, in their order.
    pub(super) async fn rebuild(&self, parts: &[&ShardPart], effort: Effort) -> Result<Vec<Verified>, Error> {
        let mut recoveries: Vec<Recovery<Member>> = self.shell.with(|core, now| {
            parts.iter().map(|part| recovery(part, &core.members, now)).collect::<Result<_, Error>>()
        })?;
        loop {
            let (mut replacements, mut wanted, mut whose) = (Vec::new(), Vec::new(), Vec::new());
            for (index, (recovery, part)) in recoveries.iter_mut().zip(parts).enumerate() {
                for (source, shard, member) in recovery.next_reads().map_err(|error| unreadable(part, error))? {
                    wanted.push((replacements.len(), member));
                    replacements.push(ShardPart { shard, ..ShardPart::clone(part) });
                    whose.push((index, source));
                }
            }
            if replacements.is_empty() {
                return Ok(recoveries.into_iter().map(|done| done.pages().expect("it needs no more reads")).collect());
            }
            let requests = requests(&replacements, &wanted);
            let answers = task::all(requests.iter().map(|request| self.ask(request, effort))).await;
            for ((index, source), pages) in whose.into_iter().zip(gather(replacements.len(), &requests, answers)) {
                recoveries[index].answered(source, |_| pages.ok_or(Fault::Unanswered));
            }
        }
    }
}
