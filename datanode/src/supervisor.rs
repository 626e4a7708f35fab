//! One task for each configured path: opens the disk there, keeps it out of service while it hangs, closes it when it is gone or
//! has failed, and tries again. A supervisor waits for no other disk than its own.

use std::convert::Infallible;
use std::future::{pending, ready};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use holdfast_common::{Backoff, DiskId};
use holdfast_node::StartError::Own;
use holdfast_node::{
    Complaint, DiskWatch, EVENT_TARGET, NodeSuperblock, VolumeManager, remaining_files, until_settled,
};
use holdfast_proto::control::disk_detail::Fault;
use holdfast_serving::task::spawn_blocking;
use holdfast_storage::Responsiveness::{Hung, Stalled};
use holdfast_storage::descriptors::Descriptors;
use tokio::sync::{oneshot, watch};
use tokio::time::{sleep, timeout};

use crate::bays::Bay;
use crate::disk::{Disk, ReadOptions, WRITER_PANICKED};
use crate::disk_check::refusal;
use crate::disks::{CLAIM_TIMEOUT, Claim, Claimed};
use crate::error::{DiskError, StartError, is_denied, is_newer_format};
use crate::service::DataService;
use crate::store::recover::OpenError;
use crate::store::surroundings::Surroundings;
use crate::store::{Outage, StoreOptions, failure};
use crate::{heartbeat, scrubbing};

/// Interval of checks whether an open disk is still in its place.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// State shared by the supervisors of a node.
pub(crate) struct Context {
    pub(crate) service: Arc<DataService>,
    pub(crate) superblock: NodeSuperblock,
    pub(crate) volmgr: VolumeManager,
    pub(crate) address: SocketAddr,
    pub(crate) descriptors: Arc<Descriptors>,
    pub(crate) options: StoreOptions,
    pub(crate) reads: ReadOptions,
    pub(crate) surroundings: Surroundings,
    /// The node has begun to serve, with the disks that were open then.
    pub(crate) is_serving: AtomicBool,
}

pub(crate) struct Supervisor {
    node: Arc<Context>,
    bay: Arc<Bay>,
    /// The node's start waits until this is dropped, and fails with what is sent.
    starting: Option<oneshot::Sender<StartError>>,
    open: Option<(Arc<Disk>, Arc<DiskWatch>)>,
    /// A disk that has failed here and has not passed a check since, and why.
    failed: Option<(DiskId, String)>,
    /// The present attempt answers a request for a check.
    is_checking: bool,
    /// The id of a new disk, until its superblock has it. Each registration would allocate another.
    unsaved_id: Option<DiskId>,
    logged_error: String,
}

impl Supervisor {
    pub(crate) fn new(node: Arc<Context>, bay: Arc<Bay>, starting: oneshot::Sender<StartError>) -> Self {
        let starting = Some(starting);
        Self {
            node,
            bay,
            starting,
            open: None,
            failed: None,
            is_checking: false,
            unsaved_id: None,
            logged_error: String::new(),
        }
    }

    /// Runs until `stop` changes, and then closes the disk unless it is stalled.
    pub(crate) async fn run(mut self, claim: Claim, mut stop: watch::Receiver<()>) {
        tokio::select! {
            never = self.supervise(claim) => match never {},
            _ = stop.changed() => {}
        }
        let Some((disk, watch)) = self.open else { return };
        watch.probe_always();
        let stopping = disk.clone();
        tokio::select! {
            _ = spawn_blocking(move || stopping.stop()) => {}
            () = watch.reaches(Stalled) => {
                disk.set_hung(true);
                tracing::warn!(disk = disk.id.0, "not waiting for a stalled disk; it will be scanned at the next start");
            }
        }
    }

    async fn supervise(&mut self, mut claim: Claim) -> Infallible {
        let mut pauses = Backoff::BACKGROUND;
        loop {
            if let Err(error) = self.attempt(claim).await {
                let was_loading = matches!(error, Own(DiskError::Disk { .. }));
                self.report(error).await;
                if was_loading {
                    let _ = timeout(pauses.next_pause(), self.bay.check.until_requested()).await;
                }
            }
            self.starting = None;
            let (node, path) = (self.node.clone(), self.bay.path.clone());
            until_settled(&path).await;
            claim =
                Claim::Running(spawn_blocking(move || Claimed::at(&path, &node.superblock, node.descriptors.clone())));
        }
    }

