//! Protocol levels of a table's clients ([decision 9](../../../docs/internals/decisions/0009-compatibility.md)).
//!
//! They are not replicated: a leader learns each from the session's next keep-alive. Session ids are never reused within a table, so
//! a level once learnt stays true.

use holdfast_common::SessionId;
use holdfast_common::limits::PROTOCOL_LEVEL;
use holdfast_proto::control::{ClientLevels, OlderClient};
use holdfast_proto::meta::SessionInfo;
use std::collections::BTreeMap;

/// Most clients that a report names.
const NAMED_MAX: usize = 4;
/// Characters of a client's description in a report.
const DESCRIPTION_CHARS_MAX: usize = 80;

/// A client's description, as reports have it.
pub(crate) fn short_description(info: &SessionInfo) -> String {
    info.description.chars().take(DESCRIPTION_CHARS_MAX).collect()
}

/// The level of each session that this replica has heard, and whether it needs a remount.
#[derive(Debug, Default)]
pub(crate) struct SessionLevels(BTreeMap<SessionId, (u32, bool)>);

impl SessionLevels {
    pub(crate) fn note(&mut self, session: SessionId, level: u32, needs_remount: bool) {
        self.0.insert(session, (level, needs_remount));
    }

    /// Adds the levels that are known.
    pub(crate) fn describe(&self, sessions: &mut [SessionInfo]) {
        for info in sessions {
            let heard = self.0.get(&SessionId(info.session));
            (info.protocol_level, info.needs_remount) = (heard.map(|it| it.0), heard.is_some_and(|it| it.1));
        }
    }

    /// Summarizes all sessions of the table, in ascending order, for the volume manager. Forgets those that have ended.
    pub(crate) fn report(&mut self, mut sessions: Vec<SessionInfo>) -> ClientLevels {
        self.0.retain(|id, _| sessions.binary_search_by_key(&id.0, |info| info.session).is_ok());
        self.describe(&mut sessions);
        sessions.sort_by_key(|info| info.protocol_level);
        let named = |info: &SessionInfo| {
            let description = short_description(info);
            OlderClient { session: info.session, level: info.protocol_level.unwrap_or(0), description }
        };
        let unbound = sessions.iter().filter(|info| info.credential.is_none()).map(named).take(NAMED_MAX).collect();
        // A suspended session holds up no upgrade.
        sessions.retain(|info| !info.is_suspended());
        let is_older = |info: &&SessionInfo| info.protocol_level.is_some_and(|level| level < PROTOCOL_LEVEL);
        let is_troubled = |info: &&SessionInfo| info.cache.as_ref().is_some_and(|it| it.trouble().is_some());
        ClientLevels {
            lowest: sessions.iter().find_map(|info| info.protocol_level),
            incomplete: sessions.iter().any(|info| info.protocol_level.is_none()),
            older: sessions.iter().filter(is_older).map(named).take(NAMED_MAX).collect(),
            older_mounts: sessions.iter().filter(|info| info.needs_remount).map(named).take(NAMED_MAX).collect(),
            troubled_members: sessions.iter().filter(is_troubled).map(named).take(NAMED_MAX).collect(),
            unbound,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sessions(ids: std::ops::RangeInclusive<u64>) -> Vec<SessionInfo> {
        ids.map(|session| SessionInfo {
            session,
            description: "ä".repeat(2000),
            credential: (session != 7).then(String::new),
            ..SessionInfo::default()
        })
        .collect()
    }

    #[test]
    fn a_report_has_the_lowest_level_names_a_few_older_clients_and_says_when_one_was_not_heard() {
        let mut levels = SessionLevels::default();
        levels.note(SessionId(1), PROTOCOL_LEVEL, false);
        (2..=9).for_each(|session| levels.note(SessionId(session), 0, session == 3));
        let report = levels.report(sessions(1..=10));
        assert_eq!((report.lowest, report.incomplete), (Some(0), true));
        assert_eq!(report.older.iter().map(|client| client.session).collect::<Vec<_>>(), [2, 3, 4, 5]);
        assert_eq!(report.older[0].description, "ä".repeat(DESCRIPTION_CHARS_MAX));
        assert_eq!(report.unbound.iter().map(|client| client.session).collect::<Vec<_>>(), [7]);
        assert_eq!(report.older_mounts.iter().map(|client| client.session).collect::<Vec<_>>(), [3]);
        let current = ClientLevels { lowest: Some(PROTOCOL_LEVEL), ..ClientLevels::default() };
        assert_eq!(levels.report(sessions(1..=1)), current);
        assert_eq!((levels.report(Vec::new()), levels.0.len()), (ClientLevels::default(), 0));
    }
}
