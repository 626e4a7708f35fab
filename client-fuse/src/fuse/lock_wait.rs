//! The wait for an advisory lock, which a signal or a handover ends.

use super::Adapter;
use super::convert::errno;
use holdfast_fuse::{Call, Errno, Result};
use std::time::Duration;

/// After a signal, the caller waits this long for a silent leader. The client releases a lock that is granted later.
const WITHDRAWAL_TIMEOUT: Duration = Duration::from_secs(1);

impl Adapter {
    /// A handover withdraws the wait from the leader. The process that serves afterwards waits again.
    pub(super) async fn wait_for_lock(&self, call: &Call, lock: holdfast_client::Lock) -> Result<()> {
        loop {
            let withdrawn = async {
                tokio::select! {
                    () = call.interrupted() => {}
                    () = self.activity.asked_to_park() => {}
                }
            };
            let unanswered = async {
                call.interrupted().await;
                tokio::time::sleep(WITHDRAWAL_TIMEOUT).await;
            };
            let outcome = tokio::select! {
                biased;
                outcome = self.file_system.lock(lock, withdrawn) => outcome.map_err(errno),
                () = unanswered => Err(Errno::EINTR),
            };
            match outcome {
                Err(Errno::EINTR) if !call.is_interrupted() => self.activity.park().await,
                outcome => return outcome,
            }
        }
    }
}
