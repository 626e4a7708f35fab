//! The shard protocol (`proto/schema/data.proto`) over the disks of this node. What is asked for and answered is decided in
//! [`crate::protocol`]; here it waits for disks.

mod excerpts;
mod reads;
mod stores;

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use holdfast_chunk::TicketKey;
use holdfast_common::limits::SCRUB_PERIOD_MS;
use holdfast_common::proof::ClusterSecret;
use holdfast_common::{ClusterId, Nonce};
use holdfast_metrics::{Layer, Stopwatch, count_bytes};
use holdfast_objects::CloudBucket;
use holdfast_proto::control::{HeartbeatResponse, VolumeDrop};
use holdfast_proto::data::{
    DeleteShardsRequest, DropVolumeRequest, ListShardsRequest, ListShardsResponse, PutShardRequest, ReadShardsRequest,
    ReadShardsResponse, RebuildShardsRequest, RebuildShardsResponse, RepackRequest, RepackResponse,
    ReserveSpaceRequest, ReserveSpaceResponse, SetFloorRequest, Status,
};
use holdfast_proto::{DataRequest, method, outdated_client};
use holdfast_security::{Action, Keyring};
use holdfast_transport::{Call, Cancellation, Client, Refusal, Reply, Service};
use parking_lot::Mutex;

use crate::bays::Bays;
use crate::disk_check;
use crate::known_checksums::KnownChecksums;
use crate::levels;
use crate::protocol::{self, Denied, Judge, ListQuery, ReadPlan, ReadResult};
use crate::rebuilding::Rebuilder;
use crate::repack::{self, Repack};
use crate::store::runs::{is_adjacent, read_all};
use crate::store::types::{Done, ReadData, ReadRange, ShardError, VolumeKey};
use crate::store::{Reader, Sabotage};
use crate::tiers::Tiers;

/// Ranges of one disk are spread over this many of its reading threads.
const READ_PARTS_MAX: usize = 16;
/// A part of a read has this many bytes at least, unless it is the last.
const READ_PART_BYTES_MIN: u64 = 256 << 10;

/// Longer than the silence after which a call is cancelled, and with it an upload.
const SETTLING: Duration = Duration::from_secs(30);

/// Serves the shard protocol.
pub(crate) struct DataService {
    judge: Judge,
    keyring: Keyring,
    tickets: TicketKey,
    /// For the sources of excerpts.
    client: Client,
    pub(crate) disks: Bays,
    pub(crate) rebuilder: Rebuilder,
    pub(crate) tiers: Tiers,
    known_checksums: Mutex<KnownChecksums>,
    started: Instant,
    /// The time in which every shard is verified once (zero: none is), and the last round that people asked for. `None` until
    /// a volume manager has answered.
    pub(crate) scrub: Mutex<Option<(Duration, u64)>>,
    /// Callers of a lower protocol level are refused.
    minimum_level: AtomicU32,
}

impl DataService {
    pub(crate) fn new(
        (cluster, secret): (ClusterId, ClusterSecret),
        disks: Bays,
        client: Client,
        keyring: Keyring,
    ) -> Self {
        let started = Instant::now();
        Self {
            tiers: Tiers::new(
                cluster,
                secret.clone(),
                SETTLING,
                Box::new(|store| Ok(Arc::new(CloudBucket::new(store)?))),
            )
            .with_clock(Arc::new(move || started.elapsed())),
            known_checksums: Mutex::default(),
            started,
            tickets: TicketKey::new(&secret),
            client: client.clone(),
            judge: Judge::new(secret, Sabotage::None),
            keyring,
            disks,
            rebuilder: Rebuilder::new(client),
            scrub: Mutex::default(),
            minimum_level: AtomicU32::new(0),
        }
    }

