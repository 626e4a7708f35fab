//! An image that is being served. All connections share one file handle, so a flush covers the writes of all.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use backon::Retryable as _;
use bytes::Bytes;
use holdfast_client::OpenMode;
use holdfast_client::store_waits::StoreMemory;
use holdfast_common::Backoff;
use tokio::sync::{Mutex, Semaphore, SemaphorePermit};
use tokio::time::{sleep, timeout};

use crate::backing::Backing;
use crate::claim::{self, Claim, PROCESSES_MAX};
use crate::disk::Disk;
use crate::metrics::Metrics;
use crate::protocol::request::{Command, Errno, Outcome, Request};
use crate::protocol::{Device, PAYLOAD_BYTES_MAX};
use crate::{Error, Image};

/// Data of the requests and unsent replies of an export. One request of the largest size can arrive while another is executed.
const IN_FLIGHT_BYTES_MAX: usize = 2 * PAYLOAD_BYTES_MAX as usize;
/// Reads that wait for object stores outside of that bound, at a few KiB each. Clients queue far fewer requests.
const STORE_WAITS_MAX: usize = 8192;
/// A client that reconnects may arrive before the end of its previous connection is noticed.
const RECONNECT_WAIT: Duration = Duration::from_secs(2);
/// Longest final flush. The roles of a host stop afterwards, and the service manager allows 30 s for all.
const CLOSE_FLUSH_MAX: Duration = Duration::from_secs(12);
const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// What clients may do with an export.
#[derive(Clone, Copy, Debug)]
pub enum Access {
    /// Any number of clients read. The image is not locked.
    ReadOnly,
    /// The image is locked for this server.
    Writable {
        /// Several connections are accepted.
        is_shared: bool,
        /// Another server is fenced, and an unclean image is accepted.
        force: bool,
    },
}

#[derive(Default)]
struct Clients {
    count: usize,
    /// How often the image was marked as attached.
    serial: u64,
    /// Those that were marked since it last had no client.
    processes: Vec<Option<String>>,
}

/// An open image.
pub struct Export {
    /// The properties that are advertised to clients.
    pub device: Device,
    pub(crate) metrics: Metrics,
    /// One permit for each byte.
    pub(crate) in_flight: Arc<Semaphore>,
    /// The same for reads from object stores.
    pub(crate) store_memory: StoreMemory,
    /// One permit for each of those reads.
    pub(crate) store_waits: Arc<Semaphore>,
    backing: parking_lot::Mutex<Arc<Backing>>,
    /// What happened to the image while it had no session.
    superseded: OnceLock<&'static str>,
    has_failed: AtomicBool,
    /// One permit for each connection.
    places: Semaphore,
    clients: Mutex<Clients>,
    /// Processes that would continue as if the image had their unflushed writes.
    stale_clients: Vec<String>,
    /// Requests can fail faster than they can be logged.
    unlogged: parking_lot::Mutex<Option<Error>>,
}

impl Export {
    /// Opens an image whose session is used for nothing else.
    pub async fn open(image: Image, access: Access, metrics: Metrics) -> Result<Self, Error> {
        let file_system = image.session.file_system.clone();
        let (handle, claim, is_shared) = match access {
            Access::ReadOnly => {
                (file_system.open(image.inode, OpenMode { read: true, ..OpenMode::default() }).await?, None, true)
            }
            Access::Writable { is_shared, force } => {
                if !force {
                    claim::require_no_client(&image.session, image.inode).await?;
                }
                let claim = Claim::take(&image.session, image.inode, force).await?;
                claim.record(force).await?;
                (claim.handle, Some(claim), is_shared)
            }
        };
        let (size_bytes, block_bytes) = (image.attributes().await?.size_bytes, image.block_size().await?.bytes());
        let disk = Disk { file_system, handle, block_bytes: block_bytes.into() };
        let stale_clients = match &claim {
            Some(claim) => claim.stale_clients().await?,
            None => Vec::new(),
        };
        metrics.up.set(1);
        Ok(Self {
            device: Device { name: image.name, size_bytes, block_bytes, is_read_only: claim.is_none(), is_shared },
            metrics,
            in_flight: Arc::new(Semaphore::new(IN_FLIGHT_BYTES_MAX)),
            store_memory: StoreMemory::new(IN_FLIGHT_BYTES_MAX),
            store_waits: Arc::new(Semaphore::new(STORE_WAITS_MAX)),
            backing: Arc::new(Backing { session: image.session, disk, claim }).into(),
            superseded: OnceLock::new(),
            has_failed: AtomicBool::new(false),
            places: Semaphore::new(if is_shared { Semaphore::MAX_PERMITS } else { 1 }),
            clients: Mutex::default(),
            stale_clients,
            unlogged: Default::default(),
        })
    }

    /// Why it refuses all requests, if it does.
    #[must_use]
    pub fn failure(&self) -> Option<Error> {
        self.is_intact(&self.backing()).err()
    }

    fn backing(&self) -> Arc<Backing> {
        Arc::clone(&self.backing.lock())
    }

    /// Whether the session is intact. If not, it is being replaced; an error means that the export has failed.
    fn is_intact(&self, backing: &Backing) -> Result<bool, Error> {
        let file_system = &backing.session.file_system;
        match (file_system.failure(), self.superseded.get()) {
            (None, _) => Ok(true),
            (_, Some(how)) => Err(Error::Superseded(how)),
            _ if file_system.has_expired_cleanly() => Ok(false),
            (Some(error), None) => Err(error.into()),
        }
    }

