//! Rebuilding parts of shards whose members are dead, slow or damaged, from the same range of any d other shards.
//!
//! All parts of a read are rebuilt at once: each round asks, for every part, as many others as it still lacks, with one request a
//! node. There is a second round only if replacements fail, too. Pages that several parts need are read once.

use super::{ChunkReader, Effort, ShardPart, inconsistent};
use crate::Error;
use crate::core::cluster::members::{Member, Members};
use crate::core::time::Moment;
use holdfast_chunk::{Fault, OwnShard, Recovery, TooFewShards, Verified};
use std::collections::BTreeMap;

/// Chunk, shard, offset and length.
type PagesKey = (u64, u8, u32, u32);
/// The pages that a read has asked for; `None` if they did not come.
pub(super) type Fetched = BTreeMap<PagesKey, Option<Verified>>;

/// Names the part's range in some shard of its chunk.
pub(super) fn pages_key(part: &ShardPart, shard: u8) -> PagesKey {
    (part.chunk.chunk, shard, part.offset, part.length_bytes)
}

fn recovery(part: &ShardPart, members: &Members, now: Moment) -> Result<Recovery<Member>, Error> {
    let geometry = holdfast_chunk::geometry(&part.chunk).ok_or_else(|| inconsistent(&part.chunk))?;
    let shards = (0u8..).take(geometry.shards_count());
    let mut sources: Vec<(u8, Member)> =
        shards.filter_map(|shard| Some((shard, members.locate(&part.chunk, shard.into())?))).collect();
    // The healthy first, beginning in this client's zone; the part's own member again as the last, as it may only have been slow.
    sources.sort_by_key(|(shard, member)| (*shard == part.shard, members.is_doubtful(member, now), member.is_remote));
    Ok(Recovery::new(geometry, part.shard, OwnShard::Suspect, sources))
}

fn unreadable(part: &ShardPart, TooFewShards { read_count, .. }: TooFewShards) -> Error {
    let (chunk, needed) = (part.chunk.chunk, part.chunk.data_shards);
    Error::Unreadable(format!("chunk {chunk}: {read_count} of the {needed} shards needed can be read"))
}

impl ChunkReader {
    /// Rebuilds parts, in their order. Pages in `fetched` are not read again.
    pub(super) async fn rebuild(
        &self,
        parts: &[&ShardPart],
        mut fetched: Fetched,
        effort: Effort,
    ) -> Result<Vec<Verified>, Error> {
        let mut recoveries: Vec<Recovery<Member>> = self.shell.with(|core, now| {
            parts.iter().map(|part| recovery(part, &core.cluster.members, now)).collect::<Result<_, Error>>()
        })?;
        loop {
            let (mut replacements, mut wanted, mut whose) = (Vec::new(), Vec::new(), Vec::new());
            for (index, (recovery, part)) in recoveries.iter_mut().zip(parts).enumerate() {
                for (source, shard, member) in recovery.next_reads().map_err(|error| unreadable(part, error))? {
                    let key = pages_key(part, shard);
                    whose.push((index, source, key));
                    if let std::collections::btree_map::Entry::Vacant(unasked) = fetched.entry(key) {
                        unasked.insert(None);
                        wanted.push((replacements.len(), member));
                        replacements.push(ShardPart { shard, ..ShardPart::clone(part) });
                    }
                }
            }
            if whose.is_empty() {
                return Ok(recoveries.into_iter().map(|done| done.pages().expect("it needs no more reads")).collect());
            }
            let answers = self.ask_all(&replacements, &wanted, effort).await;
            let keys = replacements.iter().map(|part| pages_key(part, part.shard));
            fetched.extend(keys.zip(answers));
            for (index, source, key) in whose {
                recoveries[index].answered(source, |_| fetched[&key].clone().ok_or(Fault::Unanswered));
            }
        }
    }
}
