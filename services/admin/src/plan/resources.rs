//! Memory, restart and rebuild times of a full cluster. The constants are rounded from `docs/internals/scale.md`. Pure.

use std::time::Duration;

use holdfast_common::limits::{CHUNK_BYTES_MAX, SETS_PER_DISK};

use super::{Plan, PlanError};

const CHUNK_BYTES: f64 = CHUNK_BYTES_MAX as f64;
const SEEK_S: f64 = 0.005;

// Metanodes: the parts `checkpoints` and `large-volume`.
const FILE_BYTES: f64 = 200.0;
/// A full chunk's record, its extent and their indexes. Calculated from their encodings at 4+2.
const CHUNK_RECORD_BYTES: f64 = 130.0;
/// Allows for pages that a checkpoint pins, and for a second table while a replica catches up.
const MEMORY_FACTOR: f64 = 2.0;
/// The checkpoint with its garbage and its reserve, relative to the table in memory.
const DISK_FACTOR: f64 = 3.0;
const LOADED_BYTES_PER_S: f64 = 200e6;

// Datanodes: the part `disk`.
const SHARD_BYTES: f64 = 32.0;
const DISK_BASE_BYTES: f64 = (64 << 20) as f64;
/// The scan of the writes since the last checkpoint.
const TAIL_SCAN_S: f64 = 27.0;
const SHARD_LOG_BYTES: f64 = 60.0;
const SHARD_LOAD_S: f64 = 0.3e-6;

// The part `rebuild`.
const REBUILD_TARGETS_MAX: f64 = 32.0;
/// Relative to a rebuild that loads all its disks evenly.
const REBUILD_FACTOR: f64 = 1.15;

/// The value of a [`Figure`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Amount {
    /// Memory or disk space.
    Bytes(u64),
    /// A duration in whole seconds.
    Time(Duration),
}

/// An extrapolated need or duration.
#[derive(Clone, Copy, Debug)]
pub struct Figure {
    /// Also its key in JSON, with underscores.
    pub name: &'static str,
    /// Rounded up.
    pub amount: Amount,
    /// Follows the amount in a sentence.
    pub scope: &'static str,
    /// Whether its constants are `measured` or `simulated`.
    pub basis: &'static str,
}

#[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it is positive, and the cast saturates")]
fn whole(number: f64) -> u64 {
    number.ceil() as u64
}

impl Plan {
    /// The figures for so many files, on disks that transfer at this rate.
    pub fn resources(&self, files_count: u64, disk_bytes_per_s: u64) -> Result<Vec<Figure>, PlanError> {
        if disk_bytes_per_s == 0 {
            return Err(PlanError::Speed);
        }
        let (chunks, speed) = (self.estimate()?.usable_bytes as f64 / CHUNK_BYTES, disk_bytes_per_s as f64);
        let table_bytes = files_count as f64 * FILE_BYTES + (chunks + self.objects_count() as f64) * CHUNK_RECORD_BYTES;
        let shards = self.disk_bytes as f64 / self.shard_bytes();
        let restart_s = TAIL_SCAN_S + shards * (SHARD_LOG_BYTES / speed + SHARD_LOAD_S);
        let (bytes, time) = (|it| Amount::Bytes(whole(it)), |it| Amount::Time(Duration::from_secs(whole(it))));
        let disk_memory = DISK_BASE_BYTES + shards * SHARD_BYTES;
        let of_host = self.hosts_count.map(|count| {
            let memory = disk_memory * f64::from(self.disks_count.div_ceil(count.max(1)));
            ("host memory", bytes(memory), "for its datanodes", "measured")
        });
        let all = [
            ("metanode memory", bytes(table_bytes * MEMORY_FACTOR), "for each replica", "measured"),
            ("metanode disk", bytes(table_bytes * DISK_FACTOR), "for each replica", "measured"),
            ("metanode restart", time(table_bytes / LOADED_BYTES_PER_S), "to load the checkpoint", "measured"),
            ("datanode memory", bytes(disk_memory), "for each disk", "measured"),
            ("datanode restart", time(restart_s), "after a crash", "simulated"),
            ("fastest rebuild", time(self.rebuild_s(speed)), "in an idle cluster", "simulated"),
        ];
        Ok(all
            .into_iter()
            .chain(of_host)
            .map(|(name, amount, scope, basis)| Figure { name, amount, scope, basis })
            .collect())
    }

    /// The full objects that the data in stores takes.
    pub fn objects_count(&self) -> u64 {
        self.store_bytes.div_ceil(CHUNK_BYTES_MAX as u64)
    }

    fn shard_bytes(&self) -> f64 {
        CHUNK_BYTES / f64::from(self.layout.data_shards)
    }

    /// The busiest disk decides: one that shares a set with the lost one, one that replaces it, or one that does both.
    fn rebuild_s(&self, speed: f64) -> f64 {
        let [data, width, disks, zones] =
            [self.layout.data_shards, self.layout.width(), self.disks_count, self.layout.zones_count.max(1)]
                .map(f64::from);
        // Without a spare, a new disk takes the place of the lost one.
        let working = (disks - 1.0).max(width);
        let sources = (disks - 1.0).min(SETS_PER_DISK as f64 * (width - 1.0)).max(1.0);
        let targets = ((disks - width) / zones).clamp(1.0, REBUILD_TARGETS_MAX);
        let share = (data / sources).max(1.0 / targets).max((data + 1.0) / working);
        REBUILD_FACTOR * share * self.disk_bytes as f64 * (SEEK_S / self.shard_bytes() + 1.0 / speed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::tests::plan;

    #[test]
    fn more_disks_rebuild_faster_until_the_sets_limit_them() {
        let [seven, many, more] = [7, 240, 2400].map(|disks| plan((4, 2, 0), disks).rebuild_s(200e6));
        // One spare takes everything, or 80 disks read four times as much.
        assert!((seven / many - 20.0).abs() < 1e-9 && (many - more).abs() < 1e-9);
    }

    #[test]
    fn data_in_stores_costs_only_the_metanodes() {
        let [none, some] = [0, 1 << 50].map(|store_bytes| Plan { store_bytes, ..plan((4, 2, 0), 12) });
        let mut pairs = none.resources(0, 1).unwrap().into_iter().zip(some.resources(0, 1).unwrap());
        assert!(pairs.all(|(none, some)| (none.amount < some.amount) == none.name.starts_with("metanode")));
        assert_eq!(some.objects_count(), 1 << 28);
    }

    #[test]
    fn files_cost_only_the_metanodes() {
        let plan = plan((4, 2, 0), 12);
        let [few, most] = [0, u64::MAX].map(|files| plan.resources(files, 1).unwrap());
        assert!(few.iter().zip(most).all(|(few, most)| (few.amount < most.amount) == few.name.starts_with("metanode")));
        assert_eq!(plan.resources(1, 0).unwrap_err(), PlanError::Speed);
    }
}