    /// Takes the cluster's settings from the answer to a heartbeat.
    pub(crate) fn follow(&self, response: &HeartbeatResponse) {
        let period = Duration::from_millis(response.scrub_period_ms.unwrap_or(SCRUB_PERIOD_MS));
        *self.scrub.lock() = Some((period, response.scrub_round));
        self.minimum_level.fetch_max(response.minimum_client_level, Ordering::Relaxed);
        for work in self.tiers.follow(self.started.elapsed(), &response.stores) {
            tokio::spawn(work);
        }
        // 0: it was not said.
        if response.share_percent > 0 {
            self.rebuilder.set_share(response.share_percent);
        }
    }

    async fn put(&self, request: PutShardRequest, payload: Bytes, deadline: Instant) -> Result<u64, Denied> {
        let is_of_client = request.proof.is_none();
        let (disk, request) = protocol::put(request, payload, &self.judge, |id| self.disks.find(id))?;
        let budget = self.rebuilder.disk(disk.id.0);
        let _asking = is_of_client.then(|| [self.rebuilder.pace.client_asks(), budget.pace.client_asks()]);
        disk.write(request, deadline).await?;
        Ok(disk.reader().available_bytes())
    }

    async fn delete(&self, request: DeleteShardsRequest, deadline: Instant) -> Result<Done, Denied> {
        let (disk, request) = protocol::delete(request, &self.judge, |id| self.disks.find(id))?;
        Ok(disk.write(request, deadline).await?)
    }

    async fn set_floor(&self, request: SetFloorRequest, deadline: Instant) -> Result<(), Denied> {
        self.disks.everywhere(&protocol::set_floor(request, &self.judge)?, deadline).await
    }

    async fn drop_volume(&self, request: DropVolumeRequest, deadline: Instant) -> Result<(), Denied> {
        self.disks.everywhere(&protocol::drop_volume(request, &self.judge)?, deadline).await
    }

    /// Drops a volume as the volume manager's heartbeat asks; which, once every disk remembers it.
    pub(crate) async fn obey_drop(&self, order: &VolumeDrop, deadline: Instant) -> Option<VolumeKey> {
        let (volume, request) = protocol::ordered_drop(order, &self.judge)?;
        self.disks.everywhere(&request, deadline).await.ok().map(|()| volume)
    }

    async fn read(
        &self,
        request: ReadShardsRequest,
        cancellation: &Cancellation,
    ) -> Result<(ReadShardsResponse, Vec<Bytes>), Refusal> {
        let _asking = (!request.for_rebuild).then(|| self.rebuilder.pace.client_asks());
        let ReadPlan { mut results, mut by_disk } = protocol::plan_read(&request)?;
        let budgets: Vec<_> =
            by_disk.keys().filter(|id| self.disks.find(**id).is_ok()).map(|id| self.rebuilder.disk(*id)).collect();
        let (mut asking, mut serving) = (Vec::new(), Vec::new());
        for budget in &budgets {
            if request.for_rebuild {
                serving.push((&budget.pace, budget.pace.begin(Instant::now())));
            } else {
                asking.push(budget.pace.client_asks());
            }
        }
        // Waking a disk's thread, and being woken by it, takes longer than a short read.
        if let [result] = &mut results[..]
            && !request.verify_only
            && let Some((disk, ranges)) = by_disk.iter().next()
            && let Ok(disk) = self.disks.find(*disk)
            && let Some(data) = disk.read_short(&ranges[0].1, || cancellation.is_cancelled()).await
        {
            *result = Some(Ok(data));
            by_disk.clear();
        }
        let parts = by_disk.into_iter().flat_map(|(disk, ranges)| split(ranges).into_iter().map(move |p| (disk, p)));
        let read = if request.for_rebuild || request.verify_only { Reader::read_once } else { Reader::read };
        let running: Vec<_> =
            parts.map(|(disk, part)| self.read_part(disk, part, read, cancellation.clone())).collect();
        for part in running {
            for (number, result) in part.await {
                results[number] = Some(result);
            }
        }
        drop(asking);
        let (mut response, body) = protocol::read_answer(results, request.verify_only);
        let rest = serving.into_iter().map(|(pace, begun)| pace.served(begun, Instant::now())).max();
        response.rest_ms = rest.map_or(0, |rest| u32::try_from(rest.as_millis()).unwrap_or(u32::MAX));
        count_bytes(Layer::Datanode, "read", body.iter().map(Bytes::len).sum());
        Ok((response, body))
    }

