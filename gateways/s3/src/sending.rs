//! Sends large response bodies. A download that its client has paused holds no reservation, and continues later.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream;
use holdfast_client::blob::BlobReader;
use s3s::dto::StreamingBlob;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::error::Result;
use crate::gateway::Gateway;
use crate::pacing::Reservation;
use crate::transfer::{Source, TRANSFER_BYTES};

/// A download whose client takes nothing for this long releases its reservation.
const PAUSE: Duration = Duration::from_secs(2);
/// The kernel ends a connection whose peer takes nothing for this long, whether it is paused or dead.
pub(crate) const PAUSE_MAX: Duration = Duration::from_secs(3600);

/// The data of a response.
pub(crate) enum Content {
    Object(Box<Source>, Range<u64>),
    /// With the name that it queues under, in place of a bucket's.
    Blob(Box<BlobReader>, &'static str),
}

impl Content {
    fn size_bytes(&self) -> u64 {
        match self {
            Self::Object(_, range) => range.end - range.start,
            Self::Blob(reader, _) => reader.remaining_bytes(),
        }
    }

    async fn piece(&self, offset: u64) -> Result<Bytes> {
        match self {
            Self::Object(source, range) => source.piece(&(range.start + offset..range.end)).await,
            Self::Blob(reader, _) => Ok(reader.peek(offset).await?),
        }
    }

    async fn reserve(&self, gateway: &Gateway) -> Result<Reservation> {
        let (name, bytes_max): (&str, u64) = match self {
            Self::Object(source, _) => (&source.bucket.name, TRANSFER_BYTES),
            Self::Blob(_, name) => (*name, 4 * TRANSFER_BYTES),
        };
        gateway.pacing.reserve(name, self.size_bytes().min(bytes_max)).await
    }
}

struct Download {
    gateway: Arc<Gateway>,
    content: Content,
    sent_bytes: u64,
    sender: mpsc::Sender<Result<Bytes>>,
}

impl Download {
    /// Sends until the end, or until the client pauses or leaves. Unsent data is dropped, and read again later.
    async fn proceed(&mut self, _memory: Reservation) -> Result<()> {
        while self.sent_bytes < self.content.size_bytes() {
            let mut rest = self.content.piece(self.sent_bytes).await?;
            let buffer_bytes = u32::try_from(rest.len()).expect("a piece has at most 1 MiB");
            while !rest.is_empty() {
                let Ok(Ok(place)) = timeout(PAUSE, self.sender.reserve()).await else { return Ok(()) };
                let frame = self.gateway.loans.take(&mut rest, buffer_bytes);
                self.sent_bytes += frame.len() as u64;
                place.send(Ok(frame));
            }
        }
        Ok(())
    }

    /// Waits for the client, and then for memory, since it is too late for `SlowDown`. `None` if the download is over.
    async fn resume(&self) -> Option<Reservation> {
        while self.sent_bytes < self.content.size_bytes() && self.sender.reserve().await.is_ok() {
            if let Ok(memory) = self.content.reserve(&self.gateway).await {
                return Some(memory);
            }
        }
        None
    }

    async fn run(mut self, mut memory: Reservation) {
        loop {
            if let Err(failure) = self.proceed(memory).await {
                return drop(self.sender.send(Err(failure)).await);
            }
            let Some(next) = self.resume().await else { return };
            memory = next;
        }
    }
}

/// A response body that reads one piece ahead. Its length must be announced, so that a client notices an early end.
pub(crate) async fn send(gateway: &Arc<Gateway>, content: Content) -> Result<StreamingBlob> {
    let memory = content.reserve(gateway).await?;
    let (sender, mut receiver) = mpsc::channel(1);
    tokio::spawn(Download { gateway: Arc::clone(gateway), content, sent_bytes: 0, sender }.run(memory));
    Ok(StreamingBlob::wrap(stream::poll_fn(move |context| receiver.poll_recv(context))))
}
