//! Replications, and warnings about their lag. Pure.

use std::time::Duration;

use holdfast_proto::control::VolumeState;
use holdfast_proto::volume::ReplicationReport;

use super::Status;
use super::problem::{Grade, Problem};
use crate::text::show_duration;

impl Status {
    /// The volume manager's clock.
    pub fn now_s(&self) -> i64 {
        self.cluster.security.as_ref().map_or(0, |it| it.now_s)
    }

    /// Those from and to this cluster, each with the name of its volume here.
    pub fn replications(&self) -> impl Iterator<Item = (&str, &ReplicationReport)> {
        let present = self.volumes.iter().filter(|volume| volume.state() != VolumeState::Deleting);
        present.flat_map(|volume| volume.replications.iter().map(|report| (volume.name.as_str(), report)))
    }

    pub(super) fn with_late_replications(self) -> Self {
        let late = self.replications().filter(|(_, it)| it.is_late(self.now_s())).map(|(volume, it)| {
            let (peer, lag) = (&it.peer, show_duration(Duration::from_secs(it.lag_s(self.now_s()))));
            let text = match it.is_incoming {
                true => format!("replica '{volume}' is {lag} behind {peer}; check the sender, or run 'holdfast replication promote {volume}'"),
                false => format!(
                    "replica {peer} is {lag} behind volume '{volume}'; see 'holdfast replication list', and start the sender with 'holdfast replication run {volume}'"
                ),
            };
            Problem { volume: Some(volume.to_owned()), ..Grade::Degraded.of("replication_late", text) }
        });
        let late = late.collect();
        self.with(late)
    }
}
