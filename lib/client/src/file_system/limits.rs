//! The settings of rate limits, and the cost of each call for them and for `holdfast top` (decisions 20 and 42).

use super::{FileHandle, FileSystem};
use crate::core::effects::{Answer, Call};
use crate::core::rate_limits::Cost;
use crate::shell::Measurement;
use crate::{Error, RateLimits};
use futures::future::Either;
use holdfast_common::InodeId;
use holdfast_proto::effects::Effect;
use holdfast_proto::meta::{mutation, read_request};
use holdfast_proto::volume::Manage;
use holdfast_proto::volume::manage::Change;

/// To be dropped when the call ends.
type Measured<'a> = Option<Box<Measurement<'a>>>;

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

/// The file or directory that a call is about, or 0.
fn inode_of(call: &Call) -> InodeId {
    use read_request::Op;
    InodeId(match call {
        Call::Open { inode, .. } | Call::Barrier { inode, .. } => inode.0,
        Call::Create { request, .. } => request.parent,
        Call::Replace(_, op) => op.parent,
        Call::Mutate(op) => match op.effects().first() {
            Some(Effect::Inode(inode, _) | Effect::AddName(inode, _) | Effect::RemoveName(inode, _)) => *inode,
            Some(Effect::Create(op)) => op.parent,
            Some(Effect::Rename(op)) => op.parent,
            Some(Effect::Removal(op)) => op.names.first().map_or(0, |it| it.parent),
            Some(Effect::Copies(op)) => op.to,
            _ => 0,
        },
        Call::Ask(Op::Lookup(op)) => op.parent,
        Call::Ask(Op::GetAttr(op)) => op.inode,
        Call::Ask(Op::ReadDirectory(op)) => op.inode,
        Call::Ask(Op::ReadLink(op)) => op.inode,
        Call::Ask(Op::GetXattr(op)) => op.inode,
        Call::Ask(Op::ListXattr(op)) => op.inode,
        Call::Ask(Op::Resolve(op)) => op.inode,
        Call::Ask(Op::Query(op)) => op.positions.first().map_or(0, |it| it.directory),
        _ => 0,
    })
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

    /// Whether calls are limited or counted, and so should run [`crate::on_behalf_of`] their callers. It takes no lock, and is not part
    /// of the stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn needs_callers(&self) -> bool {
        self.mounted.shell.is_limited() || self.mounted.shell.is_metered()
    }

    /// Whether many reads wait for their turn, and so should be made [`Self::acting_as`] their users. It is not part of the stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn needs_readers(&self) -> bool {
        self.mounted.shell.fetches.is_backlogged()
    }

    /// No call is delayed until the result is dropped. It is not part of the stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn suspend_rate_limits(&self) -> impl Send + '_ {
        self.mounted.shell.exempt()
    }

    /// Runs a metadata operation in its turn. Without limits it begins now.
    pub(super) fn run_paced(&self, call: Call) -> impl Future<Output = Result<Answer, Error>> + Send + '_ {
        if !self.needs_callers() || is_free(&call) {
            return Either::Left(self.run(call));
        }
        let (shell, cost) = (&self.mounted.shell, [0, 0, operations_count(&call)]);
        let mut measurement = shell.is_metered().then(|| shell.measure(inode_of(&call), cost));
        let changes_nothing = matches!(call, Call::Ask(_) | Call::Open { .. });
        let begun = if shell.is_limited() { Err(call) } else { Ok(self.run(call)) };
        Either::Right(Box::pin(async move {
            let running = match begun {
                Ok(running) => running,
                Err(call) => {
                    shell.pace("metadata", cost).await;
                    self.run(call)
                }
            };
            if changes_nothing && running.has_ended_at_once() {
                shell.refund_operation();
                measurement.iter_mut().for_each(|it| it.cost = [0; 3]);
            }
            running.await
        }))
    }

    /// Waits for a read's turn. Only bytes before the end of the file count.
    pub(super) async fn pace_read(&self, handle: FileHandle, offset: u64, length_bytes: u32) -> Measured<'_> {
        let (_, file) = self.needs_callers().then(|| self.open_file(handle))?.ok()?;
        let cost = [file.size_bytes.saturating_sub(offset).min(length_bytes.into()), 0, 1];
        Box::pin(self.pace("read", file.inode, cost)).await
    }

    pub(super) async fn pace_write(&self, handle: FileHandle, length_bytes: usize) -> Measured<'_> {
        let (_, file) = self.needs_callers().then(|| self.open_file(handle))?.ok()?;
        Box::pin(self.pace("write", file.inode, [0, length_bytes as u64, 1])).await
    }

    async fn pace(&self, operation: &'static str, inode: InodeId, cost: Cost) -> Measured<'_> {
        let shell = &self.mounted.shell;
        let measurement = shell.is_metered().then(|| shell.measure(inode, cost));
        if shell.is_limited() {
            shell.pace(operation, cost).await;
        }
        measurement
    }

    /// A flush is counted, but never delayed.
    pub(super) fn measure_flush(&self, handle: FileHandle) -> Measured<'_> {
        let (_, file) = self.mounted.shell.is_metered().then(|| self.open_file(handle))?.ok()?;
        Some(self.mounted.shell.measure(file.inode, [0, 0, 1]))
    }
}
