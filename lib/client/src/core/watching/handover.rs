//! Passes the watch and the unfinished recalls to the next process of a mount. Pure.

use super::{VALIDITY, Watching};
use crate::core::Core;
use crate::core::requests::Body;
use crate::core::saved::SavedWatch;
use holdfast_common::InodeId;
use holdfast_proto::lease::Watch;
use holdfast_proto::meta::read_request::Op;

impl Core {
    pub(in crate::core) fn save_watch(&self) -> SavedWatch {
        let watching = &self.watching;
        // It may never arrive, and all of it may be repeated.
        let unanswered = match watching.request.and_then(|(id, _)| self.requests.body(id)) {
            Some(Body::Question(Op::Watch(watch), _)) => watch.clone(),
            _ => Watch::default(),
        };
        SavedWatch {
            term: watching.term,
            attach: watching.attach.iter().cloned().collect(),
            heard: watching.heard,
            done: [&unanswered.done[..], &watching.done].concat(),
            kept: unanswered.kept,
            recalls: watching.duties.values().map(|duty| duty.recall.clone()).collect(),
            settling: watching.settling.keys().map(|(inode, _)| inode.0).collect(),
            next_number: watching.next_number,
        }
    }

    /// Files, leases and loans must have been restored, because the recalls start again.
    pub(in crate::core) fn restore_watch(&mut self, saved: SavedWatch) {
        let SavedWatch { term, attach, heard, done, kept, recalls, settling, next_number } = saved;
        let is_on = self.watching.is_on;
        self.watching = Watching { is_on, term, attach: attach.into(), done, next_number, ..Watching::default() };
        self.cache.kept.splice(..0, kept);
        recalls.into_iter().for_each(|recall| self.obey(recall));
        self.watching.heard = heard;
        settling.into_iter().for_each(|inode| self.begin_settling(InodeId(inode)));
    }

    /// A process that has crashed may have lent anything. The next attach makes other mounts wait until that has expired.
    pub(in crate::core) fn assume_loans(&mut self) {
        self.cache.loans.assume_unknown(self.now + VALIDITY);
    }
}
