//! Deduplication in real time: one run, and the scheduler.

mod hashes;
mod runner;
mod scheduler;

use anyhow::{Result, bail};
use holdfast_client::{Error, FileSystem};
use holdfast_process::identity::MountIdentity;
use holdfast_proto::control::VolumeState;
use holdfast_proto::dedupe::State;
use holdfast_proto::meta::Code;
use holdfast_proto::volume::query::Subject;
use holdfast_volume::Sessions;

pub use self::runner::Runner;
pub(crate) use self::scheduler::repeat;

/// The session ends with a restore of the table, after which the addresses that a run has compared mean nothing.
pub async fn open(sessions: &Sessions, volmgr: &str, volume: &str, identity: &MountIdentity) -> Result<FileSystem> {
    let fs = Box::pin(sessions.open(volmgr, volume, identity)).await.inspect(FileSystem::stop_on_loss)?;
    match fs.query(Subject::Extents(true), Default::default()).await {
        Err(Error::Refused { code: Code::NotSupported, .. }) => {
            bail!("volume '{volume}' does not support deduplication yet; finish the upgrade of its metanodes")
        }
        outcome => Ok(outcome.map(|_| fs)?),
    }
}

/// By volume name, as of the last heartbeats. It wakes no volume.
pub async fn states(admin: &holdfast_admin::Admin) -> Result<Vec<(String, State)>> {
    let active = admin.volumes_with_jobs().await?.into_iter().filter(|it| it.state() == VolumeState::Active);
    Ok(active.filter_map(|it| Some((it.name, *it.dedupe?))).collect())
}
