//! Measurements of a process: durations of operations, and the bytes that they carry.
//!
//! There is one set of measurements for a process, whatever roles it has. One costs some 100 ns: it is for requests, not
//! for pages or records.
//!
//! This crate is internal: its API may change in any release.

pub mod serial;
pub mod timeline;

use std::sync::{LazyLock, Mutex, PoisonError};
use std::time::Instant;

use prometheus_client::encoding::{EncodeLabelSet, text};
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Registry, Unit};

/// Name of the histogram of durations, without what is added for its parts.
pub const DURATION: &str = "holdfast_operation_duration_seconds";
/// Name of the counter of bytes.
pub const TRANSFERRED: &str = "holdfast_transferred_bytes_total";
/// Name of the gauge of a cache group's members.
pub const GROUP_MEMBERS: &str = "holdfast_cache_group_members";

/// Part of the system in which an operation is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layer {
    /// Requests of the kernel to a mount.
    Fuse,
    /// Calls of a mount to metanodes.
    Metadata,
    /// Calls of a mount to datanodes.
    Shards,
    /// Requests that a metanode answers.
    Metanode,
    /// Requests that a datanode answers.
    Datanode,
    /// Blocks that a mount finds in its cache, or does not.
    Cache,
    /// Work of Raft groups and their log.
    Raft,
    /// Batches that a datanode writes to a disk and syncs.
    Disk,
    /// Requests that an S3 gateway answers.
    S3,
    /// A client's cache on a local disk.
    DiskCache,
    /// Waits of a client for its rate limits.
    RateLimit,
    /// Requests of a datanode to object stores.
    Store,
    /// Reads between the members of a cache group.
    CacheGroup,
}

impl Layer {
    const ALL: [Self; 13] = [
        Self::Fuse,
        Self::Metadata,
        Self::Shards,
        Self::Metanode,
        Self::Datanode,
        Self::Cache,
        Self::Raft,
        Self::Disk,
        Self::S3,
        Self::DiskCache,
        Self::RateLimit,
        Self::Store,
        Self::CacheGroup,
    ];

