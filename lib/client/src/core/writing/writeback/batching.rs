//! Inline commits that share an entry with the deferred changes before them, and with one change after them (decision 18).

use super::inline::extents_of;
use super::jobs::{Sequel, Work};
use crate::core::asyncdirs::journal::Data;
use crate::core::{Asker, Core, JobId, Response, Sabotage, State, Then};
use holdfast_proto::meta::{Batch, MutateResponse, mutation};

impl Core {
    /// Position that a batch must reach to carry the inline commit of these works. All of their files must have changes in it: the
    /// commit then needs no lease beyond those of the batch, for which other mounts may be waiting (R17).
    pub(super) fn position_to_join(&self, works: &[Work]) -> Option<u64> {
        let positions = || works.iter().map(|work| self.cache.position_of(work.inode.0));
        positions().max().filter(|_| {
            self.writeback.inlining.takes_first_syncs && positions().all(|it| self.asyncdirs.journal.is_unsent(it))
        })
    }

    /// Sends the next batch with all inline jobs whose positions it reaches, so that their callers share a sync.
    pub(super) fn commit_with_batch(&mut self, joining: &[(u64, JobId)]) {
        let journal = &mut self.asyncdirs.journal;
        joining.iter().for_each(|(position, _)| journal.hurry(*position));
        if let Some(batch) = joining.iter().min().and_then(|(position, _)| journal.batch_through(*position)) {
            let reached = joining.iter().filter(|(position, _)| !journal.is_unsent(*position));
            let reached = reached.map(|(_, id)| *id).collect();
            self.send_with_data(batch, reached);
        }
    }

    /// Sends a batch with the data that its links depend on, and with as many of these inline jobs as fit.
    pub(in crate::core) fn send_with_data(&mut self, batch: Batch, mut jobs: Vec<JobId>) {
        let work = |data: Data| {
            let inode = self.files.get(data.inode)?;
            let frozen = inode.frozen(data.generation)?;
            Some((Work::of(inode, frozen), extents_of(&frozen.ranges)))
        };
        let data = self.asyncdirs.journal.sent_data().into_iter();
        let (works, extents): (Vec<_>, _) = data.map(|it| work(it).expect("it was frozen for this batch")).unzip();
        if !works.is_empty() {
            jobs.insert(0, self.writeback.jobs.add_inline(works, extents));
        }
        let Some((&id, others)) = jobs.split_first() else {
            self.mutate(mutation::Op::Batch(batch), Asker::Batch(None));
            return;
        };
        others.iter().for_each(|other| self.writeback.jobs.join_inline(id, *other));
        self.commit(id, Some(batch));
    }

    /// Ends a batch with a change that waits for nothing but this commit and the batch's deferred changes, if there is one.
    pub(super) fn add_sequel(&self, works: &[Work], batch: &mut Option<Batch>) -> Option<Sequel> {
        let is_in_batch = batch.is_some();
        let journal = &self.asyncdirs.journal;
        let is_last = if is_in_batch { !journal.is_unsent(journal.end()) } else { journal.has_applied(journal.end()) };
        if !self.writeback.inlining.takes_ordered
            || !(is_last || self.settings.sabotage == Sabotage::RenameOvertakesJournal)
        {
            return None;
        }
        let mut ops = works.iter().flat_map(|work| {
            let inode = self.files.get(work.inode).filter(|inode| inode.loss.is_none());
            inode.into_iter().flat_map(|inode| inode.ops_awaiting(work.generation))
        });
        ops.find_map(|op| match self.operations.state(op)? {
            State::Flushing { then: Then::Secured(_, Some(rename)), .. } if !self.asyncdirs.lost.may_refuse(op) => {
                batch.get_or_insert_default().rename = Some(rename.clone());
                Some(Sequel::Rename(op))
            }
            State::Flushing { then: Then::Change(inode, change), .. } => {
                let set = self.as_sequel(*inode, change)?;
                batch.get_or_insert_default().set_attr = Some(set.into());
                Some(Sequel::Attributes(self.describe_change(op, *inode, change)))
            }
            _ => None,
        })
    }

    /// If the table has not made the change, the operation goes on after its flush, and sends the change by itself.
    pub(super) fn sequel_answered(&mut self, sequel: Sequel, response: MutateResponse) {
        let asker = match sequel {
            Sequel::Rename(op) if response.has_renamed => Asker::Op(op),
            Sequel::Attributes(change) if response.has_set_attr => Asker::Barrier(change),
            _ => return,
        };
        self.deliver(asker, Ok(Response::Mutate(Box::new(response))));
    }
}
