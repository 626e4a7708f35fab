//! Counts the shard reads and writes that a disk serves. Heartbeats report the totals.

use std::time::Instant;

use holdfast_proto::control::Traffic;
use parking_lot::Mutex;

pub(crate) struct TrafficMeter {
    started: Instant,
    totals: Mutex<Traffic>,
}

impl TrafficMeter {
    pub(crate) fn start() -> Self {
        Self { started: Instant::now(), totals: Mutex::default() }
    }

    /// Counts a read that was queued at `begun`, and ends now.
    pub(crate) fn count_read(&self, bytes: usize, begun: Instant) {
        let (time_us, mut totals) = (elapsed_us(begun), self.totals.lock());
        totals.reads_count += 1;
        totals.read_bytes += bytes as u64;
        totals.read_time_us += time_us;
    }

    /// Counts a write that was queued at `begun`, and is durable now.
    pub(crate) fn count_write(&self, bytes: usize, begun: Instant) {
        let (time_us, mut totals) = (elapsed_us(begun), self.totals.lock());
        totals.writes_count += 1;
        totals.write_bytes += bytes as u64;
        totals.write_time_us += time_us;
    }

    pub(crate) fn totals(&self) -> Traffic {
        Traffic { elapsed_us: elapsed_us(self.started), ..*self.totals.lock() }
    }
}

fn elapsed_us(since: Instant) -> u64 {
    since.elapsed().as_micros().try_into().unwrap_or(u64::MAX)
}
