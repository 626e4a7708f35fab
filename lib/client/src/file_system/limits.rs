//! Rate limits: their settings, and the cost of each call (decision 20).

use super::{FileHandle, FileSystem};
use crate::core::effects::{Answer, Call};
use crate::{Error, RateLimits};
use futures::future::Either;
use holdfast_proto::meta::{mutation, read_request};
use holdfast_proto::volume::Manage;
use holdfast_proto::volume::manage::Change;

/// Health checks and the client's own upkeep.
fn is_free(call: &Call) -> bool {
    matches!(call, Call::Ask(read_request::Op::StatFs(_)) | Call::Mutate(mutation::Op::NoteAccesses(_)))
}

fn operations_count(call: &Call) -> u64 {
    match call {
        Call::Mutate(mutation::Op::Manage(Manage { change: Some(Change::RemoveNames(op)) })) => op.names.len() as u64,
        Call::Mutate(mutation::Op::Manage(Manage { change: Some(Change::CopyNames(op)) })) => op.names.len() as u64,
        _ => 1,
    }
}

impl FileSystem {
    /// Replaces those of [`crate::MountBuilder::rate_limits`], also for calls that are waiting.
    pub fn set_rate_limits(&self, limits: RateLimits) {
        self.mounted.shell.set_own_limits(limits.each());
    }

    /// The limits in force: the client's own or those that an administrator has assigned, within its share of the volume's.
    #[must_use]
    pub fn rate_limits(&self) -> RateLimits {
        let [read_bytes_per_s, write_bytes_per_s, operations_per_s] =
            self.mounted.shell.with(|core, _| core.rate_limiter.limits());
        RateLimits { read_bytes_per_s, write_bytes_per_s, operations_per_s }
    }

    /// Whether any limit is in force. It takes no lock, and is not part of the stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn is_rate_limited(&self) -> bool {
        self.mounted.shell.is_limited()
    }

    /// No call is delayed until the result is dropped. It is not part of the stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn suspend_rate_limits(&self) -> impl Send + '_ {
        self.mounted.shell.exempt()
    }

    /// Runs a metadata operation in its turn. Without limits it begins now.
    pub(super) fn run_paced(&self, call: Call) -> impl Future<Output = Result<Answer, Error>> + Send + '_ {
        let shell = &self.mounted.shell;
        if !shell.is_limited() || is_free(&call) {
            return Either::Left(self.run(call));
        }
        Either::Right(Box::pin(async move {
            shell.pace("metadata", [0, 0, operations_count(&call)]).await;
            let changes_nothing = matches!(call, Call::Ask(_) | Call::Open { .. });
            let running = self.run(call);
            if changes_nothing && running.has_ended_at_once() {
                shell.refund_operation();
            }
            running.await
        }))
    }

    /// Only bytes before the end of the file count.
    pub(super) async fn pace_read(&self, handle: FileHandle, offset: u64, length_bytes: u32) {
        if self.mounted.shell.is_limited() {
            let left_bytes = self.open_file(handle).map_or(0, |(_, file)| file.size_bytes.saturating_sub(offset));
            Box::pin(self.mounted.shell.pace("read", [left_bytes.min(length_bytes.into()), 0, 1])).await;
        }
    }

    pub(super) async fn pace_write(&self, length_bytes: usize) {
        if self.mounted.shell.is_limited() {
            Box::pin(self.mounted.shell.pace("write", [0, length_bytes as u64, 1])).await;
        }
    }
}
