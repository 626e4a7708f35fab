//! Moves of directories between quotas. They change the accounts of all inodes below, which one entry cannot book.

use crate::level::ROLLBACK_LEVEL;
use crate::{Denial, Table};
use holdfast_common::{InodeId, SessionId};
use holdfast_proto::meta::{Kind, Rename};
use holdfast_proto::volume::{Account, AccountKind, Quota};
use std::collections::BTreeSet;

impl Table {
    /// The directories with a quota that a directory would enter or leave.
    pub(crate) fn crossed_quotas(&self, op: &Rename) -> BTreeSet<InodeId> {
        let (from, to) = (InodeId(op.parent), InodeId(op.new_parent));
        let is_directory = |parent, name| self.entry(parent, name).kind() == Kind::Directory;
        let limited = |directory| {
            BTreeSet::from_iter(self.ancestry.scopes_above(directory).filter(|it| self.quotas.limits_directory(*it)))
        };
        let may_cross = self.quotas.len() > 0
            && (is_directory(from, &op.name) || (op.exchange && is_directory(to, &op.new_name)))
            && self.live_directory(to.0).is_ok();
        if may_cross { &limited(from) ^ &limited(to) } else { BTreeSet::new() }
    }

    /// Only a rollback, a restore and a replica's receiver may cross: a quota is not enforced in full until it is counted again.
    pub(crate) fn check_crossing(&self, op: &Rename, session: SessionId) -> Result<(), Denial> {
        let is_receiver = self.replica().is_some_and(|it| it.receiver == session.0);
        let may_cross = self.feature_level() >= ROLLBACK_LEVEL && (is_receiver || self.is_rewriting(session));
        if may_cross || self.crossed_quotas(op).is_empty() {
            return Ok(());
        }
        Err(Denial::crossing("the directories have different quotas"))
    }

    /// Has the leader count the usage of a directory again.
    pub(crate) fn recount_quota(&mut self, directory: InodeId) {
        let account = Account { kind: AccountKind::Directory.into(), id: directory.0 };
        if let Some(quota) = self.quotas.remove(account) {
            self.quotas.insert(Quota { used_bytes: 0, used_inodes: 0, counted_below: 0, ..quota });
            self.change_rules();
        }
    }
}
