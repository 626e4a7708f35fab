//! Publishes the duties of a service that is no node.

use std::time::Duration;

use holdfast_control::{Duties, Stop, Volmgrs};

use crate::service::Service;

/// The longest wait for the last report. The volume managers may have stopped.
const LAST_REPORT_WAIT: Duration = Duration::from_secs(1);

/// Runs `work`, and meanwhile reports as `process` with the service's credential.
pub(crate) async fn publishing<T>(
    duties: &Duties,
    process: String,
    volmgr: &str,
    service: &dyn Service,
    work: impl Future<Output = T>,
) -> T {
    let (volmgrs, (running, stop)) = (volmgr.parse::<Volmgrs>().ok(), Stop::channel());
    let locate = || Some(volmgrs.clone()?.with_keyring(&service.keyring().ok()?));
    let mut publisher = Box::pin(duties.clone().publish_until(process, locate, stop));
    let outcome = tokio::select! {
        outcome = work => outcome,
        () = &mut publisher => unreachable!("it has not been stopped"),
    };
    drop(running);
    let _ = tokio::time::timeout(LAST_REPORT_WAIT, publisher).await;
    outcome
}
