//! The node's conversation with the volume manager: it registers, reports its tables, and does what it is told to host
//! or drop. Everything else on the node goes on while the volume manager is dead.

use crate::core::known::Known;
use crate::core::led_term;
use crate::core::reporting::{self, Duty, Reporter, Reporting};
use crate::directory::KIND;
use crate::hosted::{Context, Hosted};
use crate::leading;
use crate::machine::raft_group;
use crate::table::FEATURE_LEVEL;
use holdfast_common::{Incarnation, NodeId, VolumeId};
use holdfast_consensus::GroupError;
use holdfast_node::superblock::SuperblockError;
use holdfast_node::{Complaint, HomeLost, NodeSuperblock, is_final, look_at_home};
use holdfast_proto::control::{HeartbeatRequest, HeartbeatResponse, Role, TableAssignment, TableReport, VolumeDrop};
use std::future::ready;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::task::JoinError;
use tokio::time::{Instant, sleep};

/// Longest time that replicas are made, or dropped, between two heartbeats. Each takes a sync, and a node that is silent for 3 s counts as dead.
const OBEYING_MAX: Duration = Duration::from_millis(500);

/// Feature level that this node says it knows. `HOLDFAST_FEATURE_LEVEL` holds it down: one build then stands for two in a test of upgrades.
static FEATURE_LEVEL_TOLD: LazyLock<u32> = LazyLock::new(|| {
    let held = std::env::var("HOLDFAST_FEATURE_LEVEL").ok().and_then(|level| level.parse().ok());
    held.unwrap_or(FEATURE_LEVEL).min(FEATURE_LEVEL)
});

/// Registers unless that was done, then sends heartbeats. Returns only when the node must serve no more, with the reason:
/// the volume manager refuses it for good, or `home`, its directory, is gone or another.
pub(crate) async fn run(
    context: Arc<Context>,
    home: PathBuf,
    address: SocketAddr,
    registered: bool,
    interval: Duration,
) -> String {
    let mut complaint = Complaint::patient("the volume manager is not responding");
    if !registered {
        let registration = context.identity.registration(Role::Metanode, address, Vec::new());
        let request = || ready(registration.clone());
        if let Err(status) = context.volmgr.register_at_last(request, |status| complaint.about(status)).await {
            return status.message().to_owned();
        }
    }
    let mut reporting = Reporting::default();
    loop {
        if let Err(why) = check_home(&context, &home).await {
            return why.to_string();
        }
        context.exports.expire(context.now_ms());
        let request = report(&context, &mut reporting, interval);
        let answer = tokio::select! {
            answer = context.volmgr.heartbeat(request) => answer,
            // The volume manager waits to say something new, and this node has something to say.
            () = context.report.notified() => continue,
        };
        // One that numbers its answers waits itself.
        let mut waited = false;
        match answer {
            Ok(response) => {
                complaint.end();
                reporting.answered(&response);
                waited = response.number != 0;
                waited &= obey(&context, response, &mut reporting).await;
            }
            Err(status) if is_final(&status) => return status.message().to_owned(),
            Err(status) => complaint.about(&status),
        }
        if !waited && !reporting.is_urgent() {
            tokio::select! {
                () = sleep(interval) => {}
                () = context.report.notified() => {}
            }
        }
    }
}

/// Whether the node's directory is still there, and its own: log and snapshots would be written on through open files.
async fn check_home(context: &Arc<Context>, home: &Path) -> Result<(), HomeLost> {
    let (context, home) = (Arc::clone(context), home.to_owned());
    look_at_home(move || context.identity.check_home(&home, KIND)).await
}

fn report(context: &Context, reporting: &mut Reporting, interval: Duration) -> HeartbeatRequest {
    let NodeSuperblock { cluster, node, generation, .. } = context.identity;
    let wait_ms = u32::try_from(interval.as_millis()).unwrap_or(0);
    let stirred = std::mem::take(&mut *context.stirred.lock());
    let all = || context.all_hosted().iter().map(|hosted| hosted.volume).collect();
    let due = reporting.due(stirred, context.now_ms(), u64::from(wait_ms / 2), all);
    let due: Vec<Arc<Hosted>> = due.into_iter().filter_map(|volume| context.hosted(volume)).collect();
    let mut table_report = |hosted: &Arc<Hosted>| {
        let status = hosted.group.status();
        if !context.neighbours.known(|known| reporting.tells(hosted.volume, &status, known)) {
            return None;
        }
        let (unreached, rebuilt_bytes) = (hosted.unreached(), hosted.rebuilt_bytes.load(Ordering::Relaxed));
        let wanting = Arc::clone(&hosted.wanting.lock());
        let state = hosted.group.state().read();
        let clients = led_term(&status).ok().map(|_| hosted.levels.lock().report(state.table().session_infos()));
        let report = |known: &Known| reporting::table_report(hosted.group.id(), &status, &state, known, &wanting);
        Some(TableReport { unreached, rebuilt_bytes, clients, ..context.neighbours.known(report) })
    };
    let tables = due.iter().filter_map(&mut table_report).collect();
    reporting.request(
        Reporter { cluster, node, generation, feature_level: *FEATURE_LEVEL_TOLD },
        Some(context.files.report()),
        tables,
        wait_ms,
    )
}

