//! Passes the watch and the unfinished recalls to the next process of a mount. Pure.

use super::Recalls;
use crate::core::Core;
use crate::core::formats::saved::SavedWatch;
use crate::core::requests::Body;
use holdfast_common::InodeId;
use holdfast_proto::lease::Watch;
use holdfast_proto::meta::read_request::Op;

impl Core {
    pub(in crate::core) fn save_watch(&self) -> SavedWatch {
        let watching = &self.recalls;
        // It may never arrive, and all of it may be repeated.
        let unanswered = match watching.request.and_then(|(id, _)| self.requests.body(id)) {
            Some(Body::Question(Op::Watch(watch), _)) => Watch::clone(watch),
            _ => Watch::default(),
        };
        SavedWatch {
            term: watching.term,
            attach: watching.attach.iter().cloned().collect(),
            heard: watching.heard,
            done: [&unanswered.done[..], &watching.done].concat(),
            kept: unanswered.kept,
            recalls: watching.pending.values().map(|it| it.recall.clone()).collect(),
            settling: watching.settling.keys().map(|(inode, _)| inode.0).collect(),
            next_number: watching.next_number,
        }
    }

    /// Files, leases and loans must have been restored, because the recalls start again.
    pub(in crate::core) fn restore_watch(&mut self, saved: SavedWatch) {
        let SavedWatch { term, attach, heard, done, recalls, settling, next_number, .. } = saved;
        let (is_on, references) = (self.recalls.is_on, self.recalls.references.take());
        self.recalls =
            Recalls { is_on, term, attach: attach.into(), done, next_number, references, ..Recalls::default() };

        recalls.into_iter().for_each(|recall| self.begin_recall(recall));
        self.recalls.heard = heard;
        settling.into_iter().for_each(|inode| self.begin_settling(InodeId(inode)));
    }
}
