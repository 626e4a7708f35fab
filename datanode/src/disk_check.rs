//! An administrator's request to [check](crate::store::check) a failed disk. The disk's supervisor carries it out. Loading a disk can take
//! longer than any deadline, so the caller polls for the outcome.

use holdfast_proto::data::{RecoverDiskResponse, Status};
use tokio::sync::watch;

use crate::protocol::{Denied, said};
use crate::store::check::Sample;

/// `None` if the disk needed no check.
pub(crate) type Checked = Result<Option<Sample>, Denied>;

#[derive(Clone, Default)]
pub(crate) enum Progress {
    #[default]
    NeverRequested,
    Requested,
    Ended(Checked),
}

/// The last request of one bay.
#[derive(Default)]
pub(crate) struct DiskCheck(watch::Sender<Progress>);

impl DiskCheck {
    pub(crate) fn request(&self) {
        self.0.send_replace(Progress::Requested);
    }

    pub(crate) fn progress(&self) -> Progress {
        self.0.borrow().clone()
    }

    pub(crate) fn is_requested(&self) -> bool {
        matches!(*self.0.borrow(), Progress::Requested)
    }

    pub(crate) async fn until_requested(&self) {
        let _ = self.0.subscribe().wait_for(|progress| matches!(progress, Progress::Requested)).await;
    }

    pub(crate) fn end(&self, outcome: Checked) {
        self.0.send_replace(Progress::Ended(outcome));
    }
}

/// The disk stays out of service.
pub(crate) fn refusal(reason: impl Into<String>) -> Denied {
    Denied(Status::DiskFailed, reason.into())
}

pub(crate) fn answer(outcome: Checked) -> RecoverDiskResponse {
    let ((status, detail), sample) = (said(&outcome), outcome.unwrap_or_default());
    let Sample { shards_count: sampled_shards, damaged_count: damaged_shards } = sample.unwrap_or_default();
    RecoverDiskResponse { status, detail, was_checked: sample.is_some(), sampled_shards, damaged_shards }
}