    /// Serves from the disk for as long as that is possible.
    async fn attempt(&mut self, claim: Claim) -> Result<(), StartError> {
        self.is_checking = self.bay.check.is_requested();
        let claimed = self.hold(claim).await?;
        let failed = self.failed.clone().filter(|(id, _)| id.0 == claimed.location.disk && !self.is_checking);
        if let Some((_, reason)) = failed {
            return Err(Own(DiskError::Disk { path: self.bay.path.clone(), source: OpenError::FailedBefore(reason) }));
        }
        let claimed = self.identify(claimed).await?;
        if !self.node.service.disks.place(&self.bay, claimed.location.clone()).await {
            return Err(Own(DiskError::SharedDirectory { path: self.bay.path.clone() }));
        }
        let watch = Arc::new(DiskWatch::start(claimed.directory.clone()));
        let disk = self.load(claimed, &watch).await?;
        self.open = Some((disk.clone(), watch.clone()));
        let outage = tokio::select! {
            outage = until_failed(self.bay.clone(), &disk) => outage?,
            never = self.serve(&disk, &watch) => match never {},
        };
        self.close(disk, outage).await
    }

    async fn hold(&mut self, claim: Claim) -> Result<Claimed, StartError> {
        let mut running = match claim {
            Claim::Held(claimed) => return Ok(*claimed),
            Claim::Failed(error) => return Err(error),
            Claim::Running(running) => running,
        };
        self.starting = None;
        if let Ok(claimed) = timeout(CLAIM_TIMEOUT, &mut running).await {
            return claimed?;
        }
        tracing::error!(path = %self.bay.path.display(), "disk out of service: it is not completing I/O");
        self.bay.withdraw(Fault::Hung, "", !self.has_failed());
        running.await?
    }

    /// Registers a disk that the node's start did not register for this path.
    async fn identify(&mut self, mut claimed: Claimed) -> Result<Claimed, StartError> {
        let (node, found) = (self.node.clone(), DiskId(claimed.location.disk));
        if found.0 != 0 && found == self.bay.id() {
            return Ok(claimed);
        }
        let asked = self.unsaved_id.filter(|_| found.0 == 0).unwrap_or(found);
        let request = heartbeat::registration(&node.superblock, node.address, &[(asked, claimed.status)]);
        let mut complaint = Complaint::new("waiting for the volume manager to register a disk");
        let answer = node.volmgr.register_at_last(|| ready(request.clone()), &mut complaint).await;
        let answer = answer.map_err(|status| StartError::Refused(status.message().to_owned()))?;
        let [id @ (1..)] = answer.disks[..] else { return Err(StartError::BadRegistration) };
        self.unsaved_id = (found.0 == 0).then_some(DiskId(id));
        let claimed = spawn_blocking(move || claimed.assign(&node.superblock, DiskId(id)).map(|()| claimed)).await??;
        self.unsaved_id = None;
        self.bay.withdraw(Fault::Loading, "", true);
        Ok(claimed)
    }

    async fn load(&mut self, claimed: Claimed, watch: &DiskWatch) -> Result<Arc<Disk>, StartError> {
        let (node, is_checking) = (self.node.clone(), self.is_checking);
        let open = move || {
            let sample = claimed.check_if_due(is_checking, &node.options, &node.surroundings)?;
            let memory = &node.service.disks.memory;
            claimed.open(memory, node.options.clone(), node.reads, node.surroundings.clone()).map(|disk| (disk, sample))
        };
        let (disk, sample) = tokio::select! {
            opened = spawn_blocking(open) => opened??,
            never = self.watch_loading(watch) => match never {},
        };
        self.failed.take_if(|(id, _)| *id == disk.id);
        // In this order, because a check is requested only of a disk that counts as failed.
        self.bay.withdraw(Fault::Loading, "", true);
        self.bay.check.end(Ok(sample));
        self.is_checking = false;
        let path = self.bay.path.display();
        if self.starting.is_some() && !self.node.is_serving.load(Ordering::Relaxed) {
            tracing::info!(disk = disk.id.0, %path, "disk opened");
        } else {
            tracing::info!(target: EVENT_TARGET, disk = disk.id.0, %path, "disk is back in service");
            self.bay.describe(|detail| detail.reopen_count = detail.reopen_count.wrapping_add(1));
        }
        self.logged_error.clear();
        Ok(disk)
    }

