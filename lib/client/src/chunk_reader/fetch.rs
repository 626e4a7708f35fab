//! Fetches parts of shards from their members, and turns to other members for what is late or missing.

use super::locality::is_rebuilt_locally;
use super::rebuild::{Fetched, pages_key};
use super::request::{Came, Request, gather, requests};
use super::{ChunkReader, Effort, ShardPart};
use crate::Error;
use crate::core::cluster::members::Member;
use crate::core::effects::Input;
use crate::runtime::within;
use bytes::Bytes;
use futures::future::{join, join_all};
use holdfast_chunk::Verified;
use holdfast_common::Backoff;
use holdfast_common::limits::PAGE_BYTES;
use holdfast_transport::Turn;
use std::time::Duration;

impl ChunkReader {
    /// Fetches parts, in their order.
    pub(super) async fn fetch(&self, parts: &[ShardPart], effort: Effort) -> Result<Vec<Verified>, Error> {
        if !parts.iter().any(ShardPart::is_excerpt) {
            return self.fetch_stored(parts, effort).await;
        }
        let (excerpts, stored): (Vec<_>, Vec<_>) = parts.iter().cloned().partition(ShardPart::is_excerpt);
        let both = Box::pin(join(self.fetch_excerpts(&excerpts, effort), self.fetch_stored(&stored, effort))).await;
        let (mut excerpts, mut stored) = (both.0?.into_iter(), both.1?.into_iter());
        Ok(parts.iter().filter_map(|part| if part.is_excerpt() { excerpts.next() } else { stored.next() }).collect())
    }

    /// Parts that fail are rebuilt, as are those that this client's zone can supply only in that way.
    async fn fetch_stored(&self, parts: &[ShardPart], effort: Effort) -> Result<Vec<Verified>, Error> {
        let places: Vec<(usize, Member)> = self.shell.with(|core, now| {
            let members = &core.cluster.members;
            let place = |part: &ShardPart| members.locate(&part.chunk, part.shard.into());
            let healthy = |part| {
                place(part).filter(|member| {
                    !members.is_doubtful(member, now) && !is_rebuilt_locally(core, &part.chunk, part.shard, now)
                })
            };
            parts.iter().enumerate().filter_map(|(index, part)| Some((index, healthy(part)?))).collect()
        });
        let requests = requests(parts, &places);
        let answers = join_all(requests.iter().map(|request| self.ask_hedged(request, effort))).await;
        let mut results = gather(parts.len(), &requests, answers);
        let failed: Vec<usize> = (0..parts.len()).filter(|index| results[*index].is_none()).collect();
        if !failed.is_empty() {
            let wanted: Vec<&ShardPart> = failed.iter().map(|index| &parts[*index]).collect();
            let was_asked = places.iter().any(|(index, _)| results[*index].is_none());
            let came = parts.iter().zip(&results).filter(|(_, pages)| pages.is_some());
            let fetched = came.map(|(part, pages)| (pages_key(part, part.shard), pages.clone())).collect();
            let rebuilt = match was_asked {
                true => self.rebuild(&wanted, fetched, effort).await?,
                false => Box::pin(self.rebuild_hedged(&wanted, fetched, effort)).await?,
            };
            for (index, rebuilt) in failed.iter().zip(rebuilt) {
                results[*index] = Some(rebuilt);
            }
        }
        Ok(results.into_iter().flatten().collect())
    }

    /// As [`Self::fetch`], page by page: each page may need other shards than its neighbours.
    pub(super) async fn salvage(&self, parts: &[ShardPart], effort: Effort) -> Result<Vec<Verified>, Error> {
        let offsets = |part: &ShardPart| (part.offset..part.offset + part.length_bytes).step_by(PAGE_BYTES as usize);
        let page = |part: &ShardPart, offset| ShardPart { offset, length_bytes: PAGE_BYTES, ..part.clone() };
        let pages = Vec::from_iter(parts.iter().flat_map(|part| offsets(part).map(move |offset| page(part, offset))));
        let mut fetched = self.fetch(&pages, effort).await?.into_iter();
        let join = |part| {
            let bytes = Bytes::from_iter(fetched.by_ref().take(offsets(part).len()).flat_map(|page| page.bytes));
            Verified { body: bytes.clone(), bytes }
        };
        Ok(parts.iter().map(join).collect())
    }

