//! Answers the other members of a cache group.

use super::Group;
use crate::chunk_reader::disk::Disk;
use crate::chunk_reader::{ChunkReader, Effort, ShardPart};
use crate::core::effects::Input;
use crate::disk_cache::Origin;
use crate::runtime::within;
use bytes::Bytes;
use holdfast_cache::group::{SPAN_BYTES, Span};
use holdfast_common::limits::PAGE_BYTES;
use holdfast_metrics::{Layer, Stopwatch, count_bytes};
use holdfast_proto::method::PEER_READ;
use holdfast_proto::peer::{Outcome, Pages, PeerRequest, PeerResponse, Purpose};
use holdfast_security::{Action, Denied, Peer, authorize};
use holdfast_transport::{Call, Cancellation, Refusal, Reply, Service, Turn};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;

/// A cache that takes longer for a hit is of no use to the group.
const HIT_TIMEOUT: Duration = Duration::from_millis(500);
/// A caller may have joined since the last keep-alive. It waits this long for another.
const STRANGER_TIMEOUT: Duration = Duration::from_millis(300);
const STRANGER_POLL: Duration = Duration::from_millis(10);
const REFRESH_INTERVAL: Duration = Duration::from_millis(100);
/// The other members together get the share of one user.
const EFFORT: Effort = Effort {
    turn: Turn::Of { user: Some(u32::MAX), owner: u64::MAX },
    is_retry: false,
    is_salvage: false,
    store: None,
};

/// It does not keep its session alive.
pub(super) struct Serving(pub(super) Weak<ChunkReader>);

