//! A counter that a worker raises while it is responsive, in an anonymous file (decision 25).
//!
//! Unlike messages, it cannot fill the channel of a frozen keeper, and earlier releases ignore it.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);

/// Set once the volume is mounted.
pub(super) type Check = Arc<OnceLock<Box<dyn Fn() -> bool + Send + Sync>>>;

/// `None` for a worker of an earlier release.
pub(super) fn read(file: &File) -> Option<u64> {
    let mut bytes = [0; 8];
    file.read_exact_at(&mut bytes, 0).ok().map(|()| u64::from_le_bytes(bytes))
}

/// Runs `work`. Each beat shows that this thread, the timers and the runtime's threads make progress, and that the check has passed.
pub(super) async fn during<T>(file: Option<File>, check: &Check, work: impl Future<Output = T>) -> T {
    let Some(file) = file else { return work.await };
    let beating = async {
        let mut count = 0_u64;
        loop {
            // Only the first write allocates. If it fails, the keeper does not watch this worker.
            let _ = file.write_all_at(&count.to_le_bytes(), 0);
            tokio::time::sleep(INTERVAL).await;
            let check = Arc::clone(check);
            let checked = tokio::spawn(async move { check.get().is_none_or(|check| check()) }).await;
            count += u64::from(checked.unwrap_or(false));
        }
    };
    tokio::select! {
        biased;
        never = beating => never,
        outcome = work => outcome,
    }
}
