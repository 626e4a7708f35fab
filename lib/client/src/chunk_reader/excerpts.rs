//! Reads of excerpts, which a restricted credential gets instead of shared chunks (decision 12).
//!
//! Any member of the stored chunk can compute an excerpt. The one that has its first byte is asked first, and usually needs no other.

use super::locality::is_rebuilt_locally;
use super::request::Request;
use super::{ChunkReader, Effort, ShardPart};
use crate::Error;
use crate::core::Core;
use crate::core::cluster::members::Member;
use crate::core::time::Moment;
use holdfast_chunk::Verified;
use holdfast_proto::data::{ExcerptSource, ReadShardsRequest, ShardSource};
use holdfast_proto::meta::ChunkRecord;
use std::collections::BTreeSet;

/// Members that the first attempt of a read asks in turn. After these, a fresh map is the likelier remedy.
const FIRST_SERVERS_MAX: usize = 2;

impl ShardPart {
    pub(super) fn is_excerpt(&self) -> bool {
        self.chunk.excerpt.is_some()
    }

    /// The stored shard that has the first byte of this part of an excerpt. For compressed data it is an estimate.
    fn first_stored_shard(&self) -> Option<u8> {
        let excerpt = self.chunk.excerpt.as_ref()?;
        let within = (u64::from(self.offset) * u64::from(excerpt.stored_bytes))
            .checked_div(self.chunk.shard_length_bytes.into())?;
        let stored = u64::from(excerpt.stored_offset) + within;
        stored.checked_div(self.chunk.stored().shard_length_bytes.into())?.try_into().ok()
    }
}

/// The shards of a part's stored chunk with their members, the best first, and how many of them are preferred.
fn members_of(core: &Core, part: &ShardPart, now: Moment) -> (Vec<(u8, Member)>, usize) {
    let (members, first) = (&core.cluster.members, part.first_stored_shard().unwrap_or(0));
    // The id spreads the objects of a store over its servers.
    let chunk = ChunkRecord { chunk: part.chunk.chunk, ..part.chunk.stored().clone() };
    let stays_local = is_rebuilt_locally(core, &chunk, first, now);
    let is_avoided = |member: &Member| members.is_doubtful(member, now) || (stays_local && member.is_remote);
    let shards = (0u8..).take(chunk.slots.len());
    let mut all = Vec::from_iter(shards.filter_map(|shard| Some((shard, members.locate(&chunk, shard.into())?))));
    all.sort_by_key(|(shard, member)| (is_avoided(member), *shard != first, member.is_remote));
    let preferred_count = all.iter().take_while(|(_, member)| !is_avoided(member)).count();
    (all, preferred_count)
}

impl ChunkReader {
    /// The member that is asked first for a part or an excerpt, unless it is doubtful.
    pub(super) fn healthy_server(&self, part: &ShardPart) -> Option<Member> {
        self.shell.with(|core, now| {
            let first = match part.is_excerpt() {
                true => members_of(core, part, now).0.first().map(|(_, member)| *member),
                false => core.cluster.members.locate(&part.chunk, part.shard.into()),
            };
            first.filter(|member| !core.cluster.members.is_doubtful(member, now))
        })
    }

    /// Fetches parts of excerpts, in their order.
    pub(super) async fn fetch_excerpts(&self, parts: &[ShardPart], effort: Effort) -> Result<Vec<Verified>, Error> {
        let servers = self.shell.with(|core, now| Vec::from_iter(parts.iter().map(|it| members_of(core, it, now).0)));
        let mut results = vec![None; parts.len()];
        for round in 0..if effort.is_retry { usize::MAX } else { FIRST_SERVERS_MAX } {
            let missing = (0..parts.len()).filter(|index| results[*index].is_none());
            let places = Vec::from_iter(missing.filter_map(|index| Some((index, servers[index].get(round)?.1))));
            if places.is_empty() {
                break;
            }
            let answers = self.ask_all(parts, &places, effort).await;
            for (result, came) in results.iter_mut().zip(answers) {
                *result = result.take().or(came);
            }
        }
        let unreadable = || Error::Unreadable("no datanode can read a part of a shared chunk".to_owned());
        results.into_iter().map(|result| result.ok_or_else(unreadable)).collect()
    }

    /// Completes a request for parts of excerpts.
    pub(super) fn add_tickets(&self, request: &Request<'_>, message: &mut ReadShardsRequest) {
        let key_of = |salt: &[u8]| Some(self.shell.encryption.as_ref()?.key.chunk_key(salt).into_secret());
        let mut nodes = BTreeSet::new();
        for (_, part, server) in &request.wanted {
            let Some(excerpt) = &part.chunk.excerpt else { continue };
            let (mut members, preferred_count) = self.shell.with(|core, now| members_of(core, part, now));
            if server.is_store() {
                members = vec![(0, *server)];
            }
            nodes.extend(members.iter().map(|(_, member)| member.node));
            let source =
                |(shard, it): (u8, Member)| ShardSource { shard: shard.into(), disk: it.disk.0, node: it.node.0 };
            message.excerpts.push(ExcerptSource {
                ticket: excerpt.ticket.clone(),
                sources: members.into_iter().map(source).collect(),
                serving_count: preferred_count.try_into().unwrap_or(u32::MAX),
                source_key: key_of(&excerpt.salt),
                key: part.chunk.encoding.as_ref().and_then(|encoding| key_of(&encoding.salt)),
            });
        }
        message.sealed_nodes = self
            .shell
            .with(|core, _| nodes.iter().filter_map(|node| core.cluster.members.sealed_address(*node)).collect());
    }
}
