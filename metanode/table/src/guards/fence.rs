//! Keeps a table free of locks between the check that it has none and its deletion or replacement.

use crate::{Denial, Table};
use holdfast_proto::meta::SessionKind;

impl Table {
    /// The fence is a session, so it expires if its command dies.
    fn is_fenced(&self) -> bool {
        self.locked_count() == Some(0)
            && self.sessions.iter().any(|(_, it)| it.kind == i32::from(SessionKind::LockFence))
    }

    pub(crate) fn check_unfenced(&self) -> Result<(), Denial> {
        if self.is_fenced() { Err(Denial::retained("the volume is being deleted or replaced")) } else { Ok(()) }
    }

    /// The count for heartbeats. It is at least 1 while a bucket can get a lock, which the next heartbeat would report too late.
    pub fn reported_locked_count(&self) -> Option<u64> {
        let may_lock = self.store_directory().is_some_and(|it| self.is_locking_store(it)) && !self.is_fenced();
        self.locked_count().map(|count| count.max(u64::from(may_lock)))
    }
}
