//! Reasons why a request was not done, in words and in a kind that a program decides by.

use holdfast_security::Denied;

use crate::state::{Refusal, RefusalKind, SecurityRefusal};

/// A request that was not done.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{detail}")]
pub struct Denial {
    /// Programs decide by it.
    pub kind: DenialKind,
    /// Sentence for people.
    pub detail: String,
}

/// Kind of a [`Denial`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DenialKind {
    /// The state of the cluster does not allow it.
    Refused(RefusalKind),
    /// The volume was deleted while it was being made.
    Deleted,
    /// It exists, and is not ready yet.
    Late,
    /// A transient refusal, which the client retries. After a change of leader, the request may have taken effect.
    Elsewhere,
    /// The node belongs to another cluster than this volume manager.
    Stranger,
    /// The caller has no suitable credential. A node tries again, because it may be given one.
    Unauthorized,
    /// The node must repeat its request with its roster.
    RosterWanted,
    /// The volume manager itself does not work.
    Internal,
}

impl Denial {
    pub(crate) fn of(kind: RefusalKind, detail: impl Into<String>) -> Self {
        Self { kind: DenialKind::Refused(kind), detail: detail.into() }
    }

    pub(crate) fn invalid(detail: impl Into<String>) -> Self {
        Self::of(RefusalKind::Invalid, detail)
    }

    pub(crate) fn forbidden(detail: impl Into<String>) -> Self {
        Self::of(RefusalKind::Forbidden, detail)
    }

    pub(crate) fn busy(detail: impl Into<String>) -> Self {
        Self::of(RefusalKind::Busy, detail)
    }

    pub(crate) fn internal(detail: impl Into<String>) -> Self {
        Self { kind: DenialKind::Internal, detail: detail.into() }
    }

    /// Another volume manager leads by now.
    pub(crate) fn elsewhere() -> Self {
        let detail = "the volume manager leader changed; check whether the operation took effect, and try again";
        Self::again(detail.to_owned())
    }

    /// The client repeats the request for some seconds.
    pub(crate) fn again(detail: String) -> Self {
        Self { kind: DenialKind::Elsewhere, detail }
    }

    /// The log took no entry before the deadline.
    pub(crate) fn no_entry(last: &str) -> Self {
        Self::busy(format!("the volume manager's log is not accepting entries: {last}"))
    }

    /// The log allowed no read before the deadline.
    pub(crate) fn no_read(last: &str) -> Self {
        Self::busy(format!("the volume manager's log is not responding: {last}"))
    }

    pub(super) fn deleted(name: &str) -> Self {
        Self { kind: DenialKind::Deleted, detail: format!("volume '{name}' was deleted while it was being created") }
    }

    pub(super) fn late(name: &str) -> Self {
        let detail =
            format!("volume '{name}' exists, but its metadata table has no leader yet; see 'holdfast volume show'");
        Self { kind: DenialKind::Late, detail }
    }

    /// Whether the same request will never be done: a node that hears it stops, as [`holdfast_node::is_final`] says.
    #[must_use]
    pub fn is_final(&self) -> bool {
        let is_refused = |kind| matches!(kind, RefusalKind::Invalid | RefusalKind::NotFound | RefusalKind::Forbidden);
        match self.kind {
            DenialKind::Refused(kind) => is_refused(kind),
            kind => kind == DenialKind::Stranger,
        }
    }
}

impl From<Refusal> for Denial {
    fn from(refusal: Refusal) -> Self {
        Self::of(refusal.kind(), refusal.to_string())
    }
}

impl From<SecurityRefusal> for Denial {
    fn from(refusal: SecurityRefusal) -> Self {
        Refusal::from(refusal).into()
    }
}

impl From<Denied> for Denial {
    fn from(denied: Denied) -> Self {
        Self { kind: DenialKind::Unauthorized, detail: denied.to_string() }
    }
}
