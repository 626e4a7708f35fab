//! The progress and the totals of the backup commands.

use std::time::Duration;

use futures::future::LocalBoxFuture;
use holdfast_admin::text::counted;
use holdfast_backup::{Progress, Totals};
use holdfast_host::job::{limited, observed};
use serde_json::Value;

use crate::common::output::show_size;
use crate::common::progress;

/// Shows the totals on a terminal while the work runs.
pub(super) async fn watch<T>(done: &Progress, json: bool, work: LocalBoxFuture<'_, T>) -> T {
    let mut line = progress::Progress::begin(json);
    let text = |took: Duration| {
        let per_s = u128::from(done.totals().data_bytes) * 1000 / took.as_millis().max(1);
        format!("{}, {}/s", summary(done), show_size(u64::try_from(per_s).unwrap_or(u64::MAX)))
    };
    observed(work, || line.show(text)).await
}

pub(super) fn summary(done: &Progress) -> String {
    let Totals { files_count, data_bytes } = done.totals();
    format!("{}, {} of data", counted(files_count, "file"), show_size(data_bytes))
}

pub(super) fn with_totals(mut object: Value, done: &Progress) -> Value {
    let Totals { files_count, data_bytes } = done.totals();
    object["files"] = files_count.into();
    object["data_bytes"] = data_bytes.into();
    object
}

pub(super) fn paced(bytes_per_s: Option<u64>) -> Progress {
    bytes_per_s.map(|rate| Progress::limited_by(limited(rate))).unwrap_or_default()
}

/// Keys become relative to a directory, which leaves no name for these.
pub(super) fn warn_of_own_key(key: &str) {
    let shown = crate::common::output::show_path(key.as_ref());
    eprintln!("holdfast: warning: versions of the S3 key '{shown}' are left out; the directory above has them");
}
