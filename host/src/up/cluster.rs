//! Starts the roles of an `up` cluster, and waits until they work.

use std::io::ErrorKind;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use holdfast_admin::cluster::{member_volmgrs, nodes_of, spare_volmgrs};
use holdfast_admin::{Admin, Error};
use holdfast_common::{Backoff, ClusterId};
use holdfast_node::security;
use holdfast_proto::control::{
    ChangeVolmgrsRequest, CreateVolumeRequest, Role, SetVolumeRequest, Volume, VolumeOptions, VolumeState,
};
use holdfast_security::{Announcement, Keyring};
use tokio::sync::mpsc;
use tonic::Code;

use super::layout::Layout;
use super::members::{Absent, Event, Launcher, Member, RoleInfo, format_if_new};
use super::plan::Plan;
use super::processes::Spawner;
use super::progress::Progress;
use super::protection;
use crate::enrollment::{self, LocalAuthority};
use crate::roles::{RoleConfig, RoleKind};
use crate::service::Group;

/// How long a new volume waits for disks that are being loaded.
const DISKS_WAIT: Duration = Duration::from_secs(30);
/// Events that wait to be told.
const EVENTS_MAX: usize = 256;
/// The credential that replaces a lost `admin.pem`. It serves all volume managers, so it is named after none.
const SPARE_ADMIN: &str = "admin-up";

/// The roles of a cluster that is starting or running.
pub(crate) struct Cluster {
    launcher: Launcher,
    volmgrs: Group,
    nodes: Group,
    events: (mpsc::Sender<Event>, mpsc::Receiver<Event>),
    announcements: Vec<Announcement>,
    /// See [`exclude_copies`].
    exclusion: Option<UnixDatagram>,
}

/// A cluster that came up.
#[allow(missing_docs, reason = "the names explain them")]
pub struct Ready {
    pub cluster: ClusterId,
    pub volmgr: String,
    pub roles: Vec<RoleInfo>,
    pub absent: Vec<Absent>,
    pub volume: Volume,
    pub created: bool,
}

impl Cluster {
    pub(crate) fn new(separate_processes: bool, layout: &Layout) -> Result<Self> {
        let launcher = match separate_processes {
            true => Launcher::Separate(Spawner::start(layout.run())?),
            false => Launcher::InProcess(Default::default()),
        };
        let (volmgrs, nodes, announcements) = Default::default();
        Ok(Self { launcher, volmgrs, nodes, events: mpsc::channel(EVENTS_MAX), announcements, exclusion: None })
    }

