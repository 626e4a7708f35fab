//! `holdfast up`: a complete cluster on this machine, brought up, mounted, watched, and stopped in good order.

mod cluster;
mod gateway;
pub mod layout;
mod members;
mod plan;
mod processes;
mod progress;
mod protection;
mod stall;

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use holdfast_client_fuse::{Placeholder, SessionEnd};
use holdfast_client_fuse_daemon::mounting::{MountRequest, Mounted, Opened, Opening};
use holdfast_process::identity::MountIdentity;
use holdfast_process::logging;
use holdfast_process::signals::Signals;
use tokio::task::JoinSet;

use self::cluster::Cluster;
pub use self::cluster::Ready;
pub use self::gateway::{Gateway, Gateways};
pub use self::members::{Absent, Event, RoleInfo};
pub use self::plan::Plan;
use self::progress::Progress;
use crate::config::UpArgs;
use crate::daemon::wait_for_clients;
use crate::jobs;
use crate::metrics;
use crate::roles::{RoleConfig, RoleKind};
use crate::service::Group;

/// The start fails after a period of this length without progress.
const STALL_DEADLINE: Duration = Duration::from_secs(30);
/// Added to it for each bucket.
const BUCKET_DEADLINE: Duration = Duration::from_secs(5);
/// Longest from a signal to the end.
const STOP_DEADLINE: Duration = Duration::from_secs(20);
/// The part of it in which other clients can flush. It outlasts the session of a dead one.
const CLIENTS_DEADLINE: Duration = Duration::from_secs(16);

/// Is told what happens to the cluster.
pub trait Observer: Sync {
    /// A step or a failure of the stop.
    fn say(&self, sentence: &str);
    /// Everything has started.
    fn ready(&self, plan: &Plan, ready: &Ready, gateways: &Gateways);
    /// A role has ended or returned.
    fn event(&self, event: &Event);
    /// The mount has ended, and the cluster still runs.
    fn unmounted(&self, plan: &Plan, ready: &Ready, end: &SessionEnd);
}

/// Runs the cluster until a signal.
pub async fn run(args: UpArgs, teller: &dyn Observer) -> Result<()> {
    let mut signals = Signals::listen()?;
    let progress = Progress::new();
    logging::hide_routine_events(true);
    let asked = args.clone();
    // Looking at a mount point may block for seconds.
    let mut plan = tokio::task::spawn_blocking(move || plan::prepare(&asked))
        .await
        .context("the startup checks did not complete")??;
    let mut cluster = Cluster::new(args.separate_processes, &plan.layout)?;
    let deadline = STALL_DEADLINE + BUCKET_DEADLINE * u32::try_from(plan.s3.buckets.len())?;
    let starting = async {
        let _placeholder = cover(&plan).await?;
        let (ready, gateways, opened) = tokio::select! {
            came_up = come_up(&mut cluster, &mut plan, &progress) => came_up?,
            () = signals.next() => return Err(anyhow!("interrupted while {}", progress.step())),
        };
        let Some(opened) = opened else { return Ok((ready, gateways, None)) };
        Ok((ready, gateways, Some(opened.mount().await?.with_watchdog())))
    };
    let came_up = tokio::select! {
        came_up = starting => came_up,
        () = stall::stalled(&progress, deadline) => {
            Err(anyhow!("not ready, and no progress for {} s: {}", deadline.as_secs(), progress.step()))
        }
    };
    progress.clear();
    let (ready, gateways, mounted) = match came_up {
        Ok(came_up) => came_up,
        Err(error) => {
            if tokio::time::timeout(STOP_DEADLINE, cluster.stop()).await.is_err() {
                tracing::warn!("timed out stopping the cluster");
            }
            plan.undo();
            return Err(error);
        }
    };
    if let Some(listen) = args.metrics {
        let volmgrs = ready.volmgr.split(',').map(str::to_owned).collect();
        // The cluster works all the same.
        metrics::serve(listen, volmgrs, &plan.layout.volmgr(0), args.open_metrics)
            .await
            .unwrap_or_else(|error| eprintln!("holdfast: {error:#}"));
    }
    logging::hide_routine_events(false);
    teller.ready(&plan, &ready, &gateways);
    let mut mounted = mounted.map(Box::new);
    // Separate volume managers have their own.
    let scheduler = if args.separate_processes {
        Group::default()
    } else {
        jobs::start(&ready.volmgr, &plan.layout.volmgr(0), None)
    };
    let finishing = watch(&mut cluster, &mut mounted, &plan, &ready, teller, &mut signals).await;
    drop(scheduler.stop().await);
    logging::hide_routine_events(true);
    let clients = Box::pin(flush_clients(&plan, &ready, teller));
    stop(cluster, clients, gateways, mounted, finishing, teller, &mut signals).await
}

