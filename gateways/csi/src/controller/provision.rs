//! Creates volumes. Each is built under a temporary name and then renamed by ID, so one with its final name is complete.
//!
//! A new attempt deletes the unfinished volume of an earlier one, which also fences that attempt if it is still running.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use holdfast_client::{FileSystem, SetAttributes, XattrMode};
use holdfast_common::{InodeFlags, InodeId};
use holdfast_control::EVENT_TARGET;
use holdfast_mirror::{Job, Totals};
use holdfast_proto::control::{CreateVolumeRequest, SetVolumeRequest, Volume};
use holdfast_proto::volume::manage::Change;
use holdfast_proto::volume::query::Subject;
use holdfast_proto::volume::{Policy, Schedule, Snapshot};
use tokio::sync::Semaphore;

use super::snapshots;
use crate::capability::Capability;
use crate::cluster::Cluster;
use crate::error::{Error, Result, optional, required};
use crate::names::{PARTIAL_SUFFIX, Prefix, SnapshotHandle, VolumeHandle};
use crate::operations::Operations;
use crate::parameters::{Capacity, Parameters};
use crate::wire::{self, ContentSource};

/// On the root of a copy: the ID of its source.
const SOURCE_XATTR: &[u8] = b"trusted.holdfast.csi.source";
/// Bounds the controller's memory.
const COPIES_MAX: usize = 4;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

enum Source {
    Snapshot(SnapshotHandle),
    Volume(VolumeHandle),
}

impl Source {
    fn check(source: &ContentSource) -> Result<Self> {
        match (&source.snapshot, &source.volume) {
            (Some(snapshot), None) => Ok(Self::Snapshot(snapshot.id.parse()?)),
            (None, Some(volume)) => Ok(Self::Volume(volume.id.parse::<VolumeHandle>()?.whole()?)),
            _ => Err(Error::Missing("supported content source")),
        }
    }

    fn id(&self) -> String {
        match self {
            Self::Snapshot(handle) => handle.to_string(),
            Self::Volume(handle) => handle.to_string(),
        }
    }

    /// [`holdfast_mirror::clean_up`] must follow.
    async fn freeze(&self, cluster: &Cluster, quota_bytes: u64) -> Result<(FileSystem, Snapshot)> {
        let require = |bytes| if (1..bytes).contains(&quota_bytes) { Err(Error::TooSmall) } else { Ok(()) };
        match self {
            Self::Snapshot(handle) => {
                let (fs, snapshot) = snapshots::find(cluster, handle).await?;
                require(snapshots::size_bytes(&snapshot)).map(|()| (fs, snapshot))
            }
            Self::Volume(handle) => {
                let volume = cluster.find(handle).await?;
                require(volume.quota_bytes)?;
                let fs = cluster.open(&volume).await?;
                let snapshot = holdfast_mirror::take_temporary_snapshot(&fs, InodeId::ROOT).boxed().await?;
                Ok((fs, snapshot))
            }
        }
    }
}

/// A valid request for a volume.
pub(super) struct Order {
    pub(super) name: String,
    capacity: Capacity,
    parameters: Parameters,
    source: Option<Source>,
}

impl Order {
    pub(super) fn check(prefix: &Prefix, request: &wire::CreateVolumeRequest) -> Result<Self> {
        Capability::check_all(&request.volume_capabilities)?;
        Ok(Self {
            name: prefix.volume_name(required("name", &request.name)?),
            capacity: Capacity::check(request.capacity_range.unwrap_or_default())?,
            parameters: Parameters::parse(&request.parameters)?,
            source: request.volume_content_source.as_ref().map(Source::check).transpose()?,
        })
    }

    fn partial_name(&self) -> String {
        format!("{}{PARTIAL_SUFFIX}", self.name)
    }

    /// Fails unless an existing volume is the result of this request.
    async fn compare(&self, cluster: &Cluster, volume: &Volume) -> Result<()> {
        let fs = cluster.open(volume).await?;
        let source = optional(fs.get_xattr(InodeId::ROOT, SOURCE_XATTR).await)?;
        let (policy, schedules) = retention_of(&fs).await?;
        let difference = (self.parameters.difference(volume))
            .or(self.parameters.retention_difference(&policy, &schedules))
            .or((!self.capacity.admits(volume.quota_bytes)).then_some("size"))
            .or((source != self.source.as_ref().map(|it| it.id().into())).then_some("source"));
        difference.map_or(Ok(()), |what| Err(Error::Conflict(self.name.clone(), what)))
    }

