//! Operations and releases that wait for an inode's generations to end. Pure.

use super::{Inode, Waiter};
use crate::core::OpId;

fn is_op_beyond((through, waiter): &(u64, Waiter), generation: u64) -> bool {
    *through > generation && matches!(waiter, Waiter::Op(_))
}

impl Inode {
    /// Has somebody told when every generation below has ended.
    pub(crate) fn wait(&mut self, through: u64, waiter: Waiter) {
        match (self.waiters.last_mut(), waiter) {
            (Some((last, Waiter::Releases(count))), Waiter::Releases(more)) if *last == through => *count += more,
            _ => self.waiters.push((through, waiter)),
        }
    }

    /// Whether somebody waits for its data, and not for the first time: so logs and databases are written.
    pub(crate) fn is_synced_again(&self) -> bool {
        self.rhythm.has_waited_before() && self.is_awaited()
    }

    /// Whether an fsync or a close waits for its only generation, which is therefore not the tail of a long write.
    pub(crate) fn is_synced_first(&self) -> bool {
        self.rhythm.was_fsynced && self.frozen_through() == 1 && self.is_awaited()
    }

    pub(crate) fn is_awaited(&self) -> bool {
        self.waiters.iter().any(|(_, waiter)| matches!(waiter, Waiter::Op(_)))
    }

    /// The operations whose wait ends with this generation.
    pub(crate) fn ops_awaiting(&self, generation: u64) -> impl Iterator<Item = OpId> {
        self.waiters.iter().filter_map(move |(through, waiter)| match waiter {
            Waiter::Op(op) if *through == generation + 1 => Some(*op),
            _ => None,
        })
    }

    /// Whether an operation waits for data that is not frozen yet.
    pub(crate) fn awaits_dirty(&self) -> bool {
        self.waiters.iter().any(|it| is_op_beyond(it, self.next_generation))
    }

    /// Takes out the waiters whose wait is over.
    pub(crate) fn take_waiters(&mut self) -> Vec<Waiter> {
        let unfrozen = if self.dirty.is_empty() { u64::MAX } else { self.next_generation };
        let oldest = self.flushing.front().map_or(unfrozen, |f| f.generation);
        self.waiters.extract_if(.., |(through, _)| *through <= oldest).map(|(_, waiter)| waiter).collect()
    }

    /// Dirty data that a sync waits for may have become several generations, from `first` on.
    pub(super) fn follow_freeze(&mut self, first: u64) {
        for (through, _) in self.waiters.iter_mut().filter(|it| is_op_beyond(it, first)) {
            *through = self.next_generation;
        }
    }
}
