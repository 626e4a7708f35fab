//! Deduplicates the files and snapshots of the other programs, whose models check the result.
//!
//! Their patterns repeat every 2 KiB, so small blocks have many duplicates. Clients do not take turns: runs may overlap.

use std::path::PathBuf;
use std::time::Duration;

use holdfast_dedupe::{Settings, run};
use holdfast_proto::dedupe::Progress;

use super::Desk;

const PAUSE_MS: u64 = 3_000;
/// Lets writes, snapshots and repacks come between the phases.
const BATCH_PAUSE_MS: u64 = 150;

/// Runs until the programs are to stop.
pub(crate) async fn work_on_duplicates(mut desk: Desk) {
    while desk.goes_on() {
        // All records fit in memory, so no file is used.
        let settings = Settings { block_bytes: 2048 << desk.random.below(2), ..Settings::new(PathBuf::new(), [0; 32]) };
        let pause = |_: &Progress, _| {
            let sleep = desk.runtime.sleep(Duration::from_millis(desk.random.below(BATCH_PAUSE_MS)));
            async {
                sleep.await;
                Ok(())
            }
        };
        if let Ok(totals) = desk.fs.once(|fs| async move { run(&fs, &settings, pause).await }).await {
            desk.truth().counts.bytes_deduplicated += totals.duplicate_bytes.saturating_sub(totals.skipped_bytes);
        }
        desk.pause(PAUSE_MS).await;
    }
}
