//! The caller for whom a task works, and the measuring of its calls for `holdfast top`. Nothing here is part of the stable API.

use super::Shell;
use crate::core::rate_limits::{Cost, User};
use crate::core::time::Moment;
use bytes::Bytes;
use holdfast_common::InodeId;
use holdfast_proto::activity::{Counts, Source, Spot};
use std::sync::Arc;

/// The origin of some calls.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct Caller {
    /// Its user has a share of the rate limits. All callers without one have one share together.
    pub source: Source,
    /// The directory that all its calls count for, instead of those of their inodes.
    pub directory: Option<Bytes>,
}

tokio::task_local! {
    static CALLER: Option<Arc<Caller>>;
}

impl Caller {
    /// That of the running work.
    #[must_use]
    pub fn current() -> Option<Arc<Self>> {
        CALLER.try_get().ok().flatten()
    }
}

/// Runs work whose calls count for this caller.
#[doc(hidden)]
pub fn on_behalf_of<F: Future>(caller: Option<Arc<Caller>>, work: F) -> impl Future<Output = F::Output> {
    CALLER.scope(caller, work)
}

pub(super) fn user() -> User {
    CALLER.try_with(|it| it.as_ref()?.source.uid).ok().flatten()
}

/// A call, which is counted when this is dropped.
pub(crate) struct Measurement<'a> {
    shell: &'a Shell,
    caller: Option<Arc<Caller>>,
    inode: InodeId,
    begun: Moment,
    /// Without an operation, nothing is counted.
    pub(crate) cost: Cost,
}

impl Shell {
    pub(crate) fn measure(&self, inode: InodeId, cost: Cost) -> Box<Measurement<'_>> {
        Box::new(Measurement { shell: self, caller: Caller::current(), inode, begun: self.now(), cost })
    }
}

impl Drop for Measurement<'_> {
    fn drop(&mut self) {
        let [read_bytes, written_bytes, operations_count] = self.cost;
        if operations_count == 0 {
            return;
        }
        let unknown = Caller::default();
        let Caller { source, directory } = self.caller.as_deref().unwrap_or(&unknown);
        let (inode, directory) = (if directory.is_some() { 0 } else { self.inode.0 }, directory.clone());
        self.shell.with(|core, now| {
            let busy_us = u64::try_from(now.since(self.begun).as_micros()).unwrap_or(u64::MAX);
            let counts = Some(Counts { operations_count, read_bytes, written_bytes, busy_us });
            core.meter.record(source, Spot { inode, directory, counts }, now);
        });
    }
}
