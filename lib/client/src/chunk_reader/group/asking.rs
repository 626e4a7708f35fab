//! Loads parts from their homes, and verifies them against the checksums of a datanode. Whatever fails goes to the datanodes.

use super::{Group, Peer};
use crate::Error;
use crate::chunk_reader::disk::{Disk, Filled, Loaded};
use crate::chunk_reader::request::{Request, requests};
use crate::chunk_reader::{ChunkReader, Effort, ShardPart};
use crate::core::cluster::members::Member;
use crate::runtime::within;
use bytes::Bytes;
use futures::future::{try_join, try_join_all};
use holdfast_cache::group::{Failure, Span};
use holdfast_chunk::Verified;
use holdfast_common::limits::PAGE_BYTES;
use holdfast_metrics::{Layer, Stopwatch, count_bytes};
use holdfast_proto::peer::{Outcome, Pages, PeerRequest, PeerResponse, Purpose};
use holdfast_proto::stores::STORE_TIMEOUT;
use holdfast_transport::Answer;
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

/// A member may be waiting for a datanode, so after this time it is only asked for a sign of life.
const PING_INTERVAL: Duration = Duration::from_millis(100);
/// The longest wait for a member that gives such signs, unless the data is in a store.
const PATIENCE: Duration = Duration::from_secs(10);

/// Parts of one span. The request names the datanode that has their checksums.
struct Errand<'a> {
    span: Span,
    home: Peer,
    request: Request<'a>,
    effort: Effort,
}

/// A member has not delivered. It is named if it is at fault provided that the datanodes deliver.
type Missed = Option<Peer>;

impl ChunkReader {
    /// Loads parts, in their order. With [`Purpose::Warm`], those of other members stay there and are left out.
    pub(in crate::chunk_reader) async fn load_in_group(
        &self,
        (disk, group): (&Disk, &Group),
        parts: &[ShardPart],
        effort: Effort,
        purpose: Purpose,
    ) -> Result<Loaded, Error> {
        let errands = self.errands((disk, group), parts, effort, purpose);
        let mut is_own = vec![true; parts.len()];
        errands.iter().flat_map(|it| &it.request.wanted).for_each(|(index, ..)| is_own[*index] = false);
        let own = Vec::from_iter((0..parts.len()).filter(|index| is_own[*index]));
        let own_parts = Vec::from_iter(own.iter().map(|index| parts[*index].clone()));
        let runs = try_join_all(errands.iter().map(|it| self.run_errand((disk, group), it, purpose)));
        let (others, (loaded, mut filled)) = try_join(runs, self.load_here((disk, group), &own_parts, effort)).await?;
        let mut all = BTreeMap::from_iter(own.into_iter().zip(loaded));
        for (errand, (loaded, more)) in errands.iter().zip(others) {
            all.extend(errand.request.wanted.iter().map(|(index, ..)| *index).zip(loaded));
            filled.include(&more);
        }
        count_bytes(Layer::CacheGroup, "hit", filled.peer_bytes);
        let mut traffic = group.traffic.lock();
        traffic.local_bytes += filled.hit_bytes as u64;
        traffic.peer_bytes += filled.peer_bytes as u64;
        Ok((all.into_values().collect(), filled))
    }

