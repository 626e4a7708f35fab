//! Requests for parts of shards: grouped by node, sent within the window, and verified.

use super::{ChunkReader, Effort, ShardPart};
use crate::core::cluster::depth::Pipe;
use crate::core::cluster::members::Member;
use crate::core::effects::Input;
use bytes::Bytes;
use futures::future::join_all;
use holdfast_chunk::{EXCERPT_TIME_FACTOR, Fault, Verified};
use holdfast_common::DiskId;
use holdfast_common::limits::PAGE_BYTES;
use holdfast_metrics::{Layer, count_bytes};
use holdfast_proto::data::{ReadShardsRequest, ReadShardsResponse, ShardData, ShardRange, Status};
use holdfast_proto::stores::STORE_TIMEOUT;
use holdfast_transport::Pass;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// Payload of one answer at most. The window has at least two requests in flight, however slow the link is.
const REQUEST_BYTES_MAX: u32 = 1 << 20;
const _: () = assert!((REQUEST_BYTES_MAX / PAGE_BYTES) as usize <= holdfast_chunk::EXCERPTS_MAX);

/// Parts that one node is asked for, each with its index among the parts of the read.
pub(super) struct Request<'a> {
    pub(super) address: SocketAddr,
    pub(super) length_bytes: u32,
    pub(super) wanted: Vec<(usize, &'a ShardPart, Member)>,
}

impl Request<'_> {
    /// Either all of its parts are in object stores, or none.
    pub(super) fn is_for_store(&self) -> bool {
        self.wanted[0].2.is_store()
    }

    /// Either all of its parts are of excerpts, or none.
    fn has_excerpts(&self) -> bool {
        self.wanted[0].1.is_excerpt()
    }

    pub(super) fn disks(&self) -> impl Iterator<Item = DiskId> {
        self.wanted.iter().map(|(_, _, member)| member.disk)
    }
}

/// For each part of a request or a read, its bytes if they came and verified.
pub(super) type Came = Vec<Option<Verified>>;

/// Groups parts by node, into requests of bounded answers.
pub(super) fn requests<'a>(parts: &'a [ShardPart], wanted: &[(usize, Member)]) -> Vec<Request<'a>> {
    let mut by_node: BTreeMap<(SocketAddr, bool), Vec<Request<'_>>> = BTreeMap::new();
    for (index, member) in wanted {
        let (part, requests) = (&parts[*index], by_node.entry((member.address, member.is_store())).or_default());
        let mut request = requests
            .pop_if(|last| last.length_bytes + part.length_bytes <= REQUEST_BYTES_MAX)
            .unwrap_or(Request { address: member.address, length_bytes: 0, wanted: Vec::new() });
        request.length_bytes += part.length_bytes;
        request.wanted.push((*index, part, *member));
        requests.push(request);
    }
    let mut requests: Vec<_> = by_node.into_values().flatten().collect();
    // The reader needs the first parts first.
    requests.sort_by_key(|request| request.wanted[0].0);
    requests
}

