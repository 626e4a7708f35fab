//! Bytes that one stream keeps in flight on a long path.

use crate::cluster::{Cluster, in_virtual_time};
use crate::scenarios::{config, create};
use bytes::Bytes;
use holdfast_client::network::{Call, Network, Timed};
use holdfast_client::{FileSystem, MountConfig};
use holdfast_proto::control::Volume;
use holdfast_proto::data::{
    PutShardRequest, PutShardResponse, ReadShardsRequest, ReadShardsResponse, ReserveSpaceRequest, ReserveSpaceResponse,
};
use holdfast_proto::meta::{MutateRequest, MutateResponse, ReadRequest, ReadResponse};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const DELAY: Duration = Duration::from_millis(50);
const MIB: u32 = 1 << 20;

/// Delays every call, and records when each transfer began and how much file data it had.
struct Far(Cluster, Mutex<Vec<(Instant, u64)>>);

fn late<T: 'static>(call: Call<T>) -> Call<T> {
    Box::pin(async move {
        sleep(DELAY).await;
        call.await
    })
}

impl Far {
    fn counted<T: 'static>(&self, bytes: u64, call: Call<T>) -> Call<Timed<T>> {
        self.1.lock().unwrap().push((Instant::now(), bytes));
        Box::pin(async move { Ok((call.await?, Some(DELAY))) })
    }

    fn take_most_mib(&self) -> u64 {
        let all = std::mem::take(&mut *self.1.lock().unwrap());
        let from =
            |start: Instant| all.iter().filter(|it| (start..start + DELAY).contains(&it.0)).map(|it| it.1).sum::<u64>();
        all.iter().map(|it| from(it.0)).max().unwrap() >> 20
    }
}

impl Network for Far {
    fn mutate(&self, to: SocketAddr, request: MutateRequest, timeout: Duration) -> Call<MutateResponse> {
        late(self.0.mutate(to, request, timeout))
    }

    fn read(&self, to: SocketAddr, request: ReadRequest, timeout: Duration) -> Call<ReadResponse> {
        late(self.0.read(to, request, timeout))
    }

    fn put(&self, to: SocketAddr, request: PutShardRequest, data: Bytes, timeout: Duration) -> Call<PutShardResponse> {
        late(self.0.put(to, request, data, timeout))
    }

    fn fetch(
        &self,
        to: SocketAddr,
        request: ReadShardsRequest,
        timeout: Duration,
    ) -> Call<(ReadShardsResponse, Bytes)> {
        late(self.0.fetch(to, request, timeout))
    }

    fn reserve(&self, to: SocketAddr, request: ReserveSpaceRequest, timeout: Duration) -> Call<ReserveSpaceResponse> {
        late(self.0.reserve(to, request, timeout))
    }

    fn volume(&self) -> Call<Volume> {
        Network::volume(&self.0)
    }

    fn put_timed(
        &self,
        to: SocketAddr,
        request: PutShardRequest,
        data: Bytes,
        timeout: Duration,
    ) -> Call<Timed<PutShardResponse>> {
        let is_parity = request.header.as_ref().unwrap().shard >= crate::cluster::CODE.0;
        self.counted(if is_parity { 0 } else { data.len() as u64 }, self.put(to, request, data, timeout))
    }

    fn fetch_timed(
        &self,
        to: SocketAddr,
        request: ReadShardsRequest,
        timeout: Duration,
    ) -> Call<Timed<(ReadShardsResponse, Bytes)>> {
        self.counted(request.ranges.iter().map(|it| u64::from(it.length_bytes)).sum(), self.fetch(to, request, timeout))
    }
}

#[test]
fn one_stream_keeps_64_mib_in_flight_on_a_long_path() {
    in_virtual_time(async {
        let far = Arc::new(Far(Cluster::new(1, 0), Mutex::default()));
        let config = MountConfig { memory_bytes: 512 << 20, ..config("far") };
        let fs = FileSystem::mount_over(config, &far.0.volume(), far.clone(), 1).await.unwrap();
        let (_, file) = create(&fs, "stream").await;
        let chunks = [1, 2, 3].map(|byte| Bytes::from(vec![byte; 4 << 20]));
        let stream = (0..128_u64).map(|number| number << 22).zip(chunks.iter().cycle());
        for (offset, data) in stream.clone() {
            fs.write(file, offset, data.clone(), false).await.unwrap();
        }
        fs.fsync(file).await.unwrap();
        let (written_mib, entries_count) = (far.take_most_mib(), far.0.state().executed);
        for (offset, data) in stream {
            for part in 0..4 {
                let pieces = fs.read(file, offset + (part << 20), MIB).await.unwrap();
                assert!(!pieces.is_empty() && pieces.iter().all(|piece| data.starts_with(piece)));
            }
        }
        let (read_mib, fetched_mib) = (far.take_most_mib(), far.0.state().fetched_bytes >> 20);
        println!(
            "in flight: {written_mib} MiB written, {read_mib} MiB read; {entries_count} entries, {fetched_mib} MiB fetched"
        );
        assert!(written_mib >= 64 && read_mib >= 64 && entries_count < 64 && fetched_mib < 540);
    });
}