    /// Starts every role, waits until all are known to be alive, and sees to the volume. Metanodes that lost their log are done without.
    pub(crate) async fn bring_up(&mut self, plan: &mut Plan, progress: &Progress) -> Result<Ready> {
        progress.say("starting the volume manager".to_owned());
        let config = RoleConfig { listen: plan.args.listen, ..plan.role(RoleKind::Volmgr, 0, None) };
        if plan.is_secure && !holdfast_node::superblock::exists(&config.dir) {
            LocalAuthority::prepare_new(&config.dir)?;
        }
        let authority = LocalAuthority::among(&enrolled_volmgrs(plan)).filter(|_| plan.is_secure);
        let keyring = authority.as_ref().map(LocalAuthority::keyring).transpose()?.unwrap_or_default();
        format_if_new(&config).await?;
        // Before the port opens, so that a mount that waits for it is not refused.
        self.announcements.extend(enrollment::announce(config.listen, &config.dir));
        let cluster = holdfast_volmgr::cluster_of(&config.dir)?;
        let cluster = cluster.with_context(|| format!("{} does not belong to a cluster", config.dir.display()))?;
        self.exclusion = exclude_copies(cluster)?;
        plan.record.cluster.get_or_insert(cluster);
        plan.layout.write(&plan.record)?;
        let volmgrs = self.start(vec![(0, config)], progress).await?.0;
        if let Some(new) = authority.as_ref().filter(|it| it.is_new()) {
            new.establish(&Admin::connect(&volmgrs[0].address, &keyring).await?).await?;
            new.finish()?;
        }
        let (volmgrs, mut admin) = Box::pin(self.start_further_volmgrs(plan, volmgrs, &keyring, progress)).await?;
        let volmgr = addresses_of(&volmgrs);
        for address in volmgrs.iter().filter_map(|it| it.address.parse().ok()).filter(|it| *it != plan.args.listen) {
            self.announcements.extend(enrollment::announce(address, &plan.layout.volmgr(0)));
        }
        if volmgrs.len() > 1 {
            progress.say(format!("forming a quorum of {} volume managers", volmgrs.len()));
            see_to_volmgrs(&admin, volmgrs.len()).await?;
        }
        progress.say("starting nodes".to_owned());
        let counts = [(RoleKind::Metanode, plan.record.metanodes), (RoleKind::Datanode, plan.record.datanodes)];
        let all = counts.into_iter().flat_map(|(kind, count)| (0..count).map(move |index| (kind, index)));
        let nodes = enrolled(plan, &volmgr, all).await?;
        if plan.is_secure {
            let dirs = Vec::from_iter(nodes.iter().map(|(_, it)| it.dir.clone()));
            Box::pin(enrollment::readmit(&dirs, &volmgr, &admin)).await?;
        }
        let (nodes, absent) = self.start(nodes, progress).await?;
        wait_for_nodes(&admin, &nodes, progress).await?;
        if authority.is_some() {
            // The mount and the gateways need it, and `security reset-admin` needs a running cluster.
            Box::pin(enrollment::ensure_admin(&admin, SPARE_ADMIN, &plan.layout.volmgr(0))).await?;
        }
        let roles: Vec<_> = volmgrs.into_iter().chain(nodes).collect();
        if plan.is_to_be_secured {
            match Box::pin(protection::secure(&admin, &roles, progress)).await {
                Ok(local) => {
                    (admin, plan.is_secure) = (local.admin(&volmgr).await?, true);
                    tracing::warn!(
                        "this cluster was open, and now requires credentials; mount again what was mounted before"
                    );
                }
                Err(error) if plan.args.secure || plan.args.encrypt => {
                    return Err(error.context("cannot secure the cluster"));
                }
                // A damaged cluster must run to be repaired. `status` reports that it is open.
                Err(error) => tracing::warn!("this cluster stays open: {error:#}"),
            }
        }
        let (mut volume, created) = see_to_volume(&admin, plan, &plan.volume, progress).await?;
        for bucket in &plan.s3.buckets {
            see_to_volume(&admin, plan, bucket, progress).await?;
        }
        if plan.args.asyncdirs && !volume.async_dirs {
            volume = turn_on_async_dirs(&admin, &plan.volume, progress).await?;
        }
        Ok(Ready { cluster, volmgr, roles, absent, volume, created })
    }

    /// Starts the volume managers after the first, and connects to one that works.
    ///
    /// Each knows only the addresses of those before it. A member must therefore come first, or one that was removed would find nobody.
    async fn start_further_volmgrs(
        &mut self,
        plan: &Plan,
        mut running: Vec<RoleInfo>,
        keyring: &Keyring,
        progress: &Progress,
    ) -> Result<(Vec<RoleInfo>, Admin)> {
        let mut new = Vec::new();
        for index in 1..plan.record.volmgrs {
            plan.layout.set_aside_if_fenced(index)?;
            if holdfast_volmgr::node_in(&plan.layout.volmgr(index)).is_ok_and(|node| node.0 != 0) {
                let further = enrolled(plan, &addresses_of(&running), [(RoleKind::Volmgr, index)]).await?;
                running.extend(self.start(further, progress).await?.0);
            } else {
                new.push(index);
            }
        }
        let (mut admin, mut working) = connect_to_any(&running, keyring).await?;
        if running.len() > 1 {
            if plan.is_secure {
                let dirs = Vec::from_iter(running.iter().map(|role| role.directory.clone()));
                enrollment::readmit(&dirs, &working, &admin).await?;
            }
            if let Some(order) = members_first(&admin, &running).await? {
                running = self.restart_volmgrs(plan, order, progress).await?;
                (admin, working) = connect_to_any(&running, keyring).await?;
            }
        }
        for index in new {
            let further = enrolled(plan, &working, [(RoleKind::Volmgr, index)]).await?;
            running.extend(self.start(further, progress).await?.0);
        }
        running.sort_by_key(|role| role.index);
        Ok((running, admin))
    }

    async fn restart_volmgrs(&mut self, plan: &Plan, order: Vec<u32>, progress: &Progress) -> Result<Vec<RoleInfo>> {
        std::mem::take(&mut self.volmgrs).stop().await?;
        let mut running = Vec::new();
        for index in order {
            let earlier = Some(addresses_of(&running)).filter(|it| !it.is_empty());
            let config = plan.role(RoleKind::Volmgr, index, earlier.as_deref());
            let listen = if index == 0 { plan.args.listen } else { config.listen };
            running.extend(self.start(vec![(index, RoleConfig { listen, ..config })], progress).await?.0);
        }
        Ok(running)
    }

