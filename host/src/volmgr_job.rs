//! A background job that runs beside a volume manager.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use futures::future::{BoxFuture, LocalBoxFuture};
use holdfast_admin::Admin;
use holdfast_admin::cluster::is_led_by;
use holdfast_control::{Duties, Periodic, Stop};
use holdfast_node::security::is_enrolled;
use holdfast_process::identity::{ADMIN_FILE, MountIdentity};
use holdfast_proto::control::{Volume, VolumeState};
use holdfast_security::Keyring;

use crate::duties::publishing;
use crate::enrollment::LocalAuthority;
use crate::roles::keyring_in;
use crate::service::{Context, Service};

/// The longest wait for a job's session to close. The metanodes may be stopping too.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// Repeats a job's work until the stop.
pub(crate) type Work = dyn for<'a> Fn(&'a Job, &'a Stop) -> LocalBoxFuture<'a, ()> + Send + Sync;

/// One job. It has a thread of its own, which it may block.
#[derive(Clone)]
pub(crate) struct Job {
    name: &'static str,
    work: Arc<Work>,
    pub(crate) volmgr: String,
    /// That of the volume manager.
    pub(crate) directory: PathBuf,
    pub(crate) duties: Duties,
}

impl Service for Job {
    fn title(&self) -> String {
        format!("{} at {}", self.name, self.volmgr)
    }

    fn keyring(&self) -> Result<Keyring> {
        keyring_in(&self.directory)
    }

    fn serve<'a>(&'a self, context: &'a Context) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            context.settle();
            let (job, stop, runtime) = (self.clone(), context.stop.clone(), tokio::runtime::Handle::current());
            let thread = tokio::task::spawn_blocking(move || runtime.block_on((job.work)(&job, &stop)));
            publishing(&self.duties, self.title(), &self.volmgr, self, context.stop.requested()).await;
            drop(tokio::time::timeout(STOP_TIMEOUT, thread).await);
            Ok(())
        })
    }
}

impl Job {
    pub(crate) fn new(name: &'static str, volmgr: &str, directory: &Path, work: Arc<Work>) -> Self {
        Self { name, work, volmgr: volmgr.to_owned(), directory: directory.to_owned(), duties: Duties::default() }
    }

    /// Rounds of which the first waits too, because the cluster may still be starting.
    pub(crate) fn every(&self, interval: Duration, stop: &Stop) -> Periodic {
        let mut periodic = Periodic::new(&self.duties, interval).until(stop);
        periodic.set_pause(Some(interval));
        periodic
    }

    /// With the node's own certificate.
    pub(crate) async fn connect(&self) -> Result<Admin> {
        Ok(Admin::connect(&self.volmgr, &self.keyring()?).await?)
    }

    /// The active volumes that have this job, if this volume manager leads. It wakes none.
    pub(crate) async fn led_volumes(&self, has_job: impl Fn(&Volume) -> bool) -> Result<Vec<Volume>> {
        let admin = self.connect().await?;
        let mut volumes = admin.volumes_with_jobs().await?;
        volumes.retain(|it| it.state() == VolumeState::Active && has_job(it));
        if !volumes.is_empty() && !is_led_by(&admin.cluster().await?, self.volmgr.split(',')) {
            volumes.clear();
        }
        self.duties.retain_volumes(|name| volumes.iter().any(|it| it.name == name));
        Ok(volumes)
    }

    /// The identity with which it opens a volume. A volume manager that has joined by a token gets its admin credential here.
    pub(crate) async fn identity(&self, volume: &str) -> Result<MountIdentity> {
        /// The jobs of a process must not replace each other's credential.
        static PROVIDING: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
        if !is_enrolled(&self.directory) {
            return Ok(MountIdentity::Plaintext);
        }
        let (file, _turn) = (self.directory.join(ADMIN_FILE), PROVIDING.lock().await);
        if !file.exists() {
            let authority = LocalAuthority::obtain(&self.directory, &self.volmgr).await?;
            Box::pin(authority.provide_admin(&self.volmgr)).await.context("cannot create an admin credential")?;
        }
        Ok(if file.exists() { MountIdentity::File(file) } else { MountIdentity::of_command(volume) })
    }
}