    /// Starts at once, on a thread of the disk; the future only waits.
    fn read_part(
        &self,
        disk: u64,
        part: Vec<(usize, ReadRange)>,
        read: fn(&Reader, &ReadRange) -> Result<ReadData, ShardError>,
        cancellation: Cancellation,
    ) -> impl Future<Output = Vec<(usize, ReadResult)>> + use<> {
        let numbers: Vec<usize> = part.iter().map(|(number, _)| *number).collect();
        let started = self.disks.find(disk).and_then(|disk| {
            let (traffic, begun) = (Arc::clone(&disk.traffic), Instant::now());
            let running = disk.start_run(move |reader| {
                // A disk with a long queue must not spend its time on reads that nobody waits for.
                let results = read_all(&part, |range| {
                    if cancellation.is_cancelled() { Err(ShardError::Busy) } else { read(reader, range) }
                });
                for data in results.iter().filter_map(|(_, result)| result.as_ref().ok()) {
                    traffic.count_read(data.bytes.len(), begun);
                }
                results
            });
            Ok((disk, running?))
        });
        async move {
            let read = match started {
                Ok((disk, running)) => disk.answer(running).await.map_err(Denied::from),
                Err(denied) => Err(denied),
            };
            match read {
                Ok(read) => read.into_iter().map(|(n, result)| (n, result.map_err(Denied::from))).collect(),
                Err(denied) => numbers.into_iter().map(|n| (n, Err(denied.clone()))).collect(),
            }
        }
    }

    async fn rebuild(
        &self,
        mut request: RebuildShardsRequest,
        deadline: Instant,
    ) -> Result<RebuildShardsResponse, Refusal> {
        protocol::check_rebuild(&request)?;
        let (nodes, urgent) = (std::mem::take(&mut request.nodes), request.urgent);
        let planned = protocol::rebuild(request, &self.judge, |id| self.disks.find(id));
        let begun = async {
            let (disk, assignment, order) = planned?;
            let written = tokio::time::timeout_at(deadline.into(), disk.write(assignment, deadline));
            written.await.unwrap_or(Err(ShardError::Busy))?;
            Ok((disk, order))
        };
        Ok(match begun.await {
            Ok((disk, mut order)) => {
                self.rebuilder.carry_out(&mut order, &disk, (&nodes, urgent), deadline).await;
                protocol::rebuild_answer(Ok(order.results()))
            }
            Err(denied) => protocol::rebuild_answer(Err(denied)),
        })
    }

    async fn repack(&self, mut request: RepackRequest, deadline: Instant) -> Result<RepackResponse, Refusal> {
        let (nodes, urgent, lane) = (std::mem::take(&mut request.nodes), request.urgent, request.lane());
        let Ok(nonce) = holdfast_common::random_bytes().map(u64::from_le_bytes) else {
            return Ok(repack::denial(Denied(Status::Busy, "the kernel provides no random bytes".to_owned())));
        };
        Ok(match Repack::plan(request, &self.judge, Nonce(nonce))? {
            Ok(mut repack) => {
                self.rebuilder.repack(&mut repack, lane, (&nodes, urgent), deadline).await;
                repack.answer()
            }
            Err(denied) => repack::denial(denied),
        })
    }

    async fn list(&self, request: ListShardsRequest) -> ListShardsResponse {
        let query = ListQuery::of(&request);
        let listed = async {
            let disk = self.disks.find(request.disk)?;
            Ok(disk.run(move |reader| protocol::list(reader, &query)).await??)
        };
        protocol::list_answer(listed.await)
    }

