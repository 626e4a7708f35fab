//! The requests that wait for a datanode's disk. A slow disk serves one read, or one group commit, at a time.

use std::time::Duration;

use holdfast_datanode::DataRequest;

use crate::role::{Timer, Wish};

pub(super) struct DiskQueue {
    is_slow: bool,
    is_busy: bool,
    /// Requests with their calls, oldest first.
    waiting: Vec<(u64, DataRequest)>,
    /// Requests that found the disk busy and are not counted yet.
    delayed_count: u64,
}

impl DiskQueue {
    pub(super) fn new(is_slow: bool) -> Self {
        Self { is_slow, is_busy: false, waiting: Vec::new(), delayed_count: 0 }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn push(&mut self, call: u64, request: DataRequest) {
        self.delayed_count += u64::from(self.is_busy);
        self.waiting.push((call, request));
    }

    /// Takes the requests to execute now, and adds those that had to wait to a counter.
    pub(super) fn take(&mut self, delayed_count: &mut u64) -> Vec<(u64, DataRequest)> {
        *delayed_count += std::mem::take(&mut self.delayed_count);
        let is_read = |request: &DataRequest| matches!(request, DataRequest::Read(_));
        let oldest = self.waiting.first().map(|(call, request)| (*call, is_read(request)));
        let is_due = |(call, request): &mut (u64, DataRequest)| match (request, oldest) {
            _ if !self.is_slow => true,
            // These are answered from memory.
            (DataRequest::Probe(_) | DataRequest::Reserve(_), _) => true,
            _ if self.is_busy => false,
            (_, Some((oldest, true))) => *call == oldest,
            (request, _) => !is_read(request),
        };
        self.waiting.extract_if(.., is_due).collect()
    }

    /// The requests that were taken need the disk for a time. Returns the timer after which the next are due.
    pub(super) fn occupy_disk(&mut self, duration_ns: u64) -> Option<Wish> {
        let is_needed = self.is_slow && !self.is_busy && (duration_ns > 0 || !self.is_empty());
        self.is_busy |= is_needed;
        is_needed.then(|| Wish::Arm { timer: Timer::Job, after: Duration::from_nanos(duration_ns) })
    }

    pub(super) fn disk_is_free(&mut self) {
        self.is_busy = false;
    }
}