/// Says whether all replicas that were assigned are there.
async fn obey(context: &Arc<Context>, response: HeartbeatResponse, reporting: &mut Reporting) -> bool {
    context.files.obey(&response);
    let response = Arc::new(response);
    let (learner, news) = (Arc::clone(context), Arc::clone(&response));
    match tokio::task::spawn_blocking(move || learner.neighbours.learn(&news)).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::error!(%error, "cannot save node addresses"),
        Err(error) => tracing::error!(%error, "cannot update node addresses"),
    }
    let news = context.neighbours.take_news();
    let concerned = match news.of_nodes {
        true => context.all_hosted(),
        false => news.tables.iter().filter_map(|volume| context.hosted(*volume)).collect(),
    };
    concerned.iter().for_each(|hosted| hosted.hear_news(&context.neighbours));
    context.stirred.lock().extend(concerned.iter().map(|hosted| hosted.volume));
    for order in &response.hand_overs {
        if let Some(hosted) = context.hosted(VolumeId(order.volume)) {
            hosted.group.hand_over(NodeId(order.to));
        }
    }
    let (until, mut is_done) = (Instant::now() + OBEYING_MAX, true);
    for assignment in &response.tables {
        if let Err(error) = take_up(context, assignment).await {
            tracing::error!(volume = assignment.volume, %error, "cannot create the metadata table replica");
            is_done = false;
        }
        if Instant::now() > until {
            is_done = false;
            context.report.notify_one();
            break;
        }
    }
    if !is_done {
        reporting.ask_again();
    }
    let until = Instant::now() + OBEYING_MAX;
    for order in response.drops.iter().take_while(|_| Instant::now() < until) {
        match drop_table(context, order).await {
            Ok(true) => reporting.dropped(order),
            Ok(false) => {}
            Err(error) => tracing::error!(volume = order.volume, %error, "cannot drop the metadata table"),
        }
    }
    is_done
}

/// Reason why an order was not carried out.
#[derive(Debug, thiserror::Error)]
enum OrderFailed {
    #[error(transparent)]
    Group(#[from] GroupError),
    #[error(transparent)]
    Addresses(#[from] SuperblockError),
    #[error(transparent)]
    Interrupted(#[from] JoinError),
}

/// Sees to it that this node has the replica that it is assigned.
async fn take_up(context: &Arc<Context>, assignment: &TableAssignment) -> Result<(), OrderFailed> {
    let (volume, NodeSuperblock { node, secret, .. }) = (VolumeId(assignment.volume), &context.identity);
    let hosted = context.hosted(volume);
    let founding = match reporting::duty(assignment, *node, hosted.as_deref().map(Hosted::here), secret) {
        Duty::Nothing => return Ok(()),
        Duty::Follow(plan) => {
            hosted.inspect(|hosted| hosted.group.want(plan));
            return Ok(());
        }
        Duty::Create(founding) => founding,
        Duty::Replace(founding) => {
            tracing::warn!(
                name = assignment.name,
                "resetting a replica: its volume is being restored, or it diverged from the others"
            );
            drop_replica(context, volume).await?;
            founding
        }
    };
    let (node, group) = (Arc::clone(&context.node), raft_group(volume, Incarnation(assignment.incarnation)));
    tokio::task::spawn_blocking(move || node.create_group(group, founding)).await??;
    tracing::info!(%volume, name = assignment.name, "metadata table created");
    leading::host(context, group);
    Ok(())
}

/// Drops a replica that the volume manager proves to want gone. True if nothing of it is here any more.
async fn drop_table(context: &Arc<Context>, order: &VolumeDrop) -> Result<bool, OrderFailed> {
    let volume = VolumeId(order.volume);
    if !reporting::may_drop(order, &context.identity.secret, context.hosted(volume).as_deref().map(Hosted::here)) {
        return Ok(false);
    }
    drop_replica(context, volume).await?;
    let neighbours = Arc::clone(&context.neighbours);
    tokio::task::spawn_blocking(move || neighbours.forget_table(volume)).await??;
    tracing::info!(%volume, "metadata table dropped");
    Ok(true)
}

/// It stays hosted until the drop is durable: one that is not hosted counts as gone.
async fn drop_replica(context: &Context, volume: VolumeId) -> Result<(), OrderFailed> {
    let Some(hosted) = context.hosted(volume) else { return Ok(()) };
    let node = Arc::clone(&context.node);
    tokio::task::spawn_blocking(move || node.drop_group(hosted.group.id())).await??;
    context.unhost(volume);
    Ok(())
}