    /// As labels have it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Store => "store",
            Self::CacheGroup => "cache_group",
            Self::Fuse => "fuse",
            Self::Metadata => "metadata",
            Self::Shards => "shards",
            Self::Metanode => "metanode",
            Self::Datanode => "datanode",
            Self::Cache => "cache",
            Self::Raft => "raft",
            Self::Disk => "disk",
            Self::S3 => "s3",
            Self::DiskCache => "disk_cache",
            Self::RateLimit => "rate_limit",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Operation {
    layer: &'static str,
    operation: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Node {
    node: u64,
}

struct Measured {
    durations: Family<Operation, Histogram, fn() -> Histogram>,
    bytes: Family<Operation, Counter>,
    /// By layer: operations that have begun and not ended.
    queues: [Gauge; Layer::ALL.len()],
    metadata: Family<Node, Gauge>,
    metadata_limits: Family<Node, Gauge>,
    mapping_conflicts: Counter,
}

static MEASURED: LazyLock<Measured> = LazyLock::new(|| Measured {
    // From 16 us, which a request needs at least, to 17 s.
    durations: Family::new_with_constructor(|| Histogram::new(exponential_buckets(16e-6, 2.0, 21))),
    bytes: Family::default(),
    queues: Default::default(),
    metadata: Family::default(),
    metadata_limits: Family::default(),
    mapping_conflicts: Counter::default(),
});

/// Measures an operation from now until this is dropped.
#[derive(Debug)]
#[must_use = "it measures until it is dropped"]
pub struct Stopwatch {
    layer: Layer,
    operation: Operation,
    begun: Instant,
}

impl Stopwatch {
    /// Begins to measure.
    pub fn start(layer: Layer, operation: &'static str) -> Self {
        MEASURED.queues[layer as usize].inc();
        Self { layer, operation: Operation { layer: layer.name(), operation }, begun: Instant::now() }
    }
}

impl Drop for Stopwatch {
    fn drop(&mut self) {
        let took = self.begun.elapsed().as_secs_f64();
        let _section = serial::Section::enter("histograms");
        MEASURED.durations.get_or_create(&self.operation).observe(took);
        MEASURED.queues[self.layer as usize].dec();
    }
}

/// Counts the data that an operation carried.
pub fn count_bytes(layer: Layer, operation: &'static str, bytes: usize) {
    MEASURED.bytes.get_or_create(&Operation { layer: layer.name(), operation }).inc_by(bytes as u64);
}

/// Counts a write of another client to a file that was being changed here through a shared mapping.
pub fn count_mapping_conflict() {
    MEASURED.mapping_conflicts.inc();
}

/// Reports the memory of a metanode's tables.
#[derive(Debug)]
pub struct MetadataMemory(Gauge);

impl MetadataMemory {
    /// Reports the node's limit, and no use yet.
    #[must_use]
    pub fn new(node: u64, limit_bytes: u64) -> Self {
        MEASURED.metadata_limits.get_or_create(&Node { node }).set(limit_bytes.try_into().unwrap_or(i64::MAX));
        // An earlier start of the node in this process may still be dropping its tables.
        MEASURED.metadata.remove(&Node { node });
        Self(MEASURED.metadata.get_or_create(&Node { node }).clone())
    }

    /// Reports the present use.
    pub fn set(&self, bytes: u64) {
        self.0.set(bytes.try_into().unwrap_or(i64::MAX));
    }
}

/// The sums of each kind of [`Fraction`] in the process.
static FRACTIONS: LazyLock<[[Gauge; 2]; 2]> = LazyLock::new(Default::default);

/// The used bytes and the capacity of a disk cache.
pub type CacheSpace = Fraction<0>;
/// The members of its cache group that a session avoids, and all members.
pub type GroupMembers = Fraction<1>;

/// Reports a part and a whole until it is dropped.
#[derive(Debug, Default)]
pub struct Fraction<const KIND: usize>([i64; 2]);

impl<const KIND: usize> Fraction<KIND> {
    /// Replaces the previous report.
    pub fn set(&mut self, part: u64, whole: u64) {
        for ((gauge, reported), value) in FRACTIONS[KIND].iter().zip(&mut self.0).zip([part, whole]) {
            let value = value.try_into().unwrap_or(i64::MAX);
            gauge.inc_by(value - std::mem::replace(reported, value));
        }
    }
}

impl<const KIND: usize> Drop for Fraction<KIND> {
    fn drop(&mut self) {
        self.set(0, 0);
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Limited {
    volume_id: u64,
    resource: &'static str,
}

static RATE_LIMITS: LazyLock<Family<Limited, Gauge>> = LazyLock::new(Family::default);

/// Reports the rate limits of one session until it is dropped. Those of one volume add up.
#[derive(Debug)]
pub struct RateGauges {
    volume_id: u64,
    reported: [i64; 3],
}

impl RateGauges {
    /// Reports nothing yet.
    #[must_use]
    pub fn new(volume_id: u64) -> Self {
        Self { volume_id, reported: [0; 3] }
    }

    /// Bytes read, bytes written and operations a second; 0 is unlimited.
    pub fn set(&mut self, limits: [u64; 3]) {
        let resources = ["read_bytes", "write_bytes", "operations"];
        for ((resource, reported), limit) in resources.into_iter().zip(&mut self.reported).zip(limits) {
            let limit = limit.try_into().unwrap_or(i64::MAX);
            if limit != *reported {
                let labels = Limited { volume_id: self.volume_id, resource };
                RATE_LIMITS.get_or_create(&labels).inc_by(limit - std::mem::replace(reported, limit));
            }
        }
    }
}

impl Drop for RateGauges {
    fn drop(&mut self) {
        self.set([0; 3]);
    }
}

type Source = Box<dyn Fn(&mut Registry) + Send>;
static SOURCES: Mutex<Vec<Source>> = Mutex::new(Vec::new());

/// Adds metrics that only some processes have. [`register`] calls `source` from now on.
pub fn add_source(source: impl Fn(&mut Registry) + Send + 'static) {
    SOURCES.lock().unwrap_or_else(PoisonError::into_inner).push(Box::new(source));
}

/// Reports what the keeper of a mount has counted. A worker calls it once.
pub fn set_mount_history(upgrades_count: u64, crashes_count: u64) {
    add_source(move |registry| {
        registry.register("holdfast_mount_upgrades", "Upgrades of the mount", ConstCounter::new(upgrades_count));
        registry.register("holdfast_mount_crashes", "Crashes of the mount's workers", ConstCounter::new(crashes_count));
    });
}

/// Adds all that was measured to what an endpoint shows.
pub fn register(registry: &mut Registry) {
    register_common(registry);
    SOURCES.lock().unwrap_or_else(PoisonError::into_inner).iter().for_each(|source| source(registry));
}

fn register_common(registry: &mut Registry) {
    let Measured { durations, bytes, queues, metadata, metadata_limits, mapping_conflicts } = &*MEASURED;
    let help = "Duration of operations, by layer";
    registry.register_with_unit("holdfast_operation_duration", help, Unit::Seconds, durations.clone());
    let help = "Bytes of file data transferred by operations, by layer";
    registry.register_with_unit("holdfast_transferred", help, Unit::Bytes, bytes.clone());
    let lengths = Family::<Vec<(&str, &str)>, Gauge>::default();
    for layer in Layer::ALL {
        lengths.get_or_create(&vec![("layer", layer.name())]).set(queues[layer as usize].get());
    }
    registry.register("holdfast_operations_in_flight", "Operations queued or in progress, by layer", lengths);
    let help = "Estimated memory of a metanode's metadata tables";
    registry.register_with_unit("holdfast_metadata_memory", help, Unit::Bytes, metadata.clone());
    let help = "Memory at which a metanode's metadata tables refuse to grow";
    registry.register_with_unit("holdfast_metadata_memory_limit", help, Unit::Bytes, metadata_limits.clone());
    registry.register(
        "holdfast_rate_limit",
        "Current limit of a client for each second; 0 is unlimited",
        RATE_LIMITS.clone(),
    );
    let help = "Writes of other clients to files that this mount was changing through a shared mapping";
    registry.register("holdfast_mount_mapping_conflicts", help, mapping_conflicts.clone());
    let [[used, limit], [avoided, members]] = FRACTIONS.clone();
    registry.register(GROUP_MEMBERS, "Members of the client's cache group", members);
    registry.register("holdfast_cache_group_avoided", "Members that the client does not ask at present", avoided);
    registry.register_with_unit("holdfast_disk_cache_used", "Size of the disk cache's files", Unit::Bytes, used);
    registry.register_with_unit("holdfast_disk_cache_limit", "Configured size of the disk cache", Unit::Bytes, limit);
}

/// The text that Prometheus reads (OpenMetrics 1.0).
#[must_use]
pub fn text(registry: &Registry) -> String {
    let mut text = String::new();
    text::encode(&mut text, registry).expect("a string takes all that is written");
    text
}

/// Counts and sums alone, a line each: some 200 bytes an operation. The members of a cache group have a line too.
#[must_use]
pub fn sums() -> String {
    let mut registry = Registry::default();
    register_common(&mut registry);
    let text = text(&registry);
    let is_sum = |line: &str| line.contains("operation=") && !line.contains("_bucket{");
    let sums = text.lines().filter(|line| is_sum(line) || line.starts_with(GROUP_MEMBERS));
    sums.flat_map(|line| [line, "\n"]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_metanode_reports_its_memory_beside_its_limit() {
        MetadataMemory::new(7, 1000).set(600);
        let mut registry = Registry::default();
        register(&mut registry);
        let text = text(&registry);
        assert!(text.contains("holdfast_metadata_memory_bytes{node=\"7\"} 600\n"), "{text}");
        assert!(text.contains("holdfast_metadata_memory_limit_bytes{node=\"7\"} 1000\n"), "{text}");
    }

    #[test]
    fn an_operation_is_counted_when_it_ends_with_its_time_and_its_bytes() {
        let watch = Stopwatch::start(Layer::Fuse, "read");
        assert!(!sums().contains("_count"));
        drop(watch);
        count_bytes(Layer::Fuse, "read", 4096);
        count_bytes(Layer::Fuse, "read", 4096);
        let sums = sums();
        let line = |name: &str, value: &str| {
            let start = format!("{name}{{layer=\"fuse\",operation=\"read\"}} {value}");
            assert!(sums.lines().any(|line| line.starts_with(&start)), "{start} is missing in:\n{sums}");
        };
        line(&format!("{DURATION}_count"), "1");
        line(&format!("{DURATION}_sum"), "0.");
        line(TRANSFERRED, "8192");
        assert_eq!(sums.lines().count(), 4, "{sums}");
    }
}
