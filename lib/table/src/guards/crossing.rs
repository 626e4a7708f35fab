//! Moves of directories between quotas. They change the accounts of all inodes below, which one entry cannot book.

use crate::Denial;
use crate::level::ROLLBACK_LEVEL;
use crate::state::{Quotas, View};
use holdfast_common::{InodeId, SessionId};
use holdfast_proto::meta::{Kind, Rename};
use std::collections::BTreeSet;

/// The directories with a quota that a directory would enter or leave.
pub(crate) fn crossed_quotas(view: View<'_>, quotas: &Quotas, op: &Rename) -> BTreeSet<InodeId> {
    let (from, to) = (InodeId(op.parent), InodeId(op.new_parent));
    let is_directory = |parent, name| view.entry(parent, name).kind() == Kind::Directory;
    let limited = |directory| -> BTreeSet<InodeId> {
        view.namespace.ancestry().scopes_above(directory).filter(|it| quotas.limits_directory(*it)).collect()
    };
    let may_cross = quotas.len() > 0
        && (is_directory(from, &op.name) || (op.exchange && is_directory(to, &op.new_name)))
        && view.live_directory(to.0).is_ok();
    if !may_cross {
        return BTreeSet::new();
    }
    let (from, to) = (limited(from), limited(to));
    from.difference(&to).chain(to.difference(&from)).copied().collect()
}

/// Only a rollback, a restore and a replica's receiver may cross: a quota is not enforced in full until it is counted again.
pub(super) fn check_crossing(view: View<'_>, quotas: &Quotas, op: &Rename, session: SessionId) -> Result<(), Denial> {
    let is_receiver = view.volume.replica().is_some_and(|it| it.receiver == session.0);
    let may_cross = view.volume.feature_level() >= ROLLBACK_LEVEL && (is_receiver || view.volume.is_rewriting(session));
    if may_cross || crossed_quotas(view, quotas, op).is_empty() {
        return Ok(());
    }
    Err(Denial::crossing("the directories have different quotas"))
}
