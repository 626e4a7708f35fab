//! A steady load after the faults, under which background work must still complete its passes.

use std::time::Duration;

use holdfast_client::NewNode;
use holdfast_common::InodeId;

use super::sharing::make;
use super::{Desk, for_all};
use crate::truth::Stage;

const FILE_BYTES: u64 = 20_000;
const PAUSE: Duration = Duration::from_millis(200);

/// Runs until the audit begins. A quota may refuse the writes.
pub(crate) async fn rewrite_one_file(mut desk: Desk) {
    let inode = make(&desk, InodeId::ROOT, "churn", NewNode::File).await;
    let handle = desk.fs.open(inode, for_all()).await.expect("an open when all is well");
    while desk.truth().stage == Stage::Churn {
        let data = desk.pattern(FILE_BYTES);
        let written = desk.fs.write(handle, 0, data, false).await;
        let is_done = desk.sync(handle).await.and(written).is_ok();
        desk.truth().counts.rewrites_during_scrubs += u64::from(is_done);
        desk.runtime.sleep(PAUSE).await;
    }
    desk.fs.release(handle).await.expect("a release when all is well");
}
