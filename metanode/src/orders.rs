//! The content of heartbeats: the report of this node's tables, and the execution of the orders that answer it.

use crate::core::copies::table_copy;
use crate::core::led_term;
use crate::core::reporting::{self, Duty, Reporting};
use crate::hosted::{Context, Hosted};
use crate::leading;
use crate::machine::{TableMachine, raft_group};
use crate::platform::{OrderFailed, Platform, Replica};
use holdfast_common::{Incarnation, NodeId, VolumeId};
use holdfast_consensus::Advice;
use holdfast_proto::control::{
    FileScrub, HeartbeatRequest, HeartbeatResponse, TableAssignment, TableReport, VolumeDrop,
};
use holdfast_proto::recovery::TableCopy;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Longest time that replicas are made, or dropped, between two heartbeats. Each takes a sync, and a node that is silent for 3 s counts as dead.
const OBEYING_MS_MAX: u64 = 500;
/// Block groups after which a heartbeat takes no further copy of a table: about 200 KB.
const COPIED_GROUPS_MAX: usize = 4096;

/// The next heartbeat.
pub fn report<P: Platform>(
    context: &Context<P>,
    reporting: &mut Reporting,
    files: Option<FileScrub>,
    interval: Duration,
) -> HeartbeatRequest {
    let platform = &context.platform;
    let wait_ms = u32::try_from(interval.as_millis()).unwrap_or(0);
    let stirred = std::mem::take(&mut *context.stirred.lock());
    let all = || context.volumes();
    let due = reporting.due(stirred, platform.now_ms(), u64::from(wait_ms / 2), all);
    let table_report = |hosted: Arc<Hosted<P>>| {
        let (group, status) = (hosted.group.id(), hosted.group.status());
        if !platform.known(|known| reporting.tells(hosted.volume, &status, known)) {
            return None;
        }
        let (unreached, rebuilt_bytes) = (hosted.unreached(), hosted.rebuilt_bytes.load(Ordering::Relaxed));
        let duties = hosted.duties.lock().of(status.term).map(|log| log.reports(platform.now_ms())).unwrap_or_default();
        let flush = hosted.flush_report(led_term(&status).is_ok());
        let wanting = Arc::clone(&hosted.wanting.lock());
        let losses = led_term(&status).map(|_| hosted.losses.lock().clone()).unwrap_or_default();
        let (suspended, broken_paths) = (context.suspended(hosted.volume), hosted.broken_paths());
        let suspended_count = suspended.len() as u64;
        Some(hosted.group.machine(|state: &TableMachine| {
            let clients = led_term(&status).ok().map(|_| {
                let mut sessions = state.table().session_infos();
                for info in &mut sessions {
                    info.suspended_ms = suspended.binary_search(&info.session.into()).is_ok().then_some(0);
                }
                hosted.cache_groups.lock().describe(&mut sessions, platform.now_ms());
                hosted.levels.lock().report(sessions)
            });
            let report = platform.known(|known| reporting::table_report(group, &status, state, known, &wanting));
            let conversion = reporting::conversion(state.table(), &hosted.conversion.lock()).filter(|_| report.leader);
            TableReport {
                unreached,
                rebuilt_bytes,
                clients,
                conversion,
                losses,
                duties,
                flush,
                broken_paths,
                suspended_count,
                ..report
            }
        }))
    };
    let tables = due.into_iter().filter_map(|volume| context.hosted(volume)).filter_map(table_report).collect();
    let copies = copies(context, &reporting.wanted_copies);
    context.ring_alarms();
    context.unload_idle();
    HeartbeatRequest { copies, ..reporting.request(context.reporter, files, tables, wait_ms) }
}

