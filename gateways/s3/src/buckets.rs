//! The open buckets. Each has a session; they share the memory, and connections to the cluster.

mod shares;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use backon::Retryable as _;
use holdfast_admin::Admin;
use holdfast_client::Connections;
use holdfast_common::Backoff;
use holdfast_proto::S3_GATEWAY;
use holdfast_proto::control::{Volume, VolumeState};
use holdfast_volume::{MountIdentity, Opener, SessionKind};
use parking_lot::Mutex;
use s3s::{S3ErrorCode, s3_error};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, timeout};

use crate::config::Config;
use crate::error::{Failure, Result, require};
use crate::keys::Keys;
use crate::pacing::Pace;
use crate::store::{Bucket, Turns};
use shares::{Demand, SHARE_BYTES_MIN};

/// An unused bucket is closed, so that its table can sleep.
const IDLE: Duration = Duration::from_secs(60);
/// The same beyond [`FEW_BUCKETS`], because each session keeps its table busy.
const IDLE_AMONG_MANY: Duration = Duration::from_secs(20);
/// The latter for a bucket that has transferred no data. A lifecycle sweep opens all of them.
const IDLE_WITHOUT_DATA: Duration = Duration::from_secs(2);
/// So many buckets have connections of their own, which gives the least latency. Further ones share them in groups of this size.
const FEW_BUCKETS: usize = 16;
/// Each takes new connections to the volume managers, which limit the handshakes of an address.
const OPENINGS_MAX: usize = 32;
/// The volume managers are asked about one open bucket in this time, on average.
const VERIFICATION_INTERVAL: Duration = Duration::from_millis(16);
/// The memory of a session without its caches and connections.
const SESSION_BYTES: usize = 96 << 10;
/// The buffers for one node of the cluster.
const NODE_BYTES: usize = 96 << 10;
const PLACE_WAIT: Duration = Duration::from_secs(10);
/// Longer than a closing bucket keeps its place, or a request that waits for one would close several.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

struct Open {
    bucket: Arc<Bucket>,
    /// The volume's id and incarnation.
    identity: (u64, u64),
    used: Instant,
    verified: Instant,
    /// The memory that it takes beside its share.
    fixed_bytes: usize,
    share_bytes: usize,
    demand: Demand,
    /// Counts it among the buckets that have connections of their own.
    _unshared: Option<OwnedSemaphorePermit>,
}

pub(crate) struct Buckets {
    config: Arc<Config>,
    admin: Admin,
    keys: Arc<Keys>,
    open: Mutex<BTreeMap<String, Open>>,
    places: Arc<Semaphore>,
    opening: Turns,
    openings: Semaphore,
    opening_pace: Pace,
    unshared: Arc<Semaphore>,
    shared: Mutex<Vec<Weak<Connections>>>,
    /// Each connection of an S3 client holds a clone.
    pub(crate) clients: Arc<()>,
}

impl Buckets {
    pub(crate) fn new(config: Arc<Config>, admin: Admin, keys: Arc<Keys>) -> Self {
        Self {
            places: Arc::new(Semaphore::new(config.open_buckets)),
            config,
            admin,
            keys,
            open: Mutex::default(),
            opening: Turns::new(),
            openings: Semaphore::new(OPENINGS_MAX),
            opening_pace: Pace::default(),
            unshared: Arc::new(Semaphore::new(FEW_BUCKETS)),
            shared: Mutex::default(),
            clients: Arc::default(),
        }
    }

    /// A bucket whose known settings are current.
    pub(crate) async fn get(&self, name: &str) -> Result<Arc<Bucket>> {
        loop {
            let bucket = match self.touch(name) {
                Some(bucket) => bucket,
                None => Box::pin(self.attach_patiently(name)).await?,
            };
            let settings = tokio::select! {
                settings = bucket.settings() => settings,
                () = self.replaced(&bucket) => continue,
            };
            // A failure may mean that the volume was deleted, and perhaps created again.
            if settings.as_ref().is_ok_and(|it| !it.stored.is_sealed) || Box::pin(self.verify(&bucket)).await {
                return settings.map(|_| bucket);
            }
        }
    }

