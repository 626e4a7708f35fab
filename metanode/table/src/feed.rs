//! Describes applied operations as events of the change feed. An event without content marks changes that were not recorded.

use super::Table;
use super::level::LIMITS_LEVEL;
use super::paths::{PATH_BYTES_MAX, is_upload};
use bytes::Bytes;
use holdfast_common::InodeId;
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{Attr, Code, Event, Kind, MutateResponse};
use holdfast_proto::volume::manage::Change as Managed;
use holdfast_proto::volume::{Change, ChangeKind};
use holdfast_proto::{bookkeeping, housekeeping, leader_only};

impl Table {
    pub(super) fn feed(&mut self, op: &Op, response: &MutateResponse, time_ns: i64) {
        if !self.policy().has_feed {
            return;
        }
        for change in self
            .changes_of(op, response, time_ns)
            .into_iter()
            .flatten()
            .filter(|it| !is_upload(&it.path) || !it.old_path.is_empty())
        {
            let change = Some(change).filter(|it| it.path.len().max(it.old_path.len()) <= PATH_BYTES_MAX);
            self.append_event(Event { time_ns, change, ..Event::default() });
        }
    }

    pub(super) fn end_feed(&mut self) {
        self.append_event(Event { time_ns: self.last_time_ns(), ..Event::default() });
    }

    /// `None` for an inode without a name.
    fn changes_of(&self, op: &Op, response: &MutateResponse, time_ns: i64) -> Vec<Option<Change>> {
        use ChangeKind::{Attributes, Create, Delete, Rename, Write};
        let change = |kind: ChangeKind, attr: Option<Attr>, path: Option<Bytes>| {
            let is_directory = attr?.kind() == Kind::Directory;
            Some(Change { kind: kind.into(), path: path?, inode: attr?.inode, is_directory, ..Change::default() })
        };
        let of = |kind, inode| change(kind, self.get_attr(InodeId(inode)).ok(), self.recorded_path(InodeId(inode)));
        let created = |parent, name: &Bytes| {
            change(Create, self.lookup(InodeId(parent), name).ok(), self.recorded_path_in(parent, name))
        };
        let only = match op {
            Op::Create(op) if !op.unnamed && response.attr.is_some_and(|it| it.btime_ns == time_ns) => {
                created(op.parent, &op.name)
            }
            // A replica may have given it a former birth time.
            Op::Create(op) if op.kind() == Kind::Directory && self.feature_level() >= LIMITS_LEVEL => {
                created(op.parent, &op.name)
            }
            Op::Link(op) => created(op.parent, &op.name),
            Op::Manage(op) => match op.change.as_ref() {
                Some(Managed::Restore(op)) => created(op.parent, &op.name),
                // Each name has had its own event.
                Some(Managed::RemoveNames(_)) => None,
                Some(Managed::TakeSnapshot(_) | Managed::SetSchedule(_) | Managed::SetPolicy(_)) => None,
                Some(Managed::Purge(_) | Managed::ChargePurged(_) | Managed::Dedupe(_) | housekeeping!()) | None => {
                    None
                }
            },
            Op::Unlink(op) => change(Delete, response.other_attr, self.recorded_path_in(op.parent, &op.name)),
            // Between two names of one file, a rename changes nothing.
            Op::Rename(op)
                if response.attr.is_some_and(|it| it.inode != self.entry(InodeId(op.parent), &op.name).inode) =>
            {
                let (old, new) =
                    (self.recorded_path_in(op.parent, &op.name), self.recorded_path_in(op.new_parent, &op.new_name));
                let moved = |attr, from: &Option<Bytes>, to: &Option<Bytes>| {
                    Some(Change { old_path: from.clone()?, ..change(Rename, attr, to.clone())? })
                };
                // A whiteout takes the old name.
                let other =
                    if op.exchange { moved(response.other_attr, &new, &old) } else { created(op.parent, &op.name) };
                return vec![moved(response.attr, &old, &new), other];
            }
            Op::Commit(op) => {
                let accepted = op.files.iter().zip(&response.commits).filter(|(_, result)| result.code() == Code::Ok);
                return accepted.map(|(file, _)| of(Write, file.inode)).collect();
            }
            Op::SetAttr(op) => of(if op.size_bytes.is_some() { Write } else { Attributes }, op.inode),
            Op::Fallocate(op) => of(Write, op.inode),
            Op::CopyRange(op) if response.covered_bytes > 0 => of(Write, op.inode),
            Op::SetXattr(op) => of(Attributes, op.inode),
            Op::RemoveXattr(op) => of(Attributes, op.inode),
            Op::SetAcl(op) => of(Attributes, op.inode),
            Op::Protect(op) => of(Attributes, op.inode),
            // It has opened a file, made one without a name, or changed nothing.
            Op::Create(_) | Op::Rename(_) | Op::CopyRange(_) => None,
            // Each step has had its own event.
            Op::Batch(_) | Op::Transact(_) => None,
            Op::SetStorage(_) | Op::NoteAccesses(_) | bookkeeping!() | leader_only!() => None,
        };
        vec![only]
    }
}
