//! The state of replication that is reported, and its lag.

use crate::volume::{Freshness, Mode, Policy, Replica, ReplicationReport, SettingsPart};

/// How far the clocks of two sites may differ.
const AHEAD_S_MAX: i64 = 3600;

impl SettingsPart {
    /// The limit of its data.
    pub const BYTES_MAX: usize = 256 << 10;
}

impl Replica {
    /// The bit of `own_settings` for `rates`. The others are in [`crate::settings`].
    pub const OWN_RATES: u32 = 16;

    /// Whether the live tree equals the shown snapshot.
    #[must_use]
    pub fn is_at_rest(&self) -> bool {
        self.receiving.is_empty() && !self.is_diverged
    }

    /// The progress of the unfinished round.
    #[must_use]
    pub fn round(&self) -> Option<&crate::volume::Bookmark> {
        self.bookmark.as_ref().filter(|it| it.job == self.receiving)
    }
}

impl Policy {
    /// The snapshot that a session sees in place of the live tree.
    #[must_use]
    pub fn shown_to(&self, session: u64) -> Option<u64> {
        self.incoming().filter(|it| session == 0 || it.receiver != session).map(|it| it.shown)
    }

    /// Present while the volume is a replica.
    #[must_use]
    pub fn incoming(&self) -> Option<&Replica> {
        self.replica.as_deref().filter(|_| self.mode() == Mode::Replica)
    }

    /// The volume's source, if it is a replica, and its destinations.
    #[must_use]
    pub fn replication_reports(&self) -> Vec<ReplicationReport> {
        let incoming = self.incoming().map(|it| (&it.source, true, it.freshness));
        let all = incoming.into_iter().chain(self.replications.iter().map(|it| (&it.name, false, it.freshness)));
        all.map(|(peer, is_incoming, freshness)| ReplicationReport { peer: peer.clone(), is_incoming, freshness })
            .collect()
    }
}

impl ReplicationReport {
    /// As JSON and metrics name it.
    #[must_use]
    pub fn direction(&self) -> &'static str {
        if self.is_incoming { "incoming" } else { "outgoing" }
    }

    /// The age of the replica's data. Before the first round has ended, the age of the replication.
    #[must_use]
    pub fn lag_s(&self, now_s: i64) -> u64 {
        let Freshness { created_ns, synced_ns, .. } = self.freshness.unwrap_or_default();
        let since_ns = if synced_ns == 0 { created_ns } else { synced_ns };
        // A date far in the future says nothing about the data's age, and must not hide a replication that has stopped.
        let lag_s = now_s.saturating_sub(since_ns / 1_000_000_000);
        if (-AHEAD_S_MAX..0).contains(&lag_s) { 0 } else { lag_s.unsigned_abs() }
    }

    /// Whether the lag exceeds its limit.
    #[must_use]
    pub fn is_late(&self, now_s: i64) -> bool {
        self.freshness.is_some_and(|it| self.lag_s(now_s) > it.max_lag_s)
    }
}
