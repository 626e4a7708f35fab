//! Keeps one mount from writing a program that another runs, as a kernel does for its own processes with ETXTBSY.
//!
//! A mount starts a cached program without a request. A writer first recalls that cache, and the watch that acknowledges the recall
//! lists the program.

use super::{Lessor, Waited};
use holdfast_common::{InodeId, Rights, SessionId};
use holdfast_proto::meta::Open;

/// A kernel reports the exit of a program, or the last close, only after the call has returned.
const RELEASE_MS_MAX: u64 = 200;

impl Lessor<'_> {
    /// Whether an open must be refused. `None` while that is not known.
    pub(crate) fn is_text_busy(&mut self, session: SessionId, open: &Open, waited: Waited) -> Option<bool> {
        let inode = InodeId(open.inode);
        let is_busy = if open.writes {
            self.may_change(session, inode).then_some(())?;
            self.all.others(session, inode, Rights::READ).any(|other| self.all.sessions.runs(other, inode))
        } else {
            let writers = Vec::from_iter(self.all.others(session, inode, Rights::WRITE));
            (self.may_look(session, inode) && !self.need_suspended(writers.clone())).then_some(())?;
            !writers.is_empty()
        };
        (!is_busy || waited.ms() >= RELEASE_MS_MAX).then_some(is_busy)
    }
}