/// The volume manager asks again for those that do not fit.
fn copies<P: Platform>(context: &Context<P>, wanted: &[VolumeId]) -> Vec<TableCopy> {
    let copy = |volume: &VolumeId| {
        let Some(hosted) = context.hosted(*volume) else {
            return TableCopy { volume: volume.0, ..TableCopy::default() };
        };
        let (group, status) = (hosted.group.id(), hosted.group.status());
        let assignment = context.platform.known(|known| known.assignment(*volume));
        hosted.table(|table| table_copy(group, &status, table, assignment))
    };
    let mut groups_count = 0;
    let fits = |copy: &TableCopy| {
        let had_room = groups_count < COPIED_GROUPS_MAX;
        groups_count += copy.groups.len();
        had_room
    };
    wanted.iter().map(copy).take_while(fits).collect()
}

/// Carries out the answer to a heartbeat. Says whether all replicas that were assigned are there.
pub async fn obey<P: Platform>(
    context: &Arc<Context<P>>,
    response: HeartbeatResponse,
    reporting: &mut Reporting,
) -> bool {
    reporting.answered(&response);
    let (platform, response) = (&context.platform, Arc::new(response));
    let news = platform.learn(Arc::clone(&response)).await;
    let concerned = match news.of_nodes {
        true => context.volumes(),
        false => news.tables.into_iter().collect(),
    };
    concerned.iter().for_each(|volume| context.hear_news(*volume));
    context.stirred.lock().extend(concerned);
    for order in &response.hand_overs {
        if let Some(hosted) = context.hosted(VolumeId(order.volume)) {
            hosted.group.advise(Advice::HandOver(NodeId(order.to)));
        }
    }
    let (until_ms, mut is_done) = (platform.now_ms() + OBEYING_MS_MAX, true);
    for assignment in &response.tables {
        if let Err(error) = take_up(context, assignment).await {
            tracing::error!(volume = assignment.volume, %error, "cannot create the metadata table replica");
            is_done = false;
        }
        if platform.now_ms() > until_ms {
            is_done = false;
            context.report.notify_one();
            break;
        }
    }
    if !is_done {
        reporting.ask_again();
    }
    let until_ms = platform.now_ms() + OBEYING_MS_MAX;
    for order in response.drops.iter().take_while(|_| platform.now_ms() < until_ms) {
        match drop_table(context, order).await {
            Ok(true) => reporting.dropped(order),
            Ok(false) => {}
            Err(error) => tracing::error!(volume = order.volume, %error, "cannot drop the metadata table"),
        }
    }
    is_done
}

/// Sees to it that this node has the replica that it is assigned.
async fn take_up<P: Platform>(context: &Arc<Context<P>>, assignment: &TableAssignment) -> Result<(), OrderFailed> {
    let volume = VolumeId(assignment.volume);
    let hosted = context.hosted(volume);
    let here = hosted.as_deref().map(Hosted::here);
    let founding = match reporting::duty(assignment, context.reporter.node, here, &context.secret) {
        Duty::Nothing => return Ok(()),
        Duty::Follow(plan) => {
            hosted.inspect(|hosted| hosted.group.advise(Advice::Want(plan)));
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
    let group = raft_group(volume, Incarnation(assignment.incarnation));
    context.platform.create(group, founding).await?;
    tracing::info!(%volume, name = assignment.name, "metadata table created");
    leading::host(context, group);
    Ok(())
}

/// Drops a replica that the volume manager proves to want gone. True if nothing of it is here any more.
async fn drop_table<P: Platform>(context: &Context<P>, order: &VolumeDrop) -> Result<bool, OrderFailed> {
    let volume = VolumeId(order.volume);
    if !reporting::may_drop(order, &context.secret, context.hosted(volume).as_deref().map(Hosted::here)) {
        return Ok(false);
    }
    drop_replica(context, volume).await?;
    context.platform.forget_table(volume).await?;
    tracing::info!(%volume, "metadata table dropped");
    Ok(true)
}

/// It stays hosted until the drop is durable: one that is not hosted counts as gone.
async fn drop_replica<P: Platform>(context: &Context<P>, volume: VolumeId) -> Result<(), OrderFailed> {
    let Some(hosted) = context.hosted(volume) else { return Ok(()) };
    context.platform.remove(hosted.group.id()).await?;
    context.unhost(volume);
    Ok(())
}