    /// Rebuilds parts whose members are being avoided. If that is late, they are asked after all: another disk may be the slow one now.
    async fn rebuild_hedged(
        &self,
        parts: &[&ShardPart],
        fetched: Fetched,
        effort: Effort,
    ) -> Result<Vec<Verified>, Error> {
        let mut rebuilding = std::pin::pin!(self.rebuild(parts, fetched, effort));
        let wait = self.hedging.lock().hedge_after();
        if let Some(rebuilt) = within(&*self.shell.runtime, wait, rebuilding.as_mut()).await {
            return rebuilt;
        }
        tokio::select! {
            biased;
            rebuilt = rebuilding => rebuilt,
            Some(fetched) = self.ask_avoided(parts, effort) => Ok(fetched),
        }
    }

    /// All parts from their own members, if none of those is dead or silent, the budget of hedges allows it, and they answer.
    async fn ask_avoided(&self, parts: &[&ShardPart], effort: Effort) -> Option<Vec<Verified>> {
        let parts: Vec<ShardPart> = parts.iter().copied().cloned().collect();
        let members: Vec<Member> = self.shell.with(|core, _| {
            let place = |part: &ShardPart| core.cluster.members.locate(&part.chunk, part.shard.into());
            parts.iter().map(|part| place(part).filter(|member| member.alive)).collect::<Option<_>>()
        })?;
        let cost_bytes = parts.iter().map(|part| part.length_bytes).fold(0, u32::saturating_add);
        if !self.hedging.lock().hedge_with(members.iter().map(|member| member.disk), cost_bytes) {
            return None;
        }
        self.ask_all(&parts, &members.into_iter().enumerate().collect::<Vec<_>>(), effort).await.into_iter().collect()
    }

    /// As [`Self::ask`]. If the answer is late and not because of the link, the parts are also rebuilt from other members, as far as
    /// the budget allows. The first result is taken and the other cancelled.
    async fn ask_hedged(&self, request: &Request<'_>, effort: Effort) -> Came {
        if request.is_for_store() {
            return Box::pin(self.ask(request, effort)).await;
        }
        let pass = self.enter(request, effort).await;
        let mut asking = std::pin::pin!(self.send(request, pass, effort));
        let cost = |(_, part, _): &(usize, &ShardPart, Member)| part.length_bytes * part.chunk.data_shards;
        let cost_bytes = request.wanted.iter().map(cost).fold(0, u32::saturating_add);
        let first_wait = self.hedging.lock().hedge_after();
        for wait in Backoff::new(first_wait, Duration::MAX) {
            if let Some(came) = within(&*self.shell.runtime, wait, asking.as_mut()).await {
                return came;
            }
            if !self.shell.network.is_receiving(request.address) && self.hedging.lock().hedge(cost_bytes) {
                break;
            }
        }
        let parts: Vec<&ShardPart> = request.wanted.iter().map(|(_, part, _)| *part).collect();
        // Boxed: it is rare, and would make every request's future large.
        let rebuilding = Box::pin(self.rebuild(&parts, Fetched::new(), Effort { turn: Turn::Now, ..effort }));
        let rebuilt = tokio::select! {
            biased;
            came = asking.as_mut() => return came,
            rebuilt = rebuilding => rebuilt,
        };
        let Ok(rebuilt) = rebuilt else { return asking.await };
        let given_up = self.hedging.lock().outrun(&request.disks().collect(), cost_bytes);
        given_up.into_iter().for_each(|disk| self.shell.put_in(Input::Outrun { disk }));
        rebuilt.into_iter().map(Some).collect()
    }
}