    /// A retry asks nobody, and neither does a read whose checksums are on a disk that is out of reach.
    fn errands<'a>(
        &self,
        (disk, group): (&Disk, &Group),
        parts: &'a [ShardPart],
        effort: Effort,
        purpose: Purpose,
    ) -> Vec<Errand<'a>> {
        let is_wanted = |part: &ShardPart| !effort.is_retry && (purpose == Purpose::Warm || !disk.contains(part));
        let mut by_span: BTreeMap<Span, Vec<(usize, Member)>> = BTreeMap::new();
        for (index, part) in parts.iter().enumerate().filter(|(_, part)| is_wanted(part)) {
            let span = Span::new(part.chunk.chunk, part.chunk.nonce, part.shard, part.offset);
            by_span.entry(span).or_default().extend(self.healthy_server(part).map(|server| (index, server)));
        }
        let (state, mut errands) = (group.state(), Vec::new());
        for (span, wanted) in by_span {
            let Some(home) = state.home(span) else { continue };
            errands.extend(requests(parts, &wanted).into_iter().map(|request| Errand { span, home, request, effort }));
        }
        // The reader needs the first parts first.
        errands.sort_by_key(|it| it.request.wanted[0].0);
        errands
    }

    async fn run_errand(
        &self,
        (disk, group): (&Disk, &Group),
        errand: &Errand<'_>,
        purpose: Purpose,
    ) -> Result<Loaded, Error> {
        let mut asked = Box::pin(self.ask_home(group, errand, errand.home, purpose)).await;
        // All readers turn to the same next home, which fetches the data once.
        let next = matches!(asked, Err(None)).then(|| group.state().home(errand.span)).flatten();
        if let Some(next) = next.filter(|it| *it != errand.home) {
            asked = Box::pin(self.ask_home(group, errand, next, purpose)).await;
        }
        let suspect = match asked {
            Ok(loaded) => return Ok(loaded),
            Err(suspect) => suspect,
        };
        count_bytes(Layer::CacheGroup, "miss", errand.request.length_bytes as usize);
        let parts = Vec::from_iter(errand.request.wanted.iter().map(|(_, part, _)| (*part).clone()));
        let loaded = self.load_here((disk, group), &parts, errand.effort).await?;
        suspect.into_iter().for_each(|peer| group.blame(peer, Failure::Unable));
        Ok(loaded)
    }

    async fn ask_home(
        &self,
        group: &Group,
        errand: &Errand<'_>,
        home: Peer,
        purpose: Purpose,
    ) -> Result<Loaded, Missed> {
        if purpose != Purpose::Warm {
            return self.read_from_group(group, errand, home).await;
        }
        let (response, _) = self.ask_peer(group, home, errand, purpose).await?;
        group.note_warmed(home, &response);
        let fetched_bytes = response.fetched_bytes.min(errand.request.length_bytes.into());
        Ok((Vec::new(), Filled { fetched_bytes: fetched_bytes.try_into().unwrap_or(0), ..Filled::default() }))
    }

    async fn read_from_group(&self, group: &Group, errand: &Errand<'_>, home: Peer) -> Result<Loaded, Missed> {
        let data = self.follow_heat(group, errand, home);
        let checksums = async { self.checksums(&errand.request).await.ok_or(None) };
        // A datanode knows the checksums of an object once the home has fetched it.
        let ((peer, body), checksums) = match errand.request.is_for_store() {
            true => (data.await?, checksums.await?),
            false => try_join(data, checksums).await?,
        };
        let Some(verified) = self.verified(&errand.request, &body, &checksums) else {
            group.blame(peer, Failure::Wrong);
            return Err(None);
        };
        group.state().homes.delivered();
        Ok((verified, Filled { peer_bytes: body.len(), ..Filled::default() }))
    }

    fn verified(&self, request: &Request<'_>, body: &Bytes, checksums: &[Bytes]) -> Option<Vec<Verified>> {
        (body.len() == request.length_bytes as usize).then_some(())?;
        let mut rest = body.clone();
        let verify = |((_, part, _), checksums): (&(usize, &ShardPart, Member), &Bytes)| {
            let bytes = rest.split_to(part.length_bytes as usize);
            let place = holdfast_chunk::place(self.volume.0, part.chunk.chunk, part.shard);
            place.verify(part.offset / PAGE_BYTES, &bytes, checksums).ok()?;
            Some(Verified { bytes, body: body.clone() })
        };
        request.wanted.iter().zip(checksums).map(verify).collect()
    }

    /// The data of the home or else of a relay, and the member that has sent it.
    async fn follow_heat(&self, group: &Group, errand: &Errand<'_>, home: Peer) -> Result<(Peer, Bytes), Missed> {
        let (response, body) = self.ask_peer(group, home, errand, Purpose::Read).await?;
        if response.outcome() != Outcome::Hot {
            return Ok((home, body));
        }
        let relay = group.state().relay(errand.span);
        let (peer, purpose) = relay.map_or((home, Purpose::Insist), |relay| (relay, Purpose::Relay));
        Ok((peer, self.ask_peer(group, peer, errand, purpose).await?.1))
    }

    /// Sends a request when the window admits it.
    async fn ask_peer(
        &self,
        group: &Group,
        peer: Peer,
        Errand { request, effort, .. }: &Errand<'_>,
        purpose: Purpose,
    ) -> Result<(PeerResponse, Bytes), Missed> {
        let store = request.is_for_store().then(|| request.wanted[0].2.disk.0);
        let own_gate = store.map(|store| Arc::clone(group.store_gates.lock().entry(store).or_default()));
        let gate = own_gate.as_deref().unwrap_or(&self.shell.peer_fetches);
        let pass = gate.enter(peer.address, request.length_bytes as usize, effort.turn).await;
        if group.state().homes.is_avoided(peer.seed) {
            return Err(None);
        }
        let (_measuring, started) = (Stopwatch::start(Layer::CacheGroup, "read"), self.shell.now());
        let patience = if store.is_some() { STORE_TIMEOUT } else { PATIENCE };
        let mut answer = self.await_peer(group, peer, &self.peer_request(request, purpose), patience).await?;
        let response: PeerResponse = answer.message().map_err(|_| Some(peer))?;
        if response.outcome() == Outcome::Failed {
            return Err(Some(peer));
        }
        if response.outcome() == Outcome::Done {
            let took = self.shell.now().since(started);
            pass.answered(took, answer.base_latency);
            if store.is_some() {
                let length_bytes = request.length_bytes.into();
                self.shell.with(|core, now| core.cluster.depth.fetched_from_store(length_bytes, took, now));
            }
        }
        Ok((response, answer.body))
    }

    /// Waits for as long as the member gives signs of life.
    async fn await_peer(
        &self,
        group: &Group,
        peer: Peer,
        request: &PeerRequest,
        patience: Duration,
    ) -> Result<Answer, Missed> {
        let mut call = pin!(group.call(peer, request, patience));
        let answer = loop {
            if let Some(answer) = within(&*self.shell.runtime, PING_INTERVAL, call.as_mut()).await {
                break answer.ok();
            }
            tokio::select! {
                biased;
                answer = call.as_mut() => break answer.ok(),
                is_alive = Box::pin(group.ping(peer, request.volume)) => if !is_alive { break None },
            }
        };
        answer.ok_or_else(|| {
            group.blame(peer, Failure::Silent);
            None
        })
    }

    fn peer_request(&self, request: &Request<'_>, purpose: Purpose) -> PeerRequest {
        let (first, parts) = (request.wanted[0].1, request.wanted.iter().map(|(_, part, _)| part));
        PeerRequest {
            volume: self.volume.0,
            chunk: Some((*first.chunk).clone()),
            shard: first.shard.into(),
            pages: parts.map(|it| Pages { offset: it.offset, length_bytes: it.length_bytes }).collect(),
            purpose: purpose.into(),
        }
    }
}
