//! Runs a service that is no node, and publishes its duties.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use holdfast_control::{Duties, Stop, Volmgrs};
use holdfast_node::security::is_enrolled;
use holdfast_process::identity::{ADMIN_FILE, MountIdentity};

use crate::service::{Context, Service};

/// The longest wait for the last report. The volume managers may have stopped.
const LAST_REPORT_WAIT: Duration = Duration::from_secs(1);
/// The longest wait for a job's session to close. The metanodes may be stopping too.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// The identity with which a job beside the volume manager of this directory opens a volume.
pub(crate) fn admin_identity(directory: &Path, volume: &str) -> MountIdentity {
    match directory.join(ADMIN_FILE) {
        _ if !is_enrolled(directory) => MountIdentity::Plaintext,
        file if file.exists() => MountIdentity::File(file),
        _ => MountIdentity::of_command(volume),
    }
}

/// Serves until the stop with `work`, which may block its thread.
pub(crate) async fn serve_on_thread(
    service: &dyn Service,
    (duties, volmgr): (&Duties, &str),
    context: &Context,
    work: impl AsyncFnOnce(Stop) + Send + 'static,
) -> Result<()> {
    context.settle();
    let (stop, runtime) = (context.stop.clone(), tokio::runtime::Handle::current());
    let thread = tokio::task::spawn_blocking(move || runtime.block_on(Box::pin(work(stop))));
    publishing(duties, service.title(), volmgr, service, context.stop.requested()).await;
    drop(tokio::time::timeout(STOP_TIMEOUT, thread).await);
    Ok(())
}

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
