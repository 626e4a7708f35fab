//! The memory that all tables of a metanode take together, with its metrics and log messages. [`Pressure`] decides what follows.

use holdfast_common::NodeId;
use holdfast_metrics::MetadataMemory;
use holdfast_node::Duties;
use holdfast_proto::duties::{Duty, Severity};
use holdfast_table::Pressure;
use parking_lot::Mutex;
use std::sync::Arc;

/// Half of what the process may use. The rest is for the Raft log, leases, and the leaves that change while a snapshot is written.
/// There is no limit if `/proc` cannot be read.
pub(crate) fn default_limit_bytes() -> u64 {
    holdfast_serving::host::memory_bytes().map_or(u64::MAX, |bytes| bytes / 2)
}

const MEMORY: Duty = Duty::new("metadata_memory", "admitting new metadata").graded(Severity::Unavailable);

#[derive(Debug)]
pub(crate) struct Budget {
    limit_bytes: u64,
    usage: Mutex<Usage>,
    metrics: MetadataMemory,
    duties: Duties,
}

#[derive(Debug, Default)]
struct Usage {
    bytes: u64,
    /// The log says that the limit is reached.
    is_reported: bool,
}

/// One table's part of the budget, given back when it is dropped.
#[derive(Debug)]
pub(crate) struct Share {
    budget: Arc<Budget>,
    bytes: u64,
}

impl Budget {
    pub(crate) fn new(node: NodeId, limit_bytes: u64, duties: Duties) -> Arc<Self> {
        Arc::new(Self {
            limit_bytes,
            usage: Mutex::default(),
            metrics: MetadataMemory::new(node.0, limit_bytes),
            duties,
        })
    }

    pub(crate) fn share(self: &Arc<Self>) -> Share {
        Share { budget: Arc::clone(self), bytes: 0 }
    }

    fn replace(&self, former_bytes: u64, bytes: u64) {
        let mut usage = self.usage.lock();
        let was_full = usage.bytes >= self.limit_bytes;
        usage.bytes = usage.bytes - former_bytes + bytes;
        let (used_bytes, limit_bytes) = (usage.bytes, self.limit_bytes);
        self.metrics.set(used_bytes);
        match (was_full, used_bytes >= limit_bytes) {
            (false, true) => self.duties.failed(
                MEMORY,
                "the memory limit is reached, so the volumes that it leads refuse new files",
                "delete files, or raise 'memory' in [metanode] and run 'systemctl restart holdfast'",
            ),
            (true, false) => self.duties.succeeded(MEMORY),
            _ => {}
        }
        if used_bytes >= limit_bytes && !usage.is_reported {
            usage.is_reported = true;
            tracing::error!(
                used_bytes,
                limit_bytes,
                "metadata has reached this metanode's memory limit; the volumes that it leads refuse new files with ENOSPC: \
                 delete files, or raise 'memory' in the [metanode] section of the configuration"
            );
        } else if used_bytes < limit_bytes - limit_bytes / 100 {
            // With a margin, or a program that deletes and creates at the limit would flood the log.
            usage.is_reported = false;
        }
    }
}

impl Share {
    pub(crate) fn set(&mut self, bytes: u64) {
        self.budget.replace(std::mem::replace(&mut self.bytes, bytes), bytes);
    }

    /// Of the whole budget.
    pub(crate) fn room_bytes(&self) -> u64 {
        self.budget.limit_bytes.saturating_sub(self.budget.usage.lock().bytes)
    }

    /// Of the whole budget.
    pub(crate) fn pressure(&self) -> Pressure {
        Pressure::of(self.budget.usage.lock().bytes, self.budget.limit_bytes)
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_share_one_limit_and_a_dropped_table_gives_its_part_back() {
        let budget = Budget::new(NodeId(1), 1000, Duties::default());
        let (mut one, mut other) = (budget.share(), budget.share());
        one.set(600);
        for (bytes, pressure) in
            [(399, Pressure::Normal), (400, Pressure::Full), (649, Pressure::Full), (650, Pressure::Overrun)]
        {
            other.set(bytes);
            assert_eq!(one.pressure(), pressure);
        }
        drop(other);
        assert_eq!(one.pressure(), Pressure::Normal);
    }
}
