//! Reports what happens to mounts, in the log and as Kubernetes events of the node.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use holdfast_control::EVENT_TARGET;
use holdfast_kube::Client;
use serde_json::json;
use tokio::sync::{Semaphore, watch};

use crate::names::VolumeHandle;

/// Events about objects without a namespace belong in this one.
const COLLECTION: &str = "/api/v1/namespaces/default/events";
/// Further events are only logged.
const POSTS_MAX: usize = 256;
const FLUSH_MAX: Duration = Duration::from_secs(2);

/// The names are documented.
#[derive(Clone, Copy, Debug)]
pub(super) enum Reason {
    MountSuspended,
    MountLost,
    MountFenced,
    MountRecovered,
    MountReplaced,
    RecoveryFailed,
    FlushFailed,
    VolumeShared,
}

pub(super) struct Events {
    /// `None` outside a pod with a service account.
    client: Option<Client>,
    node: String,
    posts: Arc<Semaphore>,
    /// Has a receiver for each event that is expected or being posted.
    pending: watch::Sender<()>,
}

impl Events {
    pub(super) fn new(node: &str) -> Self {
        let (posts, pending) = (Arc::new(Semaphore::new(POSTS_MAX)), watch::Sender::new(()));
        Self { client: Client::in_cluster().ok(), node: node.to_owned(), posts, pending }
    }

    /// Delays [`Self::flush`] until the result is dropped.
    pub(super) fn expect_one(&self) -> watch::Receiver<()> {
        self.pending.subscribe()
    }

    /// Precedes the exit, which can follow a recovery at once.
    pub(super) async fn flush(&self) {
        let _ = tokio::time::timeout(FLUSH_MAX, self.pending.closed()).await;
    }

    /// Does not wait for the API server.
    pub(super) fn report(&self, reason: Reason, volume_id: &str, text: &str) {
        // Commands and the PersistentVolume use the name without the ID.
        let name = volume_id.parse::<VolumeHandle>().map_or_else(|_| volume_id.to_owned(), |it| it.path(&it.name));
        let message = format!("volume {name}: {text}");
        let kind = if matches!(reason, Reason::MountSuspended | Reason::MountRecovered) {
            tracing::info!(target: EVENT_TARGET, ?reason, "{message}");
            "Normal"
        } else {
            tracing::warn!(?reason, "{message}");
            "Warning"
        };
        let Some((client, permit)) = self.client.clone().zip(Arc::clone(&self.posts).try_acquire_owned().ok()) else {
            return;
        };
        let now = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
        let event = json!({
            "metadata": { "generateName": "holdfast-" },
            // Like the kubelet, it gives the name as the UID. `kubectl describe node` searches for that.
            "involvedObject": { "kind": "Node", "name": self.node, "uid": self.node },
            "source": { "component": "holdfast-csi", "host": self.node },
            "type": kind,
            "reason": format!("{reason:?}"),
            "message": message,
            "firstTimestamp": now,
            "lastTimestamp": now,
            "count": 1,
        });
        let pending = self.expect_one();
        tokio::spawn(async move {
            if let Err(error) = client.post(COLLECTION, &event).await {
                tracing::warn!(%error, "cannot post an event");
            }
            drop((permit, pending));
        });
    }
}
