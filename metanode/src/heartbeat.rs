//! The node's conversation with the volume manager: it registers, reports its tables, and does what it is told to host
//! or drop. Everything else on the node goes on while the volume manager is dead.

use crate::core::reporting::{Reporter, Reporting};
use crate::directory::KIND;
use crate::hosted::Context;
use crate::orders;
use crate::platform::Platform;
use crate::platform::real::RealPlatform;
use holdfast_node::{Complaint, HomeLost, NodeSuperblock, is_final, look_at_home};
use holdfast_proto::control::Role;
use holdfast_table::FEATURE_LEVEL;
use std::convert::Infallible;
use std::future::ready;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Pause between heartbeats while urgent reports follow each other.
const BURST_PAUSE: Duration = Duration::from_millis(10);

/// The node as its heartbeats name it.
pub(crate) fn reporter(identity: &NodeSuperblock) -> Reporter {
    let NodeSuperblock { cluster, node, generation, .. } = *identity;
    let held = holdfast_common::switches::FEATURE_LEVEL.value().and_then(|level| level.parse().ok());
    Reporter { cluster, node, generation, feature_level: held.unwrap_or(FEATURE_LEVEL).min(FEATURE_LEVEL) }
}

/// Registers unless that was done, then sends heartbeats. Returns only when the node must serve no more, with the reason:
/// the volume manager refuses it for good, or `home`, its directory, is gone or another.
pub(crate) async fn run(
    context: Arc<Context<RealPlatform>>,
    home: PathBuf,
    address: SocketAddr,
    registered: bool,
    interval: Duration,
) -> String {
    let platform = &context.platform;
    let mut complaint = Complaint::patient("the volume manager is not responding");
    if !registered {
        let registration = platform.identity.registration(Role::Metanode, address, Vec::new());
        let request = || ready(registration.clone());
        if let Err(status) = platform.volmgr.register_at_last(request, &mut complaint).await {
            return status.message().to_owned();
        }
    }
    let mut reporting = Reporting::default();
    let mut burst_until = Instant::now();
    loop {
        if let Err(why) = check_home(&context, &home).await {
            return why.to_string();
        }
        platform.exports.expire(platform.now_ms());
        platform.export_jobs.expire(platform.now_ms());
        platform.scans.expire(platform.now_ms());
        platform.inbox.expire();
        if platform.log_disk.has_fault() {
            sleep(interval).await;
            continue;
        }
        let mut request = orders::report(&context, &mut reporting, Some(platform.files.report()), interval);
        request.disk_details.push(platform.log_disk.detail());
        // Cancelling a request may lose its answer, and then all tables must be reported again. So during a burst of urgent reports,
        // requests do not wait for news, and are not cancelled.
        let is_burst = Instant::now() < burst_until;
        if is_burst {
            request.wait_ms = 0;
        }
        let waits = request.wait_ms > 0;
        let answer = tokio::select! {
            answer = platform.volmgr.heartbeat(request) => answer,
            // The volume manager waits to say something new, and this node has something to say.
            () = context.report.notified(), if waits => {
                burst_until = Instant::now() + interval;
                continue;
            }
        };
        // One that numbers its answers waits itself.
        let mut waited = false;
        match answer {
            Ok(response) => {
                complaint.end();
                platform.files.obey(&response);
                waited = response.number != 0;
                waited &= orders::obey(&context, response, &mut reporting).await;
            }
            Err(status) if is_final(&status) => return status.message().to_owned(),
            Err(status) => complaint.about(&status),
        }
        if (is_burst || !waited) && !reporting.is_urgent() {
            tokio::select! {
                () = sleep(if waited { BURST_PAUSE } else { interval }) => {}
                () = context.report.notified() => burst_until = Instant::now() + interval,
            }
        }
    }
}

/// Sends the heartbeats while the log disk has a fault, and carries out no orders. [`run`] may be stuck on that disk.
pub(crate) async fn report_disk_faults(context: &Context<RealPlatform>, interval: Duration) -> Infallible {
    let platform = &context.platform;
    loop {
        sleep(interval).await;
        if platform.log_disk.has_fault() {
            let mut request = Reporting::default().request(context.reporter, None, Vec::new(), 0);
            request.disk_details.push(platform.log_disk.detail());
            let _ = platform.volmgr.heartbeat(request).await;
        }
    }
}

/// Whether the node's directory is still there, and its own: log and snapshots would be written on through open files.
async fn check_home(context: &Arc<Context<RealPlatform>>, home: &Path) -> Result<(), HomeLost> {
    let (context, home) = (Arc::clone(context), home.to_owned());
    look_at_home(move || context.platform.identity.check_home(&home, KIND)).await
}
