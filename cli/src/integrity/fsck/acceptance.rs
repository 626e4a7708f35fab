//! `holdfast fsck --accept-loss`.

use anyhow::{Context as _, Result};
use holdfast_admin::fsck::Report;
use holdfast_admin::text::counted;
use holdfast_proto::volume::WriteOff;
use holdfast_proto::volume::manage::Change;

use crate::common::admin::AdminArgs;
use crate::common::confirm;
use crate::common::location::Location;
use crate::common::place::with_place;

/// Returns whether it has changed anything.
pub(super) async fn accept(admin: &AdminArgs, at: &Location, report: &Report, yes: bool) -> Result<bool> {
    let chunks = report.acceptable_chunks();
    if let left_count @ 1.. = report.beyond_repair.len() - chunks.len() {
        eprintln!(
            "holdfast: warning: the loss of {} cannot be accepted yet: restore or delete the lost files outside the snapshots, \
             also in the trash, and wait until the intact ones are copied",
            counted(left_count as u64, "chunk")
        );
    }
    if chunks.is_empty() {
        return Ok(false);
    }
    let count = counted(chunks.len() as u64, "chunk");
    confirm::require(yes, format!("This gives up what is left of {count} that only lost files in snapshots use."))
        .await?;
    with_place(admin, at, async |place| {
        for page in chunks.chunks(WriteOff::CHUNKS_MAX) {
            let change = Change::WriteOff(WriteOff { chunks: page.to_vec() });
            place.fs.manage(change).await.context("cannot accept the loss; check the volume again")?;
        }
        Ok(true)
    })
    .await
}