/// Puts the answers to requests into the order of the read's parts.
pub(super) fn gather(parts_count: usize, requests: &[Request<'_>], answers: Vec<Came>) -> Came {
    let mut came = vec![None; parts_count];
    for (request, answer) in requests.iter().zip(answers) {
        request.wanted.iter().zip(answer).for_each(|((index, ..), fetched)| came[*index] = fetched);
    }
    came
}

/// A cached map or block group may lead to a shard that was since overwritten, repacked or moved (R5). The read then fetches them again.
fn is_routine(fault: Fault) -> bool {
    matches!(fault, Fault::Refused(Status::NotFound))
}

impl ChunkReader {
    /// Asks the members in `places` for their parts, all at once. The result is in the order of `parts`.
    pub(super) async fn ask_all(&self, parts: &[ShardPart], places: &[(usize, Member)], effort: Effort) -> Came {
        let requests = requests(parts, places);
        let answers = join_all(requests.iter().map(|request| self.ask(request, effort))).await;
        gather(parts.len(), &requests, answers)
    }

    /// Sends a request when the window admits it.
    pub(super) async fn ask(&self, request: &Request<'_>, effort: Effort) -> Came {
        if request.is_for_store() {
            return Box::pin(self.ask_store_in_turn(request)).await;
        }
        self.send(request, self.enter(request, effort).await, effort).await
    }

    /// A store's delay must not narrow the window, lengthen the deadlines of disks, or make its datanode look slow.
    pub(super) async fn ask_store(&self, request: &Request<'_>) -> Came {
        let (message, started) = (self.message(request), self.shell.now());
        let Ok((response, body)) = self.shell.network.fetch(request.address, message, STORE_TIMEOUT).await else {
            self.note_store_failure(request);
            self.shell.put_in(Input::Unreached(request.wanted[0].2.node));
            return Vec::new();
        };
        if response.results.iter().any(|it| it.status() == Status::Busy) {
            self.note_store_failure(request);
        }
        if !body.is_empty() {
            self.outage.lock().note_store_success(request.wanted[0].2.disk.0, self.shell.now());
        }
        self.shell.with(|core, now| core.cluster.depth.fetched_from_store(body.len() as u64, now.since(started), now));
        self.unpack(request, &response, &body)
    }

    fn note_store_failure(&self, request: &Request<'_>) {
        self.outage.lock().note_store_failure(request.wanted[0].2.disk.0, self.shell.now());
        self.shell.with(|core, _| core.cluster.members.change_store_servers());
    }

    pub(super) async fn enter(&self, request: &Request<'_>, effort: Effort) -> Pass<'_> {
        self.shell.fetches.enter(request.address, request.length_bytes as usize, effort.turn).await
    }

    pub(super) async fn send(&self, request: &Request<'_>, pass: Pass<'_>, effort: Effort) -> Came {
        let message = self.message(request);
        if request.wanted.iter().any(|(.., member)| member.is_remote) {
            count_bytes(Layer::Shards, "read_cross_zone", request.length_bytes as usize);
        }
        let (timeout, started) = (self.timeout(request, effort.is_retry), self.shell.now());
        let answer = self.shell.network.fetch_timed(request.address, message, timeout).await;
        let took = self.shell.now().since(started);
        match answer {
            Ok(((response, body), base_latency)) => {
                pass.answered(took, base_latency);
                if Pipe::samples(request.length_bytes.into()) {
                    let window_bytes = self.shell.fetches.limit_bytes();
                    self.shell.with(|core, now| {
                        core.cluster.depth.fetch_window_bytes = window_bytes;
                        core.cluster.depth.fetches.answered(request.length_bytes.into(), base_latency, now);
                    });
                }
                let again = self.hedging.lock().answered(took, request.length_bytes, request.disks());
                again.into_iter().for_each(|disk| self.shell.put_in(Input::AnswersAgain { disk }));
                self.unpack(request, &response, &body)
            }
            Err(error) => {
                tracing::debug!(address = %request.address, %error, "a datanode did not answer a read");
                self.note_silence(request, took);
                Vec::new()
            }
        }
    }

    fn note_silence(&self, request: &Request<'_>, took: Duration) {
        let disks = request.disks().collect();
        self.hedging.lock().unanswered(took, &disks);
        request.disks().for_each(|disk| self.outage.lock().note(disk, false));
        self.shell.put_in(Input::Unreached(request.wanted[0].2.node));
        disks.into_iter().for_each(|disk| self.shell.put_in(Input::Unanswered { disk }));
    }

    /// The page checksums of each part, without its data. The answer is so short that it needs no place in the window.
    pub(super) async fn checksums(&self, request: &Request<'_>) -> Option<Vec<Bytes>> {
        let (message, started) =
            (ReadShardsRequest { checksums_only: true, ..self.message(request) }, self.shell.now());
        let timeout = if request.is_for_store() { STORE_TIMEOUT } else { self.timeout(request, false) };
        let Ok((response, _)) = self.shell.network.fetch(request.address, message, timeout).await else {
            if !request.is_for_store() {
                self.note_silence(request, self.shell.now().since(started));
            }
            return None;
        };
        let whole = |(data, (_, part, _)): (ShardData, &(usize, &ShardPart, Member))| {
            let is_whole = data.page_checksums.len() == (part.length_bytes / PAGE_BYTES * 4) as usize;
            (data.status() == Status::Ok && is_whole).then_some(data.page_checksums)
        };
        let all: Vec<_> = response.results.into_iter().zip(&request.wanted).map(whole).collect::<Option<_>>()?;
        (all.len() == request.wanted.len()).then_some(all)
    }

    fn timeout(&self, request: &Request<'_>, is_retry: bool) -> Duration {
        self.hedging.lock().deadline(is_retry) * if request.has_excerpts() { EXCERPT_TIME_FACTOR } else { 1 }
    }

    fn unpack(&self, request: &Request<'_>, response: &ReadShardsResponse, body: &Bytes) -> Came {
        let mut outage = self.outage.lock();
        for (disk, result) in request.disks().zip(&response.results) {
            outage.note(disk, !matches!(result.status(), Status::Busy | Status::DiskFailed));
        }
        drop(outage);
        let results = holdfast_chunk::verify(self.ranges(request), response, body).enumerate();
        let warn = |index: usize, fault: Fault| {
            let ((_, part, member), detail) = (request.wanted[index], &response.results[index].detail);
            // `holdfast status` reports a store, or the sources of an excerpt, that are unavailable.
            if is_routine(fault) || ((member.is_store() || part.is_excerpt()) && fault == Fault::Refused(Status::Busy))
            {
                return tracing::debug!(chunk = part.chunk.chunk, shard = part.shard, disk = %member.disk, detail);
            }
            if member.is_store() {
                return tracing::warn!(chunk = part.chunk.chunk, ?fault, detail, "cannot read from a store");
            }
            tracing::warn!(
                chunk = part.chunk.chunk, shard = part.shard, disk = %member.disk, address = %request.address, ?fault,
                detail, "cannot read a shard; reconstructing it from the others"
            );
        };
        results.map(|(index, result)| result.map_err(|fault| warn(index, fault)).ok()).collect()
    }

    fn message(&self, request: &Request<'_>) -> ReadShardsRequest {
        let is_for_group = self.disk.get().is_some_and(|it| it.cache.sharing.is_some());
        let mut message =
            ReadShardsRequest { ranges: self.ranges(request).collect(), is_for_group, ..ReadShardsRequest::default() };
        if request.has_excerpts() {
            self.add_tickets(request, &mut message);
        }
        message
    }

    fn ranges(&self, request: &Request<'_>) -> impl Iterator<Item = ShardRange> {
        request.wanted.iter().map(|(_, part, member)| {
            let header = holdfast_chunk::header(self.volume, &part.chunk, part.shard.into());
            holdfast_chunk::range(&header, member.disk.0, part.offset, part.length_bytes)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_is_worth_a_warning_and_an_absent_shard_is_not() {
        assert_eq!(
            [Fault::Refused(Status::NotFound), Fault::Damaged, Fault::Unanswered].map(is_routine),
            [true, false, false]
        );
    }
}
