//! Access for the tests of the table.

use super::*;

/// For tests that damage the state.
pub(crate) struct Raw<'a> {
    pub(crate) next_session: &'a mut u64,
    pub(crate) sessions: &'a mut Tree<SessionId, Session>,
    pub(crate) client_keys: &'a mut Tree<Bytes, SessionId>,
    pub(crate) reservations: &'a mut Reservations,
}

impl Sessions {
    pub(crate) fn raw(&mut self) -> Raw<'_> {
        // A new field that the replicas share belongs in `Table::digest`.
        let Self { next, by_id, by_key, reservations } = self;
        Raw { next_session: &mut next.0, sessions: by_id, client_keys: by_key, reservations }
    }
}
