//! Raises S3 events for changes of files. A new file raises its event when its writer closes it, so that it is complete.

use crate::Table;
use holdfast_common::limits::COMMIT_EXTENTS_MAX;
use holdfast_common::{InodeId, SessionId};
use holdfast_proto::bucket::{CREATED_EVENT, REMOVED_EVENT};
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{Event, ObjectEvent, SessionKind};
use holdfast_proto::volume::{Change, ChangeKind};

/// As in S3.
const KEY_BYTES_MAX: usize = 1024;

impl Table {
    /// Gateways raise their own events, and the files of a replica have raised theirs at the source.
    pub(super) fn raises_events_for(&self, session: SessionId) -> bool {
        use SessionKind::{Command, Library, Mount};
        self.policy().raises_events()
            && self.names_actors()
            && self.policy().incoming().is_none()
            && matches!(self.session_kind(session), Some(Mount | Library | Command))
    }

    pub(super) fn raise_events(&mut self, op: &Op, changes: &[Change], session: SessionId, time_ns: i64) {
        let closed = if let Op::Commit(op) = op { &op.closed[..] } else { &[] };
        for inode in closed.iter().take(COMMIT_EXTENTS_MAX).map(|inode| InodeId(*inode)) {
            if let Some(path) = self.view().recorded_path(inode).filter(|_| self.access_of(session).reaches(inode)) {
                self.raise(CREATED_EVENT, &path, time_ns);
            }
        }
        for change in changes {
            match (change.kind(), change.is_directory) {
                (ChangeKind::Create, false) if !matches!(op, Op::Create(_)) => {
                    self.raise(CREATED_EVENT, &change.path, time_ns)
                }
                (ChangeKind::Delete, false) => self.raise(REMOVED_EVENT, &change.path, time_ns),
                (ChangeKind::Rename, false) => {
                    // After an exchange, both names exist.
                    if !matches!(op, Op::Rename(op) if op.exchange) {
                        self.raise(REMOVED_EVENT, &change.old_path, time_ns);
                    }
                    self.raise(CREATED_EVENT, &change.path, time_ns);
                }
                (ChangeKind::Rename, true) => self.raise(CREATED_EVENT, &[&change.path[..], b"/"].concat(), time_ns),
                (ChangeKind::Create | ChangeKind::Delete | ChangeKind::Write | ChangeKind::Attributes, _) => {}
            }
        }
    }

    fn raise(&mut self, name: &str, path: &[u8], time_ns: i64) {
        let Some(key) = str::from_utf8(path).ok().filter(|it| it.len() <= KEY_BYTES_MAX) else { return };
        let principal = self.scratch.actor.as_ref().map(|it| it.credential.clone()).unwrap_or_default();
        let object =
            ObjectEvent { name: name.into(), key: key.into(), principal, is_from_file: true, ..ObjectEvent::default() };
        self.events.append(Event { time_ns, object: Some(object), ..Event::default() });
    }
}
