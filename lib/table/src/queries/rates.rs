//! The rate limits of sessions, which clients enforce (decision 20).

use crate::Table;
use holdfast_common::SessionId;
use holdfast_proto::meta::SessionKind;
use holdfast_proto::volume::Rates;

/// The name under which a client's limits are stored: its description without the process ID, which a restart changes.
#[must_use]
pub fn client_name(description: &str) -> &str {
    let parts = description.strip_suffix(')').and_then(|it| it.rsplit_once(" (pid "));
    parts.filter(|(_, pid)| pid.parse::<u32>().is_ok()).map_or(description, |(name, _)| name)
}

impl Table {
    pub(crate) fn assigned_rates(&self, session: SessionId) -> Option<Rates> {
        self.policy().client_rates(client_name(&self.sessions.get(&session)?.description))
    }

    /// The volume's limits, if they apply to this session. Administration is exempt.
    pub fn total_rates_for(&self, session: SessionId) -> Option<Rates> {
        let total = self.policy().total_rates().if_any()?;
        let kind = SessionKind::try_from(self.sessions.get(&session)?.kind);
        (!matches!(kind, Ok(SessionKind::Command | SessionKind::Csi))).then_some(total)
    }
}