    /// Returns when the bucket's volume is gone. The client library notices that only if the metanodes confirm it.
    pub(crate) async fn replaced(&self, bucket: &Arc<Bucket>) {
        sleep(POLL_INTERVAL).await;
        while self.touch(&bucket.name).is_some() && Box::pin(self.verify_if_due(bucket)).await {
            sleep(4 * POLL_INTERVAL).await;
        }
    }

    pub(crate) fn touch(&self, name: &str) -> Option<Arc<Bucket>> {
        self.open.lock().get_mut(name).map(|open| {
            open.used = Instant::now();
            Arc::clone(&open.bucket)
        })
    }

    pub(crate) fn all(&self) -> Vec<Arc<Bucket>> {
        self.open.lock().values().map(|open| Arc::clone(&open.bucket)).collect()
    }

    async fn volume(&self, name: &str) -> Result<Volume> {
        let volume = self.admin.volume(name).await?;
        require!(volume.state() != VolumeState::Deleting, NoSuchBucket);
        Ok(volume)
    }

    /// Closes a bucket that is idle, or whose volume was deleted, renamed or restored. Returns whether it is still open. While no volume
    /// manager answers it stays, because it could not be opened again.
    pub(crate) async fn verify(&self, bucket: &Arc<Bucket>) -> bool {
        let found = match self.admin.volume(&bucket.name).await {
            Ok(volume) => (volume.state() != VolumeState::Deleting).then_some((volume.volume, volume.incarnation)),
            Err(holdfast_admin::Error::Volmgr(tonic::Code::NotFound, _)) => None,
            Err(_) => return true,
        };
        let mut all = self.open.lock();
        let Some(open) = all.get(&bucket.name).filter(|open| Arc::ptr_eq(&open.bucket, bucket)) else { return false };
        let stays = found == Some(open.identity) && !self.is_idle(open, all.len());
        if !stays {
            all.remove(&bucket.name);
        }
        stays
    }

    fn is_idle(&self, open: &Open, open_count: usize) -> bool {
        let limit = match open_count {
            ..=FEW_BUCKETS => IDLE,
            // The slower it is to open a bucket, the longer it stays.
            _ if open.bucket.fs.transferred_bytes() > 0 => IDLE_AMONG_MANY + self.opening_pace.patience(),
            _ => IDLE_WITHOUT_DATA,
        };
        // The map and the caller have one reference each.
        open.used.elapsed() > limit && Arc::strong_count(&open.bucket) <= 2
    }

    /// As [`Self::verify`], at a limited rate unless the bucket is idle.
    pub(crate) async fn verify_if_due(&self, bucket: &Arc<Bucket>) -> bool {
        {
            let mut all = self.open.lock();
            let open_count = all.len();
            let interval = VERIFICATION_INTERVAL * u32::try_from(open_count).unwrap_or(u32::MAX);
            match all.get_mut(&bucket.name).filter(|open| Arc::ptr_eq(&open.bucket, bucket)) {
                None => return false,
                Some(open) if open.verified.elapsed() < interval && !self.is_idle(open, open_count) => return true,
                Some(open) => open.verified = Instant::now(),
            }
        }
        self.verify(bucket).await
    }

    /// Closes the least recently used idle bucket if places or memory are short. Returns whether the memory suffices for another.
    fn make_way(&self) -> bool {
        let has_memory = |all: &BTreeMap<String, Open>| {
            all.len() < FEW_BUCKETS || self.divisible_bytes(all) > all.len() * SHARE_BYTES_MIN
        };
        let mut all = self.open.lock();
        if self.places.available_permits() == 0 || !has_memory(&all) {
            let unused = all.values().filter(|open| Arc::strong_count(&open.bucket) == 1).min_by_key(|open| open.used);
            unused.map(|open| open.bucket.name.clone()).and_then(|name| all.remove(&name));
        }
        has_memory(&all)
    }

    async fn place(&self) -> OwnedSemaphorePermit {
        loop {
            if !self.make_way() {
                sleep(POLL_INTERVAL).await;
            } else if let Ok(Ok(place)) = timeout(POLL_INTERVAL, Arc::clone(&self.places).acquire_owned()).await {
                return place;
            }
        }
    }

    async fn attach_patiently(&self, name: &str) -> Result<Arc<Bucket>> {
        let begun = Instant::now();
        let is_overload = |failure: &Failure| {
            failure.is(&S3ErrorCode::ServiceUnavailable) && begun.elapsed() < self.opening_pace.patience()
        };
        (|| self.attach(name)).retry(Backoff::PROMPT).when(is_overload).await
    }

