//! Identity and options of a metanode's start.

use std::sync::Arc;
use std::time::Duration;

use holdfast_common::proof::ClusterSecret;
use holdfast_common::{ClusterId, NodeId, VolumeId};
use holdfast_consensus::{ExpectedLog, NodeConfig};
use holdfast_metanode::Patience;
use holdfast_proto::metanode::Neighbours;
use holdfast_storage::SimulatedDisk;
use parking_lot::Mutex;

use super::stepped::{MetanodeOptions, SteppedMetanode};
use crate::disk::{log_directories, log_identity, log_options};
use crate::door::Door;
use crate::sabotage::Sabotage;
use crate::scenario::{Feature, Scenario};
use crate::truth::chunks::PATIENCE;

pub(super) const TICK: Duration = Duration::from_millis(150);
const BEAT_MS: u64 = 1000;

/// Segments in which what a Raft group needs does not fit one batch, and a log so short that it is carried forward.
const SHORT_SEGMENT_BYTES: u32 = 8 << 10;
const SHORT_LOG_BYTES: u64 = 32 << 10;
/// Segments that take an entry with the largest extended attribute, and a log of six.
const LONG_SEGMENT_BYTES: u32 = 288 << 10;
const LONG_LOG_BYTES: u64 = 6 * LONG_SEGMENT_BYTES as u64;

/// Properties of a metanode that outlive its process.
#[derive(Clone)]
pub(crate) struct MetanodeIdentity {
    pub(crate) cluster: ClusterId,
    pub(crate) secret: ClusterSecret,
    pub(crate) node: NodeId,
    pub(crate) generation: u64,
    /// Number of the log that its superblock names.
    pub(crate) log: u64,
    pub(crate) door: Door,
    /// The volume that clients work on; others come and go.
    pub(crate) volume: VolumeId,
    /// The volume manager's last word, as the real one keeps it in a file.
    pub(crate) neighbours: Arc<Mutex<Neighbours>>,
    pub(crate) features: Scenario,
}

impl MetanodeIdentity {
    /// Makes the log that it names, as formatting does.
    pub(crate) fn make_log(&self, disk: &SimulatedDisk) -> Result<(), String> {
        let [log, snapshots] = log_directories(disk, self.log)?;
        let made = SteppedMetanode::open(self.options(Sabotage::None, 0, true), log, snapshots);
        made.map(drop).map_err(|error| error.to_string())
    }

    /// Whether the name of a file beside its checkpoints contains `part`.
    pub(crate) fn has_file(&self, disk: &SimulatedDisk, part: &str) -> bool {
        let names = log_directories(disk, self.log).ok().and_then(|[_, snapshots]| snapshots.list().ok());
        names.is_some_and(|names| names.iter().any(|name| name.contains(part)))
    }

    /// Options of a start. `is_new`: its log may be made.
    pub(crate) fn options(&self, sabotage: Sabotage, seed: u64, is_new: bool) -> MetanodeOptions {
        let identity = log_identity(self.node, self.log);
        let mut consensus = log_options(self.node, seed, TICK, sabotage);
        if self.features.has(Feature::FrequentSnapshots) {
            (consensus.snapshot_log_bytes, consensus.tail_entries) = (1, 0);
        }
        if self.features.has(Feature::ShortSegments) {
            (consensus.segment_bytes, consensus.log_bytes_max) = (SHORT_SEGMENT_BYTES, SHORT_LOG_BYTES);
            consensus.snapshot_log_bytes = NodeConfig::small(self.node, seed).snapshot_log_bytes;
        }
        if self.features.has(Feature::Edges) {
            (consensus.segment_bytes, consensus.log_bytes_max) = (LONG_SEGMENT_BYTES, LONG_LOG_BYTES);
        }
        let log = if is_new { ExpectedLog::AnyOrNone } else { ExpectedLog::Identity(identity) };
        MetanodeOptions {
            cluster: self.cluster,
            node: self.node,
            generation: self.generation,
            secret: self.secret.clone(),
            features: self.features,
            volume: self.volume,
            heartbeat_interval_ms: BEAT_MS,
            consensus: NodeConfig { identity, log, ..consensus },
            // With the short delays, the floor would overtake chunks that wait for a saturated link.
            patience: if self.features.has(Feature::Bulk) { Patience::default() } else { PATIENCE },
            sabotage,
        }
    }
}
