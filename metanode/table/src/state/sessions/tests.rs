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
        Raw {
            next_session: &mut self.next.0,
            sessions: &mut self.by_id,
            client_keys: &mut self.by_key,
            reservations: &mut self.reservations,
        }
    }
}