    async fn reserve(&self, request: ReserveSpaceRequest) -> Result<ReserveSpaceResponse, Refusal> {
        let (session, lease) = protocol::reservation(&request)?;
        let mut grants = Vec::with_capacity(request.disks.len());
        for wanted in request.disks {
            let granted: Result<_, Denied> = async {
                let disk = self.disks.find(wanted.disk)?;
                let bytes = wanted.wanted_bytes;
                Ok(disk.run(move |reader| reader.reserve(session, bytes, lease)).await??)
            }
            .await;
            grants.push(protocol::grant(wanted.disk, granted));
        }
        Ok(ReserveSpaceResponse { grants })
    }
}

impl Service for DataService {
    const IS_BRIEF: bool = true;

    async fn call(&self, mut call: Call) -> Result<Reply, Refusal> {
        let deadline = call.deadline.into_std();
        if deadline <= Instant::now() {
            return Err(Refusal::Deadline);
        }
        if let Some(reason) = outdated_client(call.peer_level, self.minimum_level.load(Ordering::Relaxed)) {
            return levels::refuse(call, reason);
        }
        let _measuring = Stopwatch::start(Layer::Datanode, method::name(call.method));
        let request = call.request(DataRequest::decode)?;
        if let Err(denied) = self.keyring.permit(&call.caller, Action::Data(&request)) {
            return Ok(Reply::denial(&denied));
        }
        if stores::waits_for_store(&request) {
            return Box::pin(self.serve_from_store(request, call.body, deadline, &call.cancellation)).await;
        }
        Ok(match request {
            DataRequest::Put(request) => {
                count_bytes(Layer::Datanode, "put", call.body.len());
                Reply::message(&protocol::put_answer(self.put(request, call.body, deadline).await))
            }
            DataRequest::Read(request) => self.read_from_disks(request, deadline, &call.cancellation).await?,
            DataRequest::Delete(request) => {
                Reply::message(&protocol::delete_answer(self.delete(request, deadline).await))
            }
            DataRequest::SetFloor(request) => {
                Reply::message(&protocol::set_floor_answer(&self.set_floor(request, deadline).await))
            }
            // Rare, and larger than the others.
            DataRequest::Rebuild(request) => Reply::message(&Box::pin(self.rebuild(request, deadline)).await?),
            DataRequest::Repack(request) => Reply::message(&Box::pin(self.repack(request, deadline)).await?),
            DataRequest::List(request) => Reply::message(&self.list(request).await),
            DataRequest::DropVolume(request) => {
                Reply::message(&protocol::drop_volume_answer(&self.drop_volume(request, deadline).await))
            }
            DataRequest::Reserve(request) => Reply::message(&self.reserve(request).await?),
            DataRequest::RecoverDisk(request) => {
                if request.start {
                    self.keyring.record_action(&call.caller, &format!("recover disk {}", request.disk));
                }
                Reply::message(&disk_check::answer(self.disks.recover(request)))
            }
            DataRequest::Probe(_) => {
                Reply::message(&protocol::probe_answer(self.disks.node(), self.disks.statuses().await))
            }
        })
    }
}

/// Spreads the ranges of a disk over its reading threads, where there is enough to read.
fn split(ranges: Vec<(usize, ReadRange)>) -> Vec<Vec<(usize, ReadRange)>> {
    let total_bytes: u64 = ranges.iter().map(|(_, range)| u64::from(range.length_bytes)).sum();
    let part_bytes = (total_bytes / READ_PARTS_MAX as u64).max(READ_PART_BYTES_MIN);
    let mut parts: Vec<Vec<(usize, ReadRange)>> = vec![Vec::new()];
    let mut bytes = 0;
    for run in ranges.chunk_by(|last, next| is_adjacent(&last.1, &next.1)) {
        if bytes >= part_bytes {
            parts.push(Vec::new());
            bytes = 0;
        }
        bytes += run.iter().map(|(_, range)| u64::from(range.length_bytes)).sum::<u64>();
        parts.last_mut().expect("never empty").extend_from_slice(run);
    }
    parts
}
