//! Keeps the two parts of an append together, if a kernel has split it in its page cache (decision 24).

use super::Lessor;
use holdfast_common::{InodeId, Rights, SessionId};
use holdfast_proto::effects::{Effect, Use};
use holdfast_proto::lease::ByteRange;
use holdfast_proto::meta::FileCommit;
use holdfast_proto::meta::mutation::Op;

/// Longest wait for the second part. The kernel does not tell whether there is one.
pub(super) const SECOND_PART_MS: u64 = 1000;

/// The session that alone may append to a file.
#[derive(Clone, Copy, Debug)]
pub(super) struct Appender {
    session: SessionId,
    /// `None` after an attach. Commits first wait for other sessions then, so the time counts from the first append that is held up.
    until_ms: Option<u64>,
}

pub(super) fn commits_of(op: &Op) -> impl Iterator<Item = &FileCommit> {
    op.effects().into_iter().filter_map(|effect| match effect {
        Effect::Inode(_, Use::Commit(file)) => Some(file),
        _ => None,
    })
}

impl Lessor<'_> {
    /// Whether the commit of a file that no lease hinders may be proposed now.
    pub(super) fn is_in_order(&mut self, session: SessionId, file: &FileCommit) -> bool {
        let inode = InodeId(file.inode);
        let awaited = match file {
            _ if file.appends && self.has_other_appender(session, inode) => return self.all.note_way(inode, false),
            FileCommit { is_mapped: true, .. } => file.written(),
            FileCommit { is_unfinished: true, .. } => {
                // Before the wait, so that a stream of other appends cannot prolong it.
                self.reserve_end(session, inode, Some(self.now_ms + SECOND_PART_MS));
                ByteRange::ALL
            }
            _ => return true,
        };
        let is_clear = !self.all.is_being_changed(session, inode, awaited);
        self.all.note_way(inode, is_clear)
    }

    fn has_other_appender(&mut self, asker: SessionId, inode: InodeId) -> bool {
        let Some(appender) = self.all.appenders.get_mut(&inode).filter(|it| it.session != asker) else { return false };
        let (session, until_ms) = (appender.session, *appender.until_ms.get_or_insert(self.now_ms + SECOND_PART_MS));
        self.now_ms < until_ms && self.all.rights(session, inode).contains(Rights::WRITE)
    }

    pub(super) fn reserve_end(&mut self, session: SessionId, inode: InodeId, until_ms: Option<u64>) {
        if self.all.rights(session, inode).contains(Rights::WRITE) {
            self.all.appenders.insert(inode, Appender { session, until_ms });
        }
    }

    /// Follows the entry of an append. Entries need not reach the log in the order of their claims.
    pub(super) fn note_append(&mut self, session: SessionId, inode: InodeId, is_unfinished: bool) {
        if is_unfinished {
            self.reserve_end(session, inode, Some(self.now_ms + SECOND_PART_MS));
        } else if self.all.appenders.get(&inode).is_some_and(|it| it.session == session) {
            self.all.appenders.remove(&inode);
        }
    }

    /// Forgets the reservations that have ended, and the changes that no attach can ask for any more.
    pub(super) fn tidy_writers(&mut self) {
        let mut appenders = std::mem::take(&mut self.all.appenders);
        appenders.retain(|inode, it| {
            it.until_ms.is_none_or(|until_ms| self.now_ms < until_ms)
                && self.all.rights(it.session, *inode).contains(Rights::WRITE)
        });
        self.all.appenders = appenders;
        if self.all.absent.is_empty() {
            self.all.unsettled.clear();
        }
    }
}
