//! Suspends and ends the sessions of silent clients (decision 37).

use crate::core::attendance::{Fate, Tolerance};
use crate::core::trash::missing_space;
use crate::core::view::View;
use holdfast_common::{InodeId, SessionId};
use holdfast_proto::meta::SessionKind;
use holdfast_proto::settings::{SESSION_LIMIT, SESSION_TIMEOUT};
use holdfast_table::Table;

/// With more silent sessions, none is kept, so that they cannot fill the table.
const SUSPENDED_MAX: usize = 1 << 15;
/// Orphans whose holders one round looks for.
const ORPHANS_MAX: usize = 1024;

/// A command's calls fail after a minute, and one that was killed should not keep its holds for hours.
const COMMAND_TOLERANCE: Tolerance = Tolerance { timeout_ms: 0, limit_ms: 75_000 };

/// The gateways for objects keep nothing between requests that a new session could not take up.
fn tolerance(table: &Table, session: SessionId, default_limit_ms: u64) -> Tolerance {
    let policy = table.policy();
    match table.session_kind(session) {
        Some(SessionKind::Mount | SessionKind::Library | SessionKind::Nbd) => {}
        Some(SessionKind::Command) => return COMMAND_TOLERANCE,
        _ => return Tolerance::default(),
    }
    let is_set = (SESSION_LIMIT.get)(policy) != 0;
    let limit_ms = if is_set { SESSION_LIMIT.effective(policy) * 1000 } else { default_limit_ms };
    Tolerance { timeout_ms: SESSION_TIMEOUT.effective(policy) * 1000, limit_ms }
}

/// Returns the sessions that are to be expired.
pub(super) fn review(view: &mut impl View, default_limit_ms: u64) -> Vec<u64> {
    let (now_ms, term, volume) = (view.now_ms(), view.term(), view.volume());
    let shunned = view.leases(|leases| leases.lead(term).then(|| leases.tidy())).unwrap_or_default();
    let silent = view.fresh_attendance(|attendance| {
        attendance.shunned = shunned;
        attendance.silent(now_ms)
    });
    // Other volumes share the disks, and a trash that yields would go on purging for nothing.
    if !silent.is_empty() && view.table(|table| missing_space(view, table)).is_some() {
        view.leases(|leases| {
            leases.table.orphans(InodeId(0), ORPHANS_MAX).iter().for_each(|it| leases.need_orphan(*it))
        });
    }
    let mut ending = Vec::new();
    for session in &silent {
        let mut tolerance = view.table(|table| tolerance(table, *session, default_limit_ms));
        let credential = view.table(|table| table.owner_of(*session).map(|owner| owner.credential));
        if silent.len() > SUSPENDED_MAX || credential.is_some_and(|id| view.is_revoked(id)) {
            tolerance = Tolerance::default();
        }
        match view.attendance(|attendance| attendance.judge(*session, tolerance, now_ms)) {
            Some(Fate::Suspended) => tracing::warn!(%volume, %session, "the session of a silent client is suspended"),
            Some(Fate::Ends) => ending.push(session.0),
            None => {}
        }
    }
    if !ending.is_empty() {
        tracing::warn!(%volume, sessions = ?ending, "sessions of unresponsive clients expired");
    }
    ending
}