    async fn attach(&self, name: &str) -> Result<Arc<Bucket>> {
        let _turn = self.opening.take(name).await;
        if let Some(bucket) = self.touch(name) {
            return Ok(bucket);
        }
        let volume = self.volume(name).await?;
        let place = timeout(PLACE_WAIT, self.place()).await.map_err(|_| {
            s3_error!(SlowDown, "The gateway has too many buckets in use; see its options --memory and --open-buckets.")
        })?;
        let identity = self.config.credential.clone().map_or(MountIdentity::Plaintext, MountIdentity::Expected);
        let unshared = Arc::clone(&self.unshared).try_acquire_owned().ok();
        let opener = Opener {
            description: format!("{S3_GATEWAY} {} on {}", self.config.listen, holdfast_control::host_name()),
            memory_bytes: SHARE_BYTES_MIN,
            connections: unshared.is_none().then(|| self.shared_connections()),
            disk_cache: self.config.disk_cache.clone(),
            ..Opener::new(SessionKind::S3, &self.config.volmgr, name, identity)
        };
        let fs = self.opening_pace.run(self.openings.acquire().await, opener.open(), |opened| opened.is_ok()).await?;
        let sharers_count = if unshared.is_none() && self.admin.may_administer() { FEW_BUCKETS } else { 1 };
        let fixed_bytes = SESSION_BYTES + fs.nodes_count() * NODE_BYTES / sharers_count;
        let bucket = Arc::new(Bucket::new(name, fs, Arc::clone(&self.keys), place));
        let open = Open {
            bucket: Arc::clone(&bucket),
            identity: (bucket.fs.identity().1.0, volume.incarnation),
            used: Instant::now(),
            verified: Instant::now(),
            fixed_bytes,
            share_bytes: SHARE_BYTES_MIN,
            demand: Demand::default(),
            _unshared: unshared,
        };
        self.open.lock().insert(name.to_owned(), open);
        self.divide_memory();
        Ok(bucket)
    }

    /// Those of a group that is not full. Each session holds one reference.
    fn shared_connections(&self) -> Arc<Connections> {
        let mut groups = self.shared.lock();
        groups.retain(|group| group.strong_count() > 0);
        let found = groups.iter().filter(|group| group.strong_count() < FEW_BUCKETS).find_map(Weak::upgrade);
        found.unwrap_or_else(|| {
            let connections = Arc::new(Connections::new(self.admin.keyring().clone()));
            groups.push(Arc::downgrade(&connections));
            connections
        })
    }

    /// The memory for the shares of these buckets.
    fn divisible_bytes(&self, all: &BTreeMap<String, Open>) -> usize {
        let total_bytes = self.config.buckets_bytes(Arc::strong_count(&self.clients) - 1);
        total_bytes.saturating_sub(all.values().map(|open| open.fixed_bytes).sum())
    }

    fn divide_memory(&self) {
        let mut all = self.open.lock();
        let demands = Vec::from_iter(all.values().map(|open| open.demand.bytes()));
        let shares = shares::divide(self.divisible_bytes(&all), self.config.bucket_bytes_max(), &demands);
        for (open, share_bytes) in all.values_mut().zip(shares) {
            // Rounded, so that most rounds change nothing.
            let share_bytes = share_bytes - share_bytes % (share_bytes.next_power_of_two() / 8);
            if std::mem::replace(&mut open.share_bytes, share_bytes) != share_bytes {
                open.bucket.fs.set_memory(share_bytes);
            }
        }
    }

    /// Keeps the shares of the memory in line with the traffic. Never returns.
    pub(crate) async fn balance(&self) {
        loop {
            sleep(POLL_INTERVAL).await;
            self.open.lock().values_mut().for_each(|open| open.demand.advance(open.bucket.fs.transferred_bytes()));
            self.divide_memory();
        }
    }

    /// `None` if there is no such volume.
    pub(crate) async fn find(&self, name: &str) -> Result<Option<Arc<Bucket>>> {
        match self.get(name).await {
            Err(failure) if failure.is(&S3ErrorCode::NoSuchBucket) => Ok(None),
            found => found.map(Some),
        }
    }
}