    /// Starts a volume manager, or all nodes at once. The results are ordered by index, metanodes first.
    async fn start(
        &mut self,
        all: Vec<(u32, RoleConfig)>,
        progress: &Progress,
    ) -> Result<(Vec<RoleInfo>, Vec<Absent>)> {
        let (count, is_volmgr) = (all.len(), all.iter().any(|(_, config)| config.kind == RoleKind::Volmgr));
        let group = if is_volmgr { &mut self.volmgrs } else { &mut self.nodes };
        let (sender, mut starts) = mpsc::channel(count.max(1));
        for (index, config) in all {
            // A separate process is not told.
            config.record_if_open()?;
            let (launcher, events) = (self.launcher.clone(), self.events.0.clone());
            group.add(Member { config, index, launcher, first_start: sender.clone(), events }, false);
        }
        let (mut roles, mut absent) = (Vec::new(), Vec::new());
        for done in 1..=count {
            tokio::select! {
                Some(start) = starts.recv() => start.map_or_else(|it| absent.push(it), |it| roles.push(it)),
                Some(Err(error)) = group.next_ended() => return Err(error),
            }
            if !is_volmgr {
                progress.say(format!("starting nodes, {done} of {count}"));
            }
        }
        roles.sort_by_key(|role| (role.kind == RoleKind::Datanode, role.index));
        absent.sort_by_key(|absent| absent.role.index);
        Ok((roles, absent))
    }

    /// Waits for something worth telling: a role that died or came back. May be dropped while waiting.
    pub(crate) async fn next_event(&mut self) -> Event {
        self.events.1.recv().await.expect("the cluster keeps a sender")
    }

    /// Stops the nodes, then the volume managers.
    pub(crate) async fn stop(self) {
        drop((self.nodes.stop().await, self.volmgrs.stop().await));
        if let Launcher::Separate(spawner) = self.launcher {
            // Notes of a crash stay and are overwritten by the next start.
            let _ = std::fs::remove_dir_all(spawner.run);
        }
    }
}

/// A copy knows the addresses of its original, and would fence its servers. The name of an abstract socket keeps the two out of one
/// network namespace, whichever starts first.
fn exclude_copies(cluster: ClusterId) -> Result<Option<UnixDatagram>> {
    match UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(format!("holdfast-up-{cluster}"))?) {
        Err(error) if error.kind() == ErrorKind::AddrInUse => bail!(
            "cluster {cluster} already runs on this machine, from another copy of its directory; stop that first, or start this one in its own network namespace"
        ),
        // A sandbox may forbid such sockets.
        bound => Ok(bound.ok()),
    }
}

/// The directories that may have the CA key. The first lacks it if its volume manager was removed.
fn enrolled_volmgrs(plan: &Plan) -> Vec<PathBuf> {
    let all = (0..plan.record.volmgrs).map(|index| plan.layout.volmgr(index));
    all.filter(|dir| security::is_enrolled(dir)).collect()
}

fn addresses_of(roles: &[RoleInfo]) -> String {
    Vec::from_iter(roles.iter().map(|role| role.address.as_str())).join(",")
}

/// Connects to the first volume manager that reaches a leader, and returns its address. One that was removed may reach none.
async fn connect_to_any(volmgrs: &[RoleInfo], keyring: &Keyring) -> Result<(Admin, String)> {
    let attempts = volmgrs.iter().map(|role| {
        Box::pin(async move {
            let admin = Admin::connect(&role.address, keyring).await?;
            admin.cluster().await?;
            anyhow::Ok((admin, role.address.clone()))
        })
    });
    Ok(futures::future::select_ok(attempts).await?.0)
}

/// The indices of the volume managers, beginning with the members; `None` if the first is a member.
async fn members_first(admin: &Admin, volmgrs: &[RoleInfo]) -> Result<Option<Vec<u32>>> {
    let (cluster, mut order) = (admin.cluster().await?, Vec::new());
    for role in volmgrs {
        let node = holdfast_volmgr::node_in(&role.directory)?.0;
        order.push((member_volmgrs(&cluster).all(|it| it.node != node), role.index));
    }
    order.sort();
    Ok((order[0].1 != 0).then(|| order.into_iter().map(|(_, index)| index).collect()))
}

/// The settings of roles, by index. In a secure cluster, formats and enrolls those that are new.
async fn enrolled(
    plan: &Plan,
    volmgr: &str,
    roles: impl IntoIterator<Item = (RoleKind, u32)>,
) -> Result<Vec<(u32, RoleConfig)>> {
    let all = Vec::from_iter(roles.into_iter().map(|(kind, index)| (index, plan.role(kind, index, Some(volmgr)))));
    if plan.is_secure {
        let mut dirs = enrolled_volmgrs(plan);
        for (_, config) in &all {
            format_if_new(config).await?;
            dirs.push(config.dir.clone());
        }
        Box::pin(enrollment::join(&dirs, volmgr, None)).await?;
    }
    Ok(all)
}

