//! Snapshots of tables that are being fetched. Each is a file without a name, which goes with its last handle.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fs::File;
use std::sync::Arc;

/// Snapshots kept at once; the one that was not asked for the longest gives way.
const EXPORTS_MAX: usize = 4;
/// Time for which one is kept that nobody asks for.
const IDLE_MS: u64 = 60_000;

/// Snapshots by the number of their transfer, each with the time of its last request.
#[derive(Debug, Default)]
pub(crate) struct Exports(Mutex<BTreeMap<u64, (Arc<File>, u64)>>);

impl Exports {
    pub(crate) fn keep(&self, transfer: u64, file: File, now_ms: u64) {
        let mut all = self.0.lock();
        let oldest = all.iter().min_by_key(|(_, (_, asked_ms))| *asked_ms).map(|(transfer, _)| *transfer);
        if let Some(oldest) = oldest.filter(|_| all.len() >= EXPORTS_MAX) {
            all.remove(&oldest);
        }
        all.insert(transfer, (Arc::new(file), now_ms));
    }

    pub(crate) fn get(&self, transfer: u64, now_ms: u64) -> Option<Arc<File>> {
        let mut all = self.0.lock();
        let (file, asked_ms) = all.get_mut(&transfer)?;
        *asked_ms = now_ms;
        Some(Arc::clone(file))
    }

    pub(crate) fn expire(&self, now_ms: u64) {
        self.0.lock().retain(|_, (_, asked_ms)| now_ms.saturating_sub(*asked_ms) < IDLE_MS);
    }
}
