//! A copy of the cluster's access keys. It stays in use while no volume manager answers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_admin::Admin;
use holdfast_proto::pattern_covers;
use holdfast_proto::security::AccessKey;
use parking_lot::RwLock;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

const REFRESH_INTERVAL: Duration = Duration::from_secs(2);
/// Anyone can ask for a refresh, by naming an unknown key.
const REFRESH_PAUSE: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(crate) struct Keys {
    by_id: RwLock<BTreeMap<String, Arc<AccessKey>>>,
    wanted: Notify,
    refreshed: Notify,
}

impl Keys {
    pub(crate) async fn refresh(&self, admin: &Admin) -> Result<(), holdfast_admin::Error> {
        let keys = admin.keys(false).await?.keys;
        *self.by_id.write() = keys.into_iter().map(|key| (key.id.clone(), Arc::new(key))).collect();
        self.refreshed.notify_waiters();
        Ok(())
    }

    pub(crate) async fn follow(&self, admin: &Admin) {
        let mut was_failing = false;
        loop {
            sleep(REFRESH_PAUSE).await;
            let _ = timeout(REFRESH_INTERVAL, self.wanted.notified()).await;
            let failure = self.refresh(admin).await.err();
            failure
                .iter()
                .filter(|_| !was_failing)
                .for_each(|error| tracing::warn!(%error, "cannot update the S3 keys"));
            was_failing = failure.is_some();
        }
    }

    pub(crate) async fn find(&self, id: &str) -> Option<Arc<AccessKey>> {
        // The first refresh may have begun before the key was created.
        for _ in (0..2).take_while(|_| !self.by_id.read().contains_key(id)) {
            let refreshed = self.refreshed.notified();
            self.wanted.notify_one();
            timeout(REFRESH_INTERVAL, refreshed).await.ok()?;
        }
        self.by_id.read().get(id).cloned()
    }

    /// A volume is a bucket only if some key gives access to it.
    pub(crate) fn cover(&self, volume: &str) -> bool {
        self.by_id.read().values().any(|key| pattern_covers(&key.buckets, volume))
    }
}