/// Keeps programs from writing below the mount point until the mount replaces it.
async fn cover(plan: &Plan) -> Result<Option<Placeholder>> {
    let Some(point) = plan.mount.clone() else { return Ok(None) };
    let source = format!("{}/{}", plan.args.listen, plan.volume);
    Ok(tokio::task::spawn_blocking(move || Placeholder::cover(&point, &source)).await??)
}

async fn come_up(
    cluster: &mut Cluster,
    plan: &mut Plan,
    progress: &Progress,
) -> Result<(Ready, Gateways, Option<Opened>)> {
    let ready = Box::pin(cluster.bring_up(plan, progress)).await?;
    let gateways = Box::pin(Gateways::start(plan, &ready.volmgr)).await?;
    let Some(point) = &plan.mount else { return Ok((ready, gateways, None)) };
    progress.say(format!("mounting at {}", point.path().display()));
    let identity = plan.admin_credential().map_or_else(|| MountIdentity::awaited(&plan.volume), MountIdentity::File);
    let opened = MountRequest::new(&ready.volmgr, &plan.volume, identity).open(point, Opening::Plain).await?;
    Ok((ready, gateways, Some(opened)))
}

/// Tells what happens until a signal. Returns the last flush of a mount that was ended from outside, if it still runs.
async fn watch(
    cluster: &mut Cluster,
    mounted: &mut Option<Box<Mounted>>,
    plan: &Plan,
    ready: &Ready,
    teller: &dyn Observer,
    signals: &mut Signals,
) -> JoinSet<Result<()>> {
    let mut finishing = JoinSet::<Result<()>>::new();
    loop {
        tokio::select! {
            () = signals.next() => return finishing,
            event = cluster.next_event() => teller.event(&event),
            Some(end) = async { Some(mounted.as_ref()?.mount.wait_unmounted().await) } => {
                let ended = mounted.take().expect("it has just ended");
                if end == SessionEnd::Aborted {
                    ended.mount.detach_aborted().await;
                }
                teller.unmounted(plan, ready, &end);
                finishing.spawn(ended.finish());
            }
            Err(error) = finished(&mut finishing) => teller.say(&format!("{error:#}")),
        }
    }
}

async fn finished(finishing: &mut JoinSet<Result<()>>) -> Result<()> {
    finishing.join_next().await.transpose()?.unwrap_or(Ok(()))
}

/// Announces the stop of the volume managers, which makes the clients of every volume flush.
async fn flush_clients(plan: &Plan, ready: &Ready, teller: &dyn Observer) {
    let volmgrs = ready.roles.iter().filter(|role| role.kind == RoleKind::Volmgr).filter_map(|role| {
        Some(RoleConfig { listen: role.address.parse().ok()?, ..plan.role(role.kind, role.index, Some(&ready.volmgr)) })
    });
    let flushed = wait_for_clients(volmgrs.collect());
    if tokio::time::timeout(CLIENTS_DEADLINE, flushed).await.is_err() {
        teller.say("some clients have not flushed; their unflushed writes may be lost");
    }
}

/// Flushes, unmounts and stops; a second signal, or the deadline, forces.
async fn stop(
    cluster: Cluster,
    clients: impl Future<Output = ()>,
    gateways: Gateways,
    mut mounted: Option<Box<Mounted>>,
    mut finishing: JoinSet<Result<()>>,
    teller: &dyn Observer,
    signals: &mut Signals,
) -> Result<()> {
    teller.say(if mounted.is_some() { "flushing, unmounting and stopping" } else { "stopping" });
    let orderly = async {
        let closed = tokio::spawn(gateways.shutdown());
        let own = async {
            match &mut mounted {
                Some(mounted) => mounted.stop(|sentence| teller.say(&sentence)).await,
                None => finished(&mut finishing).await,
            }
        };
        let (flushed, ()) = tokio::join!(own, clients);
        let _ = closed.await;
        cluster.stop().await;
        flushed
    };
    let forced = tokio::select! {
        stopped = tokio::time::timeout(STOP_DEADLINE, orderly) => match stopped {
            Ok(outcome) => return outcome,
            Err(_) => anyhow!("shutdown timed out after {} s; aborted", STOP_DEADLINE.as_secs()),
        },
        () = signals.next() => anyhow!("aborted by a second signal; unflushed writes are lost"),
    };
    // Whoever waits for the mount comes back with an error; the children die with this process.
    if let Some(mounted) = &mounted {
        mounted.abort();
    }
    Err(forced)
}
