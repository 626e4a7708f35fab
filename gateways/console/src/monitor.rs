//! Polls the volume managers. All browsers read the latest observation, so their number does not affect the cluster's load.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_admin::health::Status;
use holdfast_admin::{Admin, tasks};
use holdfast_proto::control::{Cluster, Task, Volume, VolumeState};
use holdfast_proto::security::Mode;
use holdfast_security::now_ms;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::error::{Error, Result, within};
use crate::history::{History, Rates};

/// Longer than an election of the volume managers.
pub(crate) const QUERY_TIMEOUT: Duration = Duration::from_secs(8);

/// The cluster at one moment.
pub(crate) struct Observation {
    pub(crate) time_ms: i64,
    pub(crate) status: Status,
    /// Including finished drains, the rebuild and the rebalance.
    pub(crate) tasks: Vec<Task>,
    /// By disk.
    pub(crate) rates: BTreeMap<u64, Rates>,
}

impl Observation {
    pub(crate) fn new(cluster: Cluster, volumes: Vec<Volume>, drains: Vec<Task>, time_ms: i64) -> Self {
        let tasks = tasks::with_standing(drains.clone(), &cluster, &volumes);
        Self { time_ms, status: Status::new(cluster, volumes, drains), tasks, rates: BTreeMap::new() }
    }

    /// A volume that is being deleted may have lost its name to another.
    pub(crate) fn volume(&self, name: &str) -> Result<&Volume> {
        let found = self.status.volumes.iter().find(|it| it.name == name && it.state() != VolumeState::Deleting);
        found.ok_or_else(|| Error::NoSuchVolume(name.to_owned()))
    }

    pub(crate) fn security_mode(&self) -> Mode {
        self.status.cluster.security.as_ref().map_or(Mode::Open, |it| it.mode())
    }

    /// The pause before the next one. The volume managers list at most 1,000 volumes a second for the console.
    pub(crate) fn pause(&self) -> Duration {
        Duration::from_millis(self.status.volumes.len().max(2000) as u64)
    }
}

pub(crate) struct Monitor {
    latest: watch::Sender<Arc<Observation>>,
    /// Why the last query failed.
    outage: Mutex<Option<String>>,
    history: Mutex<History>,
    /// Keeps an older response from replacing a newer one.
    querying: tokio::sync::Mutex<()>,
}

impl Monitor {
    pub(crate) async fn start(admin: &Admin) -> Result<Self> {
        let history = Mutex::default();
        let latest = watch::Sender::new(Box::pin(observe(admin, &history)).await?);
        Ok(Self { latest, outage: Mutex::default(), history, querying: Default::default() })
    }

    pub(crate) async fn follow(&self, admin: &Admin) {
        loop {
            let pause = self.latest().pause();
            tokio::time::sleep(pause).await;
            self.refresh(admin).await;
        }
    }

    pub(crate) async fn refresh(&self, admin: &Admin) {
        let _querying = self.querying.lock().await;
        let seen = within(QUERY_TIMEOUT, observe(admin, &self.history)).await;
        *self.outage.lock() = seen.map(|seen| self.latest.send_replace(seen)).err().map(|error| error.to_string());
    }

    pub(crate) fn latest(&self) -> Arc<Observation> {
        Arc::clone(&self.latest.borrow())
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Arc<Observation>> {
        self.latest.subscribe()
    }

    pub(crate) fn outage(&self) -> Option<String> {
        self.outage.lock().clone()
    }

    /// The charts of the last `range_s` seconds. Points that are more than `gap_ms` apart have an outage between them.
    pub(crate) fn traffic(&self, range_s: u32) -> Value {
        let (end_ms, step) = (now_ms(), History::step(range_s));
        let gap = (2 * step).max(self.latest().pause() + QUERY_TIMEOUT);
        json!({ "end_ms": end_ms, "gap_ms": gap.as_millis(), "points": self.history.lock().points(end_ms, range_s) })
    }
}

async fn observe(admin: &Admin, history: &Mutex<History>) -> Result<Arc<Observation>> {
    let seen = Observation::new(admin.cluster().await?, admin.volumes().await?, admin.drains().await?, now_ms());
    let rates = history.lock().add(&seen.status.cluster.nodes, seen.time_ms);
    Ok(Arc::new(Observation {
        status: seen.status.with_duties(admin.duties().await?).with_list(admin).await,
        rates,
        ..seen
    }))
}
