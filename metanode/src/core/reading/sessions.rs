//! Lists of sessions, and of their loads.

use super::{NOT_YET, Op, Outcome, Reader, View};
use crate::core::ownership::was_opened_with;
use bytes::Bytes;
use holdfast_proto::meta::{ReadResponse, SessionInfo, SessionKind};
use holdfast_table::Table;

impl<V: View> Reader<'_, V> {
    pub(super) fn list_sessions(&mut self, op: &Op, response: &mut ReadResponse) -> Outcome {
        self.view.table(|table| table.access(self.limits).check_read(op))?;
        if self.session.0 != 0 && self.view.leases(|leases| leases.need_commands()) {
            return Err(NOT_YET);
        }
        // A repeated deletion must not take the first one for a mount.
        response.sessions = self.sessions_where(|it| it.kind() != SessionKind::LockFence);
        Ok(())
    }

    pub(super) fn list_loads(&mut self, op: &Op, response: &mut ReadResponse) -> Outcome {
        self.view.table(|table| table.access(self.limits).check_read(op))?;
        response.loads = self.view.leases(|leases| leases.list_loads());
        response.loads.iter_mut().for_each(|load| self.view.table(|table| table.describe_load(load)));
        Ok(())
    }

    /// Any reader may ask, so it learns nothing of the clients. It needs no session, and so ends none.
    pub(super) fn find_sessions(&mut self, key: &Bytes) -> Vec<SessionInfo> {
        let found = self.sessions_where(|it| was_opened_with(&it.client_key, key));
        let shown = |suspended_ms| SessionInfo { client_key: key.clone(), suspended_ms, ..SessionInfo::default() };
        found.into_iter().map(|it| shown(it.suspended_ms)).collect()
    }

    fn sessions_where(&mut self, is_wanted: impl Fn(&SessionInfo) -> bool) -> Vec<SessionInfo> {
        let mut sessions = self.view.table(Table::session_infos);
        sessions.retain(is_wanted);
        self.view.leases(|leases| leases.describe_sessions(&mut sessions));
        sessions
    }
}
