//! Work that both ends of a connection do alike: exchange hellos, read frames, notice a silent peer.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_security::{Accepted, Denied, Stream};
use holdfast_serving::Place;
use prost::Message;
use tokio::time::MissedTickBehavior;

use crate::error::{DENIED_CODE, denial_in};
use crate::frame::{Decoder, Frame, FrameError, Head, Kind};
use crate::handshake::{self, HandshakeError, Hello, HelloRefused, Identity};
use crate::life::Life;
use crate::limits::{BODY_BYTES_MAX, HEADER_BYTES_MAX, HELLO_BYTES_MAX, RESPONSE_BYTES_MAX, SILENT_INTERVALS_MAX};
use crate::outbox::{Outbox, Outgoing, PushError, QueueMax};
use crate::wire::{self, Reader, Writer};

/// Unacknowledged bytes from which a connection has a backlog; pings alone never reach it.
const BACKLOG_BYTES_MIN: u64 = 4096;

/// Reason why a connection ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Ended {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("malformed frame: {0}")]
    Frame(#[from] FrameError),
    #[error("{0}")]
    Handshake(#[from] HandshakeError),
    #[error("{0}")]
    Denied(#[from] Denied),
    #[error("closed by the peer")]
    Closed,
    #[error("the peer is not responding")]
    Silent,
    #[error("the peer is not reading responses")]
    NotReading,
}

/// Frames of one connection.
pub(crate) struct Incoming {
    reader: Reader,
    decoder: Decoder,
    pub(crate) life: Arc<Life>,
}

impl Incoming {
    fn new(reader: Reader) -> Self {
        Self { reader, decoder: Decoder::new(HELLO_BYTES_MAX, 0), life: Arc::default() }
    }

    /// The next frame, if it has been read already.
    pub(crate) fn buffered(&mut self) -> Result<Option<Frame>, Ended> {
        Ok(self.decoder.next_frame()?)
    }

    /// The next frame. Safe to drop at any await: bytes that were read stay in the decoder.
    pub(crate) async fn next(&mut self) -> Result<Frame, Ended> {
        loop {
            if let Some(frame) = self.decoder.next_frame()? {
                return Ok(frame);
            }
            self.life.note_read(self.decoder.finish().is_err());
            if self.reader.read(&mut self.decoder.space()).await? == 0 {
                self.decoder.finish()?;
                return Err(Ended::Closed);
            }
        }
    }
}

/// Connection whose peers have agreed to talk.
pub(crate) struct Agreed {
    pub(crate) incoming: Incoming,
    pub(crate) writer: Writer,
    pub(crate) terms: Terms,
}

/// Result of a handshake.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Terms {
    /// Features that both sides know.
    features: u64,
    pub(crate) peer_level: u32,
}

impl Terms {
    fn of(identity: Identity, header: &Bytes) -> Result<Self, HandshakeError> {
        let hello = Hello::decode(header.clone()).map_err(|_| HandshakeError::Malformed)?;
        Ok(Self { features: handshake::judge(identity, &hello)?, peer_level: hello.level })
    }

    pub(crate) fn has(self, feature: u64) -> bool {
        self.features & feature != 0
    }

    /// The longest protobuf header that the server may send.
    pub(crate) fn response_bytes_max(self) -> u32 {
        if self.has(handshake::LONG_RESPONSES) { RESPONSE_BYTES_MAX } else { HEADER_BYTES_MAX }
    }
}

/// Handshake of the connecting side: say hello, hear hello or a refusal.
pub(crate) async fn greet(stream: Stream, identity: Identity, level_min: u32) -> Result<Agreed, Ended> {
    let (reader, writer) = wire::split(stream);
    send(&writer, Kind::Hello, 0, &handshake::hello(identity).encode_to_vec()).await?;
    let mut incoming = Incoming::new(reader);
    let frame = incoming.next().await?;
    let terms = match frame.head.kind {
        Kind::Hello => Terms::of(identity, &frame.header)?,
        Kind::Refusal if frame.head.method == DENIED_CODE => return Err(denial_in(&frame.header).into()),
        Kind::Refusal => return Err(handshake::explain(identity, frame.head.method, &frame.header).into()),
        other => return Err(FrameError::Unexpected(other).into()),
    };
    if terms.peer_level < level_min {
        return Err(HandshakeError::Outdated { level: terms.peer_level }.into());
    }
    Ok(agree(incoming, writer, terms, terms.response_bytes_max()))
}

/// Handshake of the accepting side: hear hello, answer with hello or a refusal.
pub(crate) async fn welcome(
    (stream, accepted): (Stream, Result<Accepted, Denied>),
    identity: Identity,
    place: &mut Place,
) -> Result<(Agreed, Accepted), Ended> {
    let (reader, writer) = wire::split(stream);
    let mut incoming = Incoming::new(reader);
    let frame = incoming.next().await?;
    if frame.head.kind != Kind::Hello {
        return Err(FrameError::Unexpected(frame.head.kind).into());
    }
    let accepted = match accepted.and_then(Accepted::unless_anonymous) {
        Ok(accepted) => accepted,
        Err(denied) => {
            send(&writer, Kind::Refusal, DENIED_CODE, denied.0.as_bytes()).await?;
            return Err(denied.into());
        }
    };
    let judged =
        if place.establish() { Terms::of(identity, &frame.header) } else { Err(HandshakeError::TooManyConnections) };
    let ours = handshake::hello(identity);
    let terms = match judged {
        Ok(terms) => terms,
        Err(refused) => {
            send(&writer, Kind::Refusal, refused.code(), &HelloRefused { hello: Some(ours) }.encode_to_vec()).await?;
            return Err(refused.into());
        }
    };
    send(&writer, Kind::Hello, 0, &ours.encode_to_vec()).await?;
    Ok((agree(incoming, writer, terms, HEADER_BYTES_MAX), accepted))
}

fn agree(mut incoming: Incoming, writer: Writer, terms: Terms, header_bytes_max: u32) -> Agreed {
    incoming.decoder.set_limits(header_bytes_max, BODY_BYTES_MAX);
    Agreed { incoming, writer, terms }
}

async fn send(writer: &Writer, kind: Kind, method: u16, header: &[u8]) -> io::Result<()> {
    let header_bytes = u32::try_from(header.len()).expect("a hello or its refusal is short");
    let head = Head { header_bytes, ..Head::new(kind, method, 0) };
    writer.write_all(&[&head.encode()[..], header].concat()).await
}

/// Pings a peer that is silent for an interval; returns when it stays so. A peer that keeps acknowledging a backlog is not
/// silent: the ping waits behind that backlog.
pub(crate) async fn watch<T: 'static>(life: &Life, outbox: &Arc<Outbox<T>>, interval: Duration) -> Ended {
    let mut ticks = tokio::time::interval(interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks.tick().await;
    let (mut reads_seen, mut delivered_seen, mut silent_intervals) = (life.reads_count(), 0, 0);
    loop {
        ticks.tick().await;
        let (reads, delivered) = (life.reads_count(), outbox.tcp_info().acknowledged_bytes);
        let is_draining = delivered > delivered_seen && outbox.pushed_bytes() > delivered + BACKLOG_BYTES_MIN;
        silent_intervals = if reads == reads_seen && !is_draining { silent_intervals + 1 } else { 0 };
        (reads_seen, delivered_seen) = (reads, delivered);
        if silent_intervals >= SILENT_INTERVALS_MAX {
            return Ended::Silent;
        }
        if silent_intervals > 0 {
            // A full queue shows that the peer does not read; silence will end it if it does not send either.
            match outbox.push(Outgoing::bare(Kind::Ping, 0, 0), QueueMax::FRAMES, false) {
                Ok(()) | Err(PushError::Full) => {}
                Err(PushError::Closed) => return Ended::Closed,
            }
        }
    }
}