    /// Waits for a session with a valid lease, for as long as an outage lasts. A write that is acknowledged without one would probably be lost.
    async fn leased(&self) -> Result<Arc<Backing>, Error> {
        let mut pauses = Backoff::PROMPT;
        loop {
            let backing = self.backing();
            if backing.claim.is_none() || backing.session.file_system.session_lease().is_some() {
                return Ok(backing);
            }
            self.is_intact(&backing)?;
            sleep(pauses.next_pause()).await;
        }
    }

    /// Replaces each session that expires without a loss. Returns if the image was superseded.
    pub(crate) async fn keep_open(self: Arc<Self>) {
        while self.superseded.get().is_none() {
            sleep(EXPIRY_CHECK_INTERVAL).await;
            let mut logged = String::new();
            let log_if_new = |error: &Error, _| {
                if std::mem::replace(&mut logged, error.to_string()) != logged {
                    tracing::warn!(export = self.device.name, %error, "the export cannot resume yet, and keeps trying");
                }
            };
            let attempts = (|| Box::pin(self.reopen_if_expired())).retry(Backoff::STEADY).notify(log_if_new);
            if let Err(Error::Superseded(how)) = attempts.when(|error| !matches!(error, Error::Superseded(_))).await {
                _ = self.superseded.set(how);
            }
        }
    }

    async fn reopen_if_expired(&self) -> Result<(), Error> {
        let former = self.backing();
        if former.session.file_system.has_expired_cleanly() {
            let reopened = Arc::new(former.reopen().await?);
            *self.backing.lock() = reopened;
            // The last client may have left meanwhile.
            let clients = self.clients.lock().await;
            self.flush_if_unused(&clients).await;
            drop(clients);
            tracing::warn!(
                export = self.device.name,
                "the export has resumed after its session expired; no write was lost"
            );
            former.session.close().await;
        }
        Ok(())
    }

    /// Admits a client. Must be followed by [`Self::detach`].
    pub(crate) async fn attach(&self, process: Option<&str>) -> Result<SemaphorePermit<'_>, Error> {
        self.is_intact(&self.backing())?;
        if self.stale_clients.iter().any(|stale| Some(stale.as_str()) == process) {
            *self.unlogged.lock() = Some(Error::StaleClient);
            return Err(Error::StaleClient);
        }
        let place =
            timeout(RECONNECT_WAIT, self.places.acquire()).await.ok().and_then(Result::ok).ok_or(Error::Busy)?;
        let backing = self.leased().await?;
        let mut clients = self.clients.lock().await;
        if clients.count == 0 {
            clients.processes.clear();
        }
        if let Some(claim) = &backing.claim
            && clients.processes.len() < PROCESSES_MAX
            && !clients.processes.iter().any(|marked| marked.as_deref() == process)
        {
            clients.serial += 1;
            claim.mark_attached(clients.serial, process).await?;
            clients.processes.push(process.map(str::to_owned));
        }
        clients.count += 1;
        self.metrics.connections.inc();
        Ok(place)
    }

    /// All requests of the client must have ended, or one could overwrite the data of the next client.
    pub(crate) async fn detach(&self, place: SemaphorePermit<'_>) {
        drop(place);
        let mut clients = self.clients.lock().await;
        clients.count -= 1;
        self.flush_if_unused(&clients).await;
        self.metrics.connections.dec();
    }

    async fn flush_if_unused(&self, clients: &Clients) {
        if let (0, Some(claim)) = (clients.count, &self.backing().claim)
            && let Err(error) = claim.mark_detached().await
        {
            tracing::warn!(export = self.device.name, %error, "cannot flush after the last client disconnected");
        }
    }

    pub(crate) async fn execute(
        &self,
        command: Command,
        request: Request,
        payload: Vec<Bytes>,
    ) -> Result<Outcome, Errno> {
        let begun = Instant::now();
        let result = loop {
            let backing = self.leased().await.map_err(|error| {
                *self.unlogged.lock() = Some(error);
                Errno::Io
            })?;
            let result = backing.disk.execute(command, request, payload.clone()).await;
            // Some requests do not reach the file system. And a loss must not appear as ENOSPC, after which clients retry.
            // An expired session changes nothing any more, so its unanswered requests can be repeated.
            if self.is_intact(&backing).map_err(|_| Errno::Io)? {
                break result;
            }
        };
        result.inspect(|_| self.metrics.count(command, request.length_bytes, begun.elapsed())).map_err(|error| {
            let errno = error.errno();
            *self.unlogged.lock() = Some(error.into());
            match errno {
                libc::ENOSPC | libc::EDQUOT | libc::EFBIG => Errno::NoSpace,
                libc::EPERM | libc::EACCES | libc::EROFS => Errno::NotPermitted,
                _ => Errno::Io,
            }
        })
    }

    /// Logs what has failed since the last call.
    pub(crate) fn report(&self) {
        let (export, state) = (&self.device.name, self.is_intact(&self.backing()));
        if let Some(error) = self.unlogged.lock().take() {
            tracing::warn!(export, %error, "a request failed");
        }
        self.metrics.up.set(matches!(state, Ok(true)).into());
        if let (false, Err(error)) = (self.has_failed.swap(state.is_err(), Ordering::Relaxed), state) {
            tracing::error!(export, %error, "the export has failed; stop its clients, then restart this server");
        }
    }

    /// Flushes, and gives the image up. No request may be acknowledged after this has begun.
    pub async fn close(&self) -> Result<(), Error> {
        let backing = self.backing();
        let flushed = match &backing.claim {
            Some(claim) => timeout(CLOSE_FLUSH_MAX, claim.clear()).await,
            None => Ok(Ok(())),
        };
        let is_clean = matches!(self.is_intact(&backing), Ok(false));
        backing.session.close().await;
        self.metrics.up.set(0);
        if is_clean { Ok(()) } else { flushed.map_err(std::io::Error::from)? }
    }
}