    async fn watch_loading(&mut self, watch: &DiskWatch) -> Infallible {
        watch.reaches(Stalled).await;
        self.starting = None;
        loop {
            watch.reaches(Hung).await;
            self.bay.withdraw(Fault::Hung, "", true);
            watch.recovers().await;
            self.bay.withdraw(Fault::Loading, "", true);
        }
    }

    /// Keeps an open disk in service whenever it responds. A hang loses nothing, so the store continues where it was.
    async fn serve(&mut self, disk: &Arc<Disk>, watch: &DiskWatch) -> Infallible {
        loop {
            tokio::select! {
                never = self.admit_and_scrub(disk) => match never {},
                () = watch.reaches(Hung) => {}
            }
            self.bay.withdraw(Fault::Hung, "", true);
            self.starting = None;
            disk.set_hung(true);
            watch.recovers().await;
            disk.set_hung(false);
        }
    }

    async fn admit_and_scrub(&mut self, disk: &Arc<Disk>) -> Infallible {
        let mut pauses = Backoff::STEADY;
        loop {
            let admitted = self.node.service.disks.admit(&self.bay, disk).await;
            self.starting = None;
            let Err(error) = admitted else {
                return scrubbing::run(&self.node.service, disk, self.node.volmgr.duties()).await;
            };
            self.bay.withdraw(Fault::Unusable, &format!("cannot apply the updates that it missed: {error}"), true);
            sleep(pauses.next_pause()).await;
        }
    }

    /// Releases the files of a disk that is out of service, so that it can be unmounted.
    async fn close(&mut self, disk: Arc<Disk>, Outage { reason, is_final }: Outage) -> Result<(), StartError> {
        self.bay.withdraw(Fault::Unusable, &reason, !is_final);
        self.starting = None;
        disk.set_hung(true);
        if reason == WRITER_PANICKED {
            return pending().await;
        }
        if is_final {
            self.failed = Some((disk.id, reason));
            until_failure_noted(&self.bay, &disk).await?;
        }
        spawn_blocking(move || disk.stop()).await?;
        self.open = None;
        Ok(())
    }

    fn has_failed(&self) -> bool {
        self.failed.as_ref().is_some_and(|(id, _)| *id == self.bay.id())
    }

    async fn report(&mut self, error: StartError) {
        let (id, text, home) = (self.bay.id(), error.to_string(), self.node.service.disks.memory.directory());
        let is_lost = self.has_failed()
            || matches!(&error, Own(DiskError::Disk { source, .. }) if !source.status().away)
            || spawn_blocking(move || failure::is_witnessed(&*home, id)).await.unwrap_or(false);
        self.bay.describe(|detail| detail.is_denied = is_denied(&error));
        self.bay.withdraw(Fault::Unusable, &text, !is_lost);
        if self.is_checking {
            self.bay.check.end(Err(refusal(&text)));
        }
        if text != self.logged_error {
            tracing::error!(disk = id.0, path = %self.bay.path.display(), %error, "disk out of service");
            self.logged_error = text;
        }
        if let Some(start) = self.starting.take().filter(|_| is_newer_format(&error)) {
            let _ = start.send(error);
        }
    }
}

/// Waits until the store has given its disk up, and returns the reason. Meanwhile keeps the list of kept files current.
async fn until_failed(bay: Arc<Bay>, disk: &Arc<Disk>) -> Result<Outage, StartError> {
    loop {
        let checked = disk.clone();
        let check = move || {
            checked.look_at_home();
            remaining_files(&checked.reader().shared.kept_files)
        };
        let kept_files = spawn_blocking(check).await?;
        bay.describe(|detail| detail.kept_files = kept_files);
        if let Some(outage) = disk.reader().outage() {
            return Ok(outage.clone());
        }
        sleep(CHECK_INTERVAL).await;
    }
}

/// The disk's writer keeps trying to record the failure. Without that record the next start would trust the disk.
async fn until_failure_noted(bay: &Bay, disk: &Disk) -> Result<(), StartError> {
    let mut pauses = Backoff::STEADY;
    loop {
        let store = disk.reader().shared.clone();
        if spawn_blocking(move || store.is_failure_noted()).await? {
            return Ok(());
        }
        if bay.check.is_requested() {
            bay.check.end(Err(refusal("neither it nor its datanode's directory accepts writes")));
        }
        sleep(pauses.next_pause()).await;
    }
}
