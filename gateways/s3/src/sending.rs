//! Sends large response bodies. A download that its client has paused holds no reservation, and continues later.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream;
use holdfast_client::blob::BlobReader;
use holdfast_client::tree::File;
use s3s::dto::StreamingBlob;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::cold::Reads;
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

    async fn piece(&self, offset: u64, reads: &mut Reads<Reservation>) -> Result<Bytes> {
        match self {
            Self::Object(source, range) => source.read(&(range.start + offset..range.end), reads).await,
            Self::Blob(reader, name) => {
                reads.piece((name, File::PIECE_BYTES), || async { Ok(reader.peek(offset).await?) }).await
            }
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
    reads: Reads<Reservation>,
    sent_bytes: u64,
    sender: mpsc::Sender<Result<Bytes>>,
}

impl Download {
    /// Sends a piece. False if the client pauses or leaves; the unsent data is then dropped, and read again later.
    async fn pass_on(&mut self, mut rest: Bytes) -> bool {
        let buffer_bytes = u32::try_from(rest.len()).expect("a piece has at most 1 MiB");
        while !rest.is_empty() {
            let Ok(Ok(place)) = timeout(PAUSE, self.sender.reserve()).await else { return false };
            let frame = self.gateway.loans.take(&mut rest, buffer_bytes);
            self.sent_bytes += frame.len() as u64;
            place.send(Ok(frame));
        }
        true
    }

    /// Waits for the client, and then for memory, since it is too late for `SlowDown`. False if the client has left.
    async fn resume(&mut self) -> bool {
        self.reads.hold(None);
        while self.sender.reserve().await.is_ok() {
            if self.reads.is_cold() {
                return true;
            }
            if let Ok(memory) = self.content.reserve(&self.gateway).await {
                self.reads.hold(Some(memory));
                return true;
            }
        }
        false
    }

    async fn run(mut self, mut piece: Bytes) {
        while (self.pass_on(piece).await || self.resume().await) && self.sent_bytes < self.content.size_bytes() {
            let next = tokio::select! {
                biased;
                next = self.content.piece(self.sent_bytes, &mut self.reads) => next,
                () = self.sender.closed() => return,
            };
            piece = match next {
                Ok(piece) => piece,
                Err(failure) => {
                    drop(self.reads);
                    return drop(self.sender.send(Err(failure)).await);
                }
            };
        }
    }
}

/// A response body that reads one piece ahead. Its length must be announced, so that a client notices an early end.
///
/// The first piece is read before the response begins, so that its failure can still be an error code.
pub(crate) async fn send(gateway: &Arc<Gateway>, content: Content) -> Result<StreamingBlob> {
    let mut reads = Reads::new(&gateway.cold, Some(content.reserve(gateway).await?));
    let first = Box::pin(content.piece(0, &mut reads)).await?;
    let (sender, mut receiver) = mpsc::channel(1);
    let download = Download { gateway: Arc::clone(gateway), content, reads, sent_bytes: 0, sender };
    tokio::spawn(holdfast_client::on_behalf_of(holdfast_client::Caller::current(), download.run(first)));
    Ok(StreamingBlob::wrap(stream::poll_fn(move |context| receiver.poll_recv(context))))
}
