//! An image that is being served. All connections share one file handle, so a flush covers the writes of all.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use holdfast_client::OpenMode;
use tokio::sync::{Mutex, Semaphore, SemaphorePermit};
use tokio::time::timeout;

use crate::claim::Claim;
use crate::disk::Disk;
use crate::metrics::Metrics;
use crate::protocol::request::{Command, Errno, Outcome, Request};
use crate::protocol::{Device, PAYLOAD_BYTES_MAX};
use crate::{Error, Image, Session};

/// Data of the requests and unsent replies of an export. One request of the largest size can arrive while another is executed.
const IN_FLIGHT_BYTES_MAX: usize = 2 * PAYLOAD_BYTES_MAX as usize;
/// A client that reconnects may arrive before the end of its previous connection is noticed.
const RECONNECT_WAIT: Duration = Duration::from_secs(2);
/// Longest final flush. The roles of a host stop afterwards, and the service manager allows 30 s for all.
const CLOSE_FLUSH_MAX: Duration = Duration::from_secs(12);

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
}

/// An open image.
pub struct Export {
    pub(crate) device: Device,
    pub(crate) metrics: Metrics,
    /// One permit for each byte.
    pub(crate) in_flight: Arc<Semaphore>,
    session: Session,
    disk: Disk,
    claim: Option<Claim>,
    /// One permit for each connection.
    places: Semaphore,
    clients: Mutex<Clients>,
    /// Requests can fail faster than they can be logged.
    unlogged: parking_lot::Mutex<Option<holdfast_client::Error>>,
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
                let claim = Claim::take(&image.session, image.inode, force).await?;
                claim.record(force).await?;
                (claim.handle, Some(claim), is_shared)
            }
        };
        let (size_bytes, block_bytes) = (image.attributes().await?.size_bytes, image.block_size().await?.bytes());
        metrics.up.set(1);
        Ok(Self {
            device: Device { name: image.name, size_bytes, block_bytes, is_read_only: claim.is_none(), is_shared },
            metrics,
            in_flight: Arc::new(Semaphore::new(IN_FLIGHT_BYTES_MAX)),
            session: image.session,
            disk: Disk { file_system, handle, block_bytes: block_bytes.into() },
            claim,
            places: Semaphore::new(if is_shared { Semaphore::MAX_PERMITS } else { 1 }),
            clients: Mutex::default(),
            unlogged: Default::default(),
        })
    }

    /// What clients are told about it.
    #[must_use]
    pub fn device(&self) -> &Device {
        &self.device
    }

    /// Admits a client. Must be followed by [`Self::detach`].
    pub(crate) async fn attach(&self) -> Result<SemaphorePermit<'_>, Error> {
        self.session.file_system.failure().map_or(Ok(()), Err)?;
        let place =
            timeout(RECONNECT_WAIT, self.places.acquire()).await.ok().and_then(Result::ok).ok_or(Error::Busy)?;
        let mut clients = self.clients.lock().await;
        if let (0, Some(claim)) = (clients.count, &self.claim) {
            clients.serial += 1;
            claim.mark_attached(clients.serial).await?;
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
        if let (0, Some(claim)) = (clients.count, &self.claim)
            && let Err(error) = claim.mark_detached().await
        {
            tracing::warn!(export = self.device.name, %error, "cannot flush after the last client disconnected");
        }
        self.metrics.connections.dec();
    }

    pub(crate) async fn execute(
        &self,
        command: Command,
        request: Request,
        payload: Vec<Bytes>,
    ) -> Result<Outcome, Errno> {
        let begun = Instant::now();
        let result = self.disk.execute(command, request, payload).await;
        // Some requests do not reach the file system. And a loss must not appear as ENOSPC, after which clients retry.
        if self.session.file_system.failure().is_some() {
            return Err(Errno::Io);
        }
        result.inspect(|_| self.metrics.count(command, request.length_bytes, begun.elapsed())).map_err(|error| {
            match self.unlogged.lock().insert(error).errno() {
                libc::ENOSPC | libc::EDQUOT | libc::EFBIG => Errno::NoSpace,
                libc::EPERM | libc::EACCES | libc::EROFS => Errno::NotPermitted,
                _ => Errno::Io,
            }
        })
    }

    /// Logs what has failed since the last call.
    pub(crate) fn report(&self) {
        let (export, failure) = (&self.device.name, self.session.file_system.failure());
        if let Some(error) = self.unlogged.lock().take() {
            tracing::warn!(export, %error, "a request failed");
        }
        if let (1, Some(error)) = (self.metrics.up.set(failure.is_none().into()), failure) {
            tracing::error!(export, %error, "the export has failed; stop its clients, then restart this server");
        }
    }

    /// Flushes, and gives the image up. No request may be acknowledged after this has begun.
    pub async fn close(&self) -> Result<(), Error> {
        let flushed = match &self.claim {
            Some(claim) => timeout(CLOSE_FLUSH_MAX, claim.clear()).await,
            None => Ok(Ok(())),
        };
        self.session.close().await;
        self.metrics.up.set(0);
        flushed.map_err(std::io::Error::from)?
    }
}
