//! Reads of a disk whose latency the test controls: its data comes out of pipes.

use std::fs::File;
use std::io::{self, PipeWriter, Read as _, Write as _};
use std::os::fd::OwnedFd;

use futures::FutureExt as _;
use holdfast_common::Nonce;
use holdfast_storage::{DiskFile, HUNG_TICKS, IoMonitor, PendingRead, Responsiveness};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinSet;

use super::*;
use crate::store::segment::{DATA_START, SegmentKind};
use crate::store::tests::{DISK, fresh, key, payload, put};
use crate::store::types::{ReadData, ReadRange};

const DEPTH: u16 = 128;
const SHARD_BYTES: usize = 128 << 10;
const PATIENCE: Duration = Duration::from_secs(120);

/// A segment whose only cached part is the header of its shard.
struct Delayed {
    inner: Arc<dyn DiskFile>,
    pipes: UnboundedSender<PipeWriter>,
    monitor: Arc<IoMonitor>,
    /// Reads begun by threads, and through the ring.
    begun: watch::Sender<[u16; 2]>,
}

impl Delayed {
    /// Each read has its own pipe: Linux 6.1 is very slow with many io_uring reads of one.
    fn pipe(&self) -> Arc<File> {
        let (source, sink) = io::pipe().unwrap();
        let _ = self.pipes.send(sink);
        Arc::new(File::from(OwnedFd::from(source)))
    }
}

macro_rules! forward {
    ($($name:ident($($argument:ident: $kind:ty),*) -> $output:ty;)*) => {
        $(fn $name(&self, $($argument: $kind),*) -> io::Result<$output> {
            self.inner.$name($($argument),*)
        })*
    };
}

impl DiskFile for Delayed {
    forward! {
        length_bytes() -> u64;
        set_length(bytes: u64) -> ();
        allocate(bytes: u64) -> ();
        occupied_bytes() -> u64;
        write_at(offset: u64, bytes: &[u8]) -> ();
        write_direct(offset: u64, bytes: &[u8]) -> ();
        sync_data() -> ();
        punch(offset: u64, bytes: u64) -> ();
        next_data(offset: u64) -> Option<u64>;
    }

    fn read_cached(&self, offset: u64, into: &mut [u8]) -> bool {
        offset <= DATA_START && self.inner.read_exact_at(offset, into).is_ok()
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        if self.read_cached(offset, into) {
            return Ok(into.len());
        }
        let pipe = self.pipe();
        let _pending = self.monitor.begin_read(pipe.clone());
        self.begun.send_modify(|begun| begun[0] += 1);
        (&*pipe).read(into)
    }

    fn begin_read(&self, _: bool) -> Option<PendingRead> {
        self.begun.send_modify(|begun| begun[1] += 1);
        Some(self.monitor.begin_read(self.pipe()))
    }
}

struct Rig {
    disk: Arc<Disk>,
    file: Arc<Delayed>,
    pipes: UnboundedReceiver<PipeWriter>,
    reads: JoinSet<Result<ReadData, ShardError>>,
}

impl Rig {
    /// Starts more reads of the shard's last page than the disk takes, and waits until its queue is full.
    async fn saturated(io_uring: bool) -> Self {
        let (_, mut store) = fresh();
        store.commit(&[Request::Put(put(1, 1, SHARD_BYTES))])[0].unwrap();
        holdfast_storage::descriptors::raise_limit().unwrap();
        let (sender, pipes) = unbounded_channel();
        let file = {
            let mut state = store.shared.state.write();
            let segment = state.segments.values_mut().find(|it| it.header.kind == SegmentKind::Bulk).unwrap();
            let (inner, pipes) = (segment.file.clone(), sender);
            let file = Arc::new(Delayed { inner, pipes, monitor: Arc::default(), begun: watch::Sender::new([0; 2]) });
            *segment = Segment::new(segment.header, file.clone());
            file
        };
        let disk = Disk::start(DISK, store, ReadOptions { queue_depth: Some(DEPTH), io_uring }, None, None).unwrap();
        let uses_ring = io_uring && disk.ring().is_some();
        let (mut reads, deadline) = (JoinSet::new(), Instant::now() + PATIENCE);
        while reads.len() < usize::from(DEPTH + 10) {
            let mut short = Box::pin(read_short(disk.clone()));
            // A read that finds the index locked by maintenance would go to a thread, so it is started again.
            if uses_ring && short.as_mut().now_or_never().is_some() {
                assert!(Instant::now() < deadline, "no read reaches the ring");
                continue;
            }
            reads.spawn(finish_read(disk.clone(), short));
        }
        let expected = if uses_ring { [0, DEPTH] } else { [DEPTH, 0] };
        let mut begun = file.begun.subscribe();
        drop(tokio::time::timeout(PATIENCE, begun.wait_for(|begun| begun[0] + begun[1] >= DEPTH)).await.unwrap());
        // The runtime's only thread and the writer are not held up.
        disk.write(Request::Put(put(2, 1, 4096)), Instant::now() + PATIENCE).await.unwrap();
        assert_eq!(*begun.borrow(), expected);
        Self { disk, file, pipes, reads }
    }

    async fn next(&mut self) -> Option<Result<ReadData, ShardError>> {
        tokio::time::timeout(PATIENCE, self.reads.join_next()).await.unwrap().map(Result::unwrap)
    }
}

fn last_page() -> ReadRange {
    ReadRange { key: key(1), nonce: Nonce(1), offset: 124 << 10, length_bytes: 4096 }
}

async fn read_short(disk: Arc<Disk>) -> Option<ReadData> {
    disk.read_short(&last_page(), || false).await
}

async fn finish_read(disk: Arc<Disk>, short: impl Future<Output = Option<ReadData>>) -> Result<ReadData, ShardError> {
    match short.await {
        Some(data) => Ok(data),
        None => disk.run(|reader| reader.read(&last_page())).await?,
    }
}

#[tokio::test]
async fn one_disk_keeps_128_reads_in_flight_with_and_without_io_uring() {
    let page = payload(1, 1, SHARD_BYTES).slice(124 << 10..);
    for io_uring in [true, false] {
        let mut rig = Rig::saturated(io_uring).await;
        while !rig.reads.is_empty() {
            let mut pipe = tokio::time::timeout(PATIENCE, rig.pipes.recv()).await.unwrap().unwrap();
            pipe.write_all(&page).unwrap();
            assert_eq!(rig.next().await.unwrap().unwrap().bytes, page);
        }
        assert!((0..HUNG_TICKS).all(|_| rig.file.monitor.tick() == Responsiveness::Normal));
        rig.disk.stop();
    }
}

#[tokio::test]
async fn reads_that_never_complete_show_a_hung_disk_and_are_refused() {
    let mut rig = Rig::saturated(true).await;
    assert_eq!((0..HUNG_TICKS).map(|_| rig.file.monitor.tick()).max(), Some(Responsiveness::Hung));
    rig.disk.set_hung(true);
    while let Some(result) = rig.next().await {
        assert_eq!(result, Err(ShardError::DiskFailed));
    }
}

#[tokio::test]
async fn reads_that_come_back_short_are_reported_as_damage() {
    let Rig { reads, pipes, .. } = Rig::saturated(true).await;
    drop(pipes);
    let results = tokio::time::timeout(PATIENCE, reads.join_all()).await.unwrap();
    assert!(results.iter().all(|result| *result == Err(ShardError::Corrupt)));
}
