//! Describes applied operations as events of the change feed. An event without content marks changes that were not recorded.

use crate::Table;
use crate::level::LIMITS_LEVEL;
use crate::state::{PATH_BYTES_MAX, View, is_upload};
use bytes::Bytes;
use holdfast_common::{InodeId, SessionId};
use holdfast_proto::effects::{Effect, Use};
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{Attr, Code, Event, Kind, MutateResponse, Rename};
use holdfast_proto::volume::{Change, ChangeKind};

impl Table {
    pub(crate) fn feed(
        &mut self,
        op: &Op,
        effects: &[Effect<'_>],
        response: &MutateResponse,
        session: SessionId,
        time_ns: i64,
    ) {
        let (has_feed, raises_events) = (self.policy().has_feed, self.raises_events_for(session));
        if !has_feed && !raises_events {
            return;
        }
        let changes = changes_of(self.view(), effects, response, time_ns);
        if raises_events {
            self.raise_events(op, &changes, session, time_ns);
        }
        let files = if let Op::Commit(op) = op { &op.files[..] } else { &[] };
        let mut writers =
            files.iter().zip(&response.commits).filter(|(_, it)| it.code() == Code::Ok).map(|(file, _)| file);
        for change in changes.into_iter().filter(|_| has_feed) {
            let mut actor = self.scratch.actor.clone();
            if let Some((actor, file)) = actor.as_mut().zip(writers.find(|file| file.inode == change.inode)) {
                actor.uid = file.uid;
            }
            if !is_upload(&change.path) || !change.old_path.is_empty() {
                let change = Some(change).filter(|it| it.path.len().max(it.old_path.len()) <= PATH_BYTES_MAX);
                self.events.append(Event { time_ns, change, actor, ..Event::default() });
            }
        }
    }

    /// The retained events after a sequence number, oldest first.
    pub fn events_after(&self, sequence: u64) -> impl Iterator<Item = Event> {
        self.events.after(sequence)
    }
}

/// `None` for an inode without a name.
fn change(kind: ChangeKind, attr: Option<Attr>, path: Option<Bytes>) -> Option<Change> {
    let is_directory = attr?.kind() == Kind::Directory;
    Some(Change { kind: kind.into(), path: path?, inode: attr?.inode, is_directory, ..Change::default() })
}

fn created(view: View<'_>, parent: u64, name: &Bytes) -> Option<Change> {
    change(ChangeKind::Create, view.lookup(InodeId(parent), name).ok(), view.recorded_path_in(parent, name))
}

fn changes_of(view: View<'_>, effects: &[Effect<'_>], response: &MutateResponse, time_ns: i64) -> Vec<Change> {
    let (mut changes, mut commits) = (Vec::new(), response.commits.iter());
    for effect in effects {
        match *effect {
            Effect::Inode(inode, how) => {
                let kind = match how {
                    Use::Times | Use::Attributes { .. } | Use::Record(_) | Use::Flags(_) => ChangeKind::Attributes,
                    Use::Size { .. } | Use::Allocate | Use::Zero(_) => ChangeKind::Write,
                    Use::Copy(_) if response.covered_bytes > 0 => ChangeKind::Write,
                    Use::Commit(_) if commits.next().is_some_and(|it| it.code() == Code::Ok) => ChangeKind::Write,
                    Use::Copy(_) | Use::Commit(_) => continue,
                    Use::Read | Use::Placement | Use::Indirect | Use::Link | Use::Lock | Use::Storage => continue,
                };
                changes.extend(change(kind, view.get_attr(InodeId(inode)).ok(), view.recorded_path(InodeId(inode))));
            }
            Effect::Create(op) => {
                let is_new = !op.unnamed && response.attr.is_some_and(|it| it.btime_ns == time_ns);
                // A replica may have given a directory its former birth time.
                if is_new || (op.kind() == Kind::Directory && view.volume.feature_level() >= LIMITS_LEVEL) {
                    changes.extend(created(view, op.parent, &op.name));
                }
            }
            Effect::AddName(parent, name) => changes.extend(created(view, parent, name)),
            Effect::Restore(op) => changes.extend(created(view, op.parent, &op.name)),
            Effect::RemoveName(parent, name) => {
                changes.extend(change(ChangeKind::Delete, response.other_attr, view.recorded_path_in(parent, name)));
            }
            Effect::Rename(op) => changes.extend(renamed(view, op, response).into_iter().flatten()),
            // Each step has had its own event.
            Effect::Transaction(_) | Effect::Removal(_) | Effect::Copies(_) | Effect::Batch => {}
            Effect::Purge(_) | Effect::AccessTimes(_) | Effect::SnapshotIndex(_) | Effect::UnlistSnapshot(_) => {}
            Effect::TakeSnapshot | Effect::SetPolicy(_) | Effect::Administer => {}
        }
    }
    changes
}

fn renamed(view: View<'_>, op: &Rename, response: &MutateResponse) -> [Option<Change>; 2] {
    // Between two names of one file, a rename changes nothing.
    if response.attr.is_none_or(|it| it.inode == view.entry(InodeId(op.parent), &op.name).inode) {
        return [None, None];
    }
    let (old, new) = (view.recorded_path_in(op.parent, &op.name), view.recorded_path_in(op.new_parent, &op.new_name));
    let moved = |attr, from: &Option<Bytes>, to: &Option<Bytes>| {
        Some(Change { old_path: from.clone()?, ..change(ChangeKind::Rename, attr, to.clone())? })
    };
    // A whiteout takes the old name.
    let other = if op.exchange { moved(response.other_attr, &new, &old) } else { created(view, op.parent, &op.name) };
    [moved(response.attr, &old, &new), other]
}
