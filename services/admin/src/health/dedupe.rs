//! Warnings about scheduled deduplication. Pure.

use holdfast_proto::control::VolumeState;
use holdfast_proto::dedupe::State;

use super::Status;
use super::problem::{Grade, Problem};

impl Status {
    /// The volumes that have a run or a schedule, by name.
    pub fn deduplications(&self) -> impl Iterator<Item = (&str, &State)> {
        let active = self.volumes.iter().filter(|volume| volume.state() == VolumeState::Active);
        active.filter_map(|volume| Some((volume.name.as_str(), volume.dedupe.as_deref()?)))
    }

    pub(super) fn with_overdue_deduplications(self) -> Self {
        let overdue = self.deduplications().filter(|(_, it)| it.is_overdue(self.now_s())).map(|(volume, _)| {
            let text = format!("deduplication of volume '{volume}' is overdue; see 'holdfast dedupe status' and the volume managers' logs");
            Problem { volume: Some(volume.to_owned()), ..Grade::Degraded.of("dedupe_overdue", text) }
        });
        let overdue = overdue.collect();
        self.with(overdue)
    }
}