/// The last piece of a reply, which holds the memory of all until it is sent.
struct Reserved {
    bytes: Bytes,
    _memory: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Reserved {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// `None` unless these are whole pages of a data shard, and at most [`SPAN_BYTES`].
fn parts_of(request: PeerRequest) -> Option<Vec<ShardPart>> {
    let (chunk, shard) = (Arc::new(request.chunk?), u8::try_from(request.shard).ok()?);
    let total_bytes: u64 = request.pages.iter().map(|it| u64::from(it.length_bytes)).sum();
    let stored = chunk.stored();
    let has_slots = stored.slots.len() as u64 == u64::from(stored.data_shards) + u64::from(stored.parity_shards);
    let is_valid = holdfast_chunk::geometry(&chunk).is_some()
        && has_slots
        && stored.slots.len() < u8::MAX.into()
        && request.shard < chunk.data_shards
        && (1..=SPAN_BYTES.into()).contains(&total_bytes);
    let part = |Pages { offset, length_bytes }| {
        let end = offset.checked_add(length_bytes).filter(|end| offset < *end && *end <= chunk.shard_length_bytes)?;
        let part = ShardPart { chunk: Arc::clone(&chunk), shard, offset, length_bytes, block: offset..end };
        (offset | length_bytes).is_multiple_of(PAGE_BYTES).then_some(part)
    };
    is_valid.then(|| request.pages.into_iter().map(part).collect())?
}

fn outcome(outcome: Outcome) -> PeerResponse {
    PeerResponse { outcome: outcome.into(), ..PeerResponse::default() }
}

impl Service for Serving {
    async fn call(&self, mut call: Call) -> Result<Reply, Refusal> {
        if call.method != PEER_READ {
            return Err(Refusal::UnknownMethod);
        }
        let request: PeerRequest = call.message()?;
        let reader = self.0.upgrade().ok_or(Refusal::Overloaded)?;
        let (disk, group) = reader.disk.get().zip(reader.group.get()).ok_or(Refusal::Overloaded)?;
        if let Err(denied) = reader.admit(group, &call.caller.peer, request.volume).await {
            return Ok(Reply::denial(&denied));
        }
        if request.chunk.is_none() {
            return Ok(Reply::message(&outcome(Outcome::Done)));
        }
        let purpose = request.purpose();
        let parts = parts_of(request).ok_or(Refusal::Malformed("expected whole pages of a data shard"))?;
        let _measuring = Stopwatch::start(Layer::CacheGroup, "serve");
        let reply = Box::pin(reader.serve((disk, group), &parts, purpose, &call.cancellation)).await;
        Ok(reply.unwrap_or_else(|| Reply::message(&outcome(Outcome::Failed))))
    }
}

impl ChunkReader {
    /// The leader lists only credentials that are not revoked, and have the same limits as this session's.
    async fn admit(&self, group: &Group, caller: &Peer, volume: u64) -> Result<(), Denied> {
        authorize(caller, Action::Cache(self.volume.0))?;
        let (runtime, credential) = (&*self.shell.runtime, caller.claims().map(|it| it.id));
        let is_listed = || group.state().credentials.contains(&credential);
        let listed = async {
            while !is_listed() {
                if group.may_refresh(runtime.now()) {
                    self.shell.with(|core, now| core.refresh_roster(now));
                    self.shell.put_in(Input::Tick);
                }
                runtime.sleep(STRANGER_POLL).await;
            }
        };
        let is_member =
            volume == self.volume.0 && (is_listed() || within(runtime, STRANGER_TIMEOUT, listed).await.is_some());
        is_member.then_some(()).ok_or_else(|| Denied("the caller is not a member of this cache group".to_owned()))
    }

    /// `None` if it fails.
    async fn serve(
        &self,
        (disk, group): (&Disk, &Group),
        parts: &[ShardPart],
        purpose: Purpose,
        cancellation: &Cancellation,
    ) -> Option<Reply> {
        let (ShardPart { chunk, shard, offset, .. }, runtime) = (&parts[0], &*self.shell.runtime);
        let (span, length_bytes) =
            (Span::new(chunk.chunk, chunk.nonce, *shard, *offset), parts.iter().map(|it| it.length_bytes).sum());
        if purpose == Purpose::Read && group.state().heat.is_hot(span, length_bytes, runtime.now()) {
            return Some(Reply::message(&outcome(Outcome::Hot)));
        }
        let origin = match chunk.stored().is_in_store() {
            _ if parts.iter().all(|part| disk.contains(part)) => Origin::Cache,
            // A relay waits for a home, which must not wait for the relay's memory.
            _ if purpose == Purpose::Relay => Origin::Peer,
            true => Origin::Store,
            false => Origin::Disks,
        };
        let serving = async {
            let memory = group.sharing.reserve(origin, length_bytes).await.filter(|_| !cancellation.is_cancelled())?;
            let (response, mut body) = self.load_for_peer((disk, group), parts, purpose).await?;
            let served_bytes = body.iter().map(Bytes::len).sum();
            count_bytes(Layer::CacheGroup, "serve", served_bytes);
            group.traffic.lock().served_bytes += served_bytes as u64;
            let last = body.pop().map(|bytes| Bytes::from_owner(Reserved { bytes, _memory: memory }));
            body.extend(last);
            Some(Reply::with_body(&response, body))
        };
        if origin == Origin::Cache { within(runtime, HIT_TIMEOUT, Box::pin(serving)).await? } else { serving.await }
    }

    async fn load_for_peer(
        &self,
        (disk, group): (&Disk, &Group),
        parts: &[ShardPart],
        purpose: Purpose,
    ) -> Option<(PeerResponse, Vec<Bytes>)> {
        if purpose == Purpose::Relay {
            return Some((outcome(Outcome::Done), Box::pin(self.load_for_relay(parts)).await?));
        }
        let clock_before = disk.cache.store.status().clock;
        let (loaded, filled) = self.load_here((disk, group), parts, EFFORT).await.ok()?;
        if purpose != Purpose::Warm {
            return Some((outcome(Outcome::Done), loaded.into_iter().map(|it| it.bytes).collect()));
        }
        let (status, fetched_bytes) = (disk.cache.store.status(), filled.fetched_bytes as u64);
        let (evicted_use, used_bytes) = (status.evicted_use, status.used_bytes);
        let response = PeerResponse { fetched_bytes, clock_before, evicted_use, used_bytes, ..outcome(Outcome::Done) };
        filled.failure.is_none().then_some((response, Vec::new()))
    }

    /// The block cache loads each part once for all who ask.
    async fn load_for_relay(&self, parts: &[ShardPart]) -> Option<Vec<Bytes>> {
        let store = self.healthy_server(&parts[0]).filter(|it| it.is_store()).map(|it| it.disk.0);
        let parts = Vec::from_iter(parts);
        let loaded = self.load_blocks(&parts, Effort { store, ..EFFORT }).await.ok()?;
        let found = self.cached(&parts).into_iter().zip(&parts);
        found.map(|(block, part)| block.or_else(|| loaded.get(&part.key()).cloned())).collect()
    }
}

impl Group {
    fn may_refresh(&self, now: Duration) -> bool {
        let refresh_at = &mut self.state().refresh_at;
        let is_due = now >= *refresh_at;
        if is_due {
            *refresh_at = now + REFRESH_INTERVAL;
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_proto::meta::ChunkRecord;

    fn request(shard: u32, pages: &[(u32, u32)]) -> PeerRequest {
        let chunk = ChunkRecord {
            data_shards: 2,
            parity_shards: 1,
            slots: vec![0, 1, 2].into(),
            length_bytes: 4 << 20,
            shard_length_bytes: 2 << 20,
            ..ChunkRecord::default()
        };
        let pages = pages.iter().map(|&(offset, length_bytes)| Pages { offset, length_bytes }).collect();
        PeerRequest { chunk: Some(chunk), shard, pages, ..PeerRequest::default() }
    }

    #[test]
    fn only_a_bounded_number_of_whole_pages_of_a_data_shard_are_served() {
        assert_eq!(parts_of(request(1, &[(0, 4096), (8192, 8192)])).map(|it| it.len()), Some(2));
        let pages: [&[_]; 7] = [
            &[],
            &[(0, 4096), (4096, 0)],
            &[(1, 4096)],
            &[(0, 4097)],
            &[(2 << 20, 4096)],
            &[(u32::MAX - 4095, 4096)],
            &[(0, 1 << 20), (0, 4096)],
        ];
        let mut bad = Vec::from(pages.map(|it| request(0, it)));
        bad.extend([2, 256].map(|shard| request(shard, &[(0, 4096)])));
        let changes: [fn(&mut ChunkRecord); 2] = [|it| it.slots = vec![0; 300].into(), |it| it.length_bytes = 0];
        for change in changes {
            change(bad.push_mut(request(0, &[(0, 4096)])).chunk.as_mut().unwrap());
        }
        for request in bad {
            assert!(parts_of(request.clone()).is_none(), "{request:?}");
        }
    }
}