    /// A copy may have inherited chattr(1) flags that forbid these changes.
    async fn prepare_root(&self, fs: &FileSystem) -> Result<()> {
        let protection = fs.get_attributes(InodeId::ROOT).await?.flags & InodeFlags::PROTECTION;
        fs.protect(InodeId::ROOT, InodeFlags::empty()).await?;
        match &self.source {
            Some(source) => fs.set_xattr(InodeId::ROOT, SOURCE_XATTR, source.id().into(), XattrMode::Any).await?,
            None => {
                let set = SetAttributes { mode: self.parameters.root_mode, ..SetAttributes::default() };
                fs.set_attributes(InodeId::ROOT, set).await?;
            }
        }
        Ok(fs.protect(InodeId::ROOT, protection).await?)
    }

    /// The metanodes allow this only in the volume's first session. It comes last, so that no snapshot has an unfinished copy.
    async fn set_retention(&self, fs: &FileSystem) -> Result<()> {
        let Parameters { policy, schedules, .. } = &self.parameters;
        if *policy != Policy::default() {
            fs.manage(Change::SetPolicy(policy.clone())).await.map_err(Error::of_retention)?;
        }
        for schedule in schedules {
            fs.manage(Change::SetSchedule(schedule.clone())).await.map_err(Error::of_retention)?;
        }
        Ok(())
    }
}

async fn retention_of(fs: &FileSystem) -> Result<(Policy, Vec<Schedule>)> {
    let policy = match fs.summary().await {
        // Its feature level has neither.
        Err(error) if error.errno() == libc::EOPNOTSUPP => return Ok(Default::default()),
        summary => summary?.policy.unwrap_or_default(),
    };
    Ok((policy, fs.query_all(Subject::Schedules(true), |page| page.schedules).await?))
}

pub(super) struct Provisioner {
    operations: Arc<Operations>,
    copies: Semaphore,
    new_job: fn() -> Job,
}

impl Provisioner {
    pub(super) fn new(operations: Arc<Operations>, new_job: fn() -> Job) -> Self {
        Self { operations, copies: Semaphore::new(COPIES_MAX), new_job }
    }

    pub(super) async fn provide(self: Arc<Self>, cluster: &Cluster, order: Order) -> Result<Volume> {
        if let Some(partial) = optional(cluster.find(&VolumeHandle::named(order.partial_name())).await)? {
            cluster.delete(&partial).await?;
        }
        if let Some(volume) = optional(cluster.find(&VolumeHandle::named(&order.name)).await)? {
            return order.compare(cluster, &volume).boxed().await.map(|()| volume);
        }
        let partial = self.build(cluster, &order).boxed().await?;
        // The first session may add a trash and schedules, so it must not outlive a crash after the rename.
        cluster.close_sessions().await;
        let request = SetVolumeRequest {
            name: partial.name,
            volume: partial.volume,
            new_name: Some(order.name),
            ..Default::default()
        };
        let volume = cluster.admin().await?.set_volume(request).await?;
        tracing::info!(target: EVENT_TARGET, "created volume {}:{}", volume.name, volume.volume);
        Ok(volume)
    }

    async fn build(&self, cluster: &Cluster, order: &Order) -> Result<Volume> {
        let _permit = if order.source.is_some() {
            self.operations.report(&order.name, "waiting to copy");
            self.copies.acquire().await.ok()
        } else {
            None
        };
        let (name, quota_bytes) = (order.partial_name(), order.capacity.quota_bytes());
        let request = CreateVolumeRequest { name, quota_bytes, ..order.parameters.creation.clone() };
        let partial = cluster.admin().await?.create_volume(request).boxed().await?;
        let filled = self.fill(cluster, order, &partial).boxed().await;
        if filled.is_err()
            && let Err(error) = cluster.delete(&partial).await
        {
            tracing::warn!(volume = partial.name, %error, "cannot delete an unfinished volume");
        }
        filled.map(|()| partial)
    }

    async fn fill(&self, cluster: &Cluster, order: &Order, partial: &Volume) -> Result<()> {
        let to = cluster.open(partial).await?;
        if let Some(source) = &order.source {
            let (from, snapshot) = source.freeze(cluster, partial.quota_bytes).boxed().await?;
            let copied = self.copy(&order.name, &from, &snapshot, &to).await;
            if let Err(error) = holdfast_mirror::clean_up(&from).boxed().await {
                tracing::warn!(source = source.id(), %error, "cannot delete a temporary snapshot");
            }
            copied?;
        }
        order.prepare_root(&to).boxed().await?;
        order.set_retention(&to).boxed().await
    }

    async fn copy(&self, name: &str, from: &FileSystem, snapshot: &Snapshot, to: &FileSystem) -> Result<()> {
        let job = (self.new_job)();
        let mut copying = holdfast_mirror::copy_to_volume(&job, from, snapshot, to).boxed();
        loop {
            let Totals { files_count, sent_bytes, .. } = job.totals();
            self.operations.report(name, &format!("{files_count} files and {} MiB copied", sent_bytes >> 20));
            if let Ok(outcome) = tokio::time::timeout(PROGRESS_INTERVAL, &mut copying).await {
                return Ok(outcome?);
            }
        }
    }
}