/// Waits until all volume managers have registered, and has those that are new keep the cluster's state.
async fn see_to_volmgrs(admin: &Admin, count: usize) -> Result<()> {
    let all =
        admin.await_cluster(Duration::MAX, |it| nodes_of(it, Role::Volmgr).filter(|it| it.alive).count() >= count);
    let add: Vec<u64> = spare_volmgrs(&all.await?).map(|node| node.node).collect();
    if !add.is_empty() {
        admin.change_volmgrs(ChangeVolmgrsRequest { add, remove: Vec::new() }).await?;
    }
    Ok(())
}

/// Waits until every node is known at the address where it listens now: after a restart that means that it spoke.
async fn wait_for_nodes(admin: &Admin, nodes: &[RoleInfo], progress: &Progress) -> Result<()> {
    let is_complete = |cluster: &holdfast_proto::control::Cluster| {
        let known = |info: &&RoleInfo| cluster.nodes.iter().any(|n| n.alive && n.address == info.address);
        let missing: Vec<String> = nodes.iter().filter(|n| !known(n)).map(|n| n.kind.title(n.index)).collect();
        if !missing.is_empty() {
            progress.say(format!("waiting for {}", missing.join(", ")));
        }
        missing.is_empty()
    };
    Ok(admin.await_cluster(Duration::MAX, is_complete).await.map(drop)?)
}

/// Waits until every running node has sent a heartbeat. Those of the volume managers report their master keys.
async fn wait_for_heartbeats(admin: &Admin) -> Result<()> {
    let all =
        admin.await_cluster(Duration::MAX, |it| it.nodes.iter().all(|it| !it.alive || it.protocol_level.is_some()));
    Ok(all.await.map(drop)?)
}

/// A datanode reports before its disks are loaded. If too few come, the creation of the volume says so.
async fn wait_for_disks(admin: &Admin, count: usize) -> Result<()> {
    let enough = admin.await_cluster(DISKS_WAIT, |it| {
        it.nodes.iter().flat_map(|node| &node.disks).filter(|disk| disk.healthy).count() >= count
    });
    Ok(enough.await.map(drop)?)
}

async fn turn_on_async_dirs(admin: &Admin, name: &str, progress: &Progress) -> Result<Volume> {
    progress.say(format!("turning on asyncdirs for volume '{name}'"));
    let request = SetVolumeRequest { name: name.to_owned(), async_dirs: Some(true), ..SetVolumeRequest::default() };
    Ok(admin.set_volume(request).await?)
}

/// Creates the volume unless it is there, and waits until its table has a leader. Answers whether it was created.
async fn see_to_volume(admin: &Admin, plan: &Plan, name: &str, progress: &Progress) -> Result<(Volume, bool)> {
    progress.say(format!("looking up volume '{name}'"));
    match admin.volume(name).await {
        Ok(volume) if plan.args.encrypt && !volume.storage.as_ref().is_some_and(|storage| storage.is_encrypted) => {
            bail!("volume '{name}' exists and is not encrypted; name a new one with --volume or --bucket")
        }
        Ok(_) => {}
        Err(Error::Volmgr(Code::NotFound, _)) => {
            progress.say(format!("creating volume '{name}' with code {}", plan.args.code));
            wait_for_disks(admin, plan.args.code.width()).await?;
            if plan.args.encrypt {
                wait_for_heartbeats(admin).await?;
            }
            let request = CreateVolumeRequest {
                name: name.to_owned(),
                data_shards: plan.args.code.k().into(),
                parity_shards: plan.args.code.m().into(),
                quota_bytes: plan.args.quota.unwrap_or(0),
                options: plan.args.encrypt.then(|| VolumeOptions { encrypt: true, ..VolumeOptions::default() }),
                ..CreateVolumeRequest::default()
            };
            let volume = admin.create_volume(request).await?;
            return Ok((volume, true));
        }
        Err(error) => return Err(error.into()),
    }
    let mut pauses = Backoff::PROMPT;
    loop {
        let volume = admin.volume(name).await?;
        match VolumeState::try_from(volume.state) {
            Ok(VolumeState::Active) if volume.leader_node != 0 => return Ok((volume, false)),
            Ok(VolumeState::Active | VolumeState::Creating) => {}
            Ok(VolumeState::Deleting) => bail!("volume '{name}' is being deleted"),
            Err(_) => bail!("volume '{name}' is in an unknown state; upgrade holdfast"),
        }
        progress.say(format!("waiting for volume '{name}' to elect a leader"));
        tokio::time::sleep(pauses.next_pause()).await;
    }
}
