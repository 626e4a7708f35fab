//! Frames as bytes: pure, no socket in sight.
//!
//! | offset | size | field |
//! |---|---|---|
//! | 0 | 4 | magic `HFT1` |
//! | 4 | 1 | kind |
//! | 5 | 1 | flags: 1 if a checksum follows the protobuf header |
//! | 6 | 2 | method; in a refusal the reason |
//! | 8 | 8 | stream id, chosen by the caller |
//! | 16 | 4 | header length |
//! | 20 | 4 | body length |
//! | 24 | 4 | request: deadline in ms from arrival, 0 for none; response: time in the server in µs, 0 if unknown |
//! | 28 | 4 | CRC32C of the 28 bytes before |
//!
//! All little-endian. The protobuf header follows, then its checksum if flagged, then the body. The fixed header has its own
//! checksum because a wrong length would make the reader wait forever.

mod body;

use bytes::buf::Limit;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use holdfast_common::checksum::{crc32c, crc32c_append};

use body::Body;
pub use body::Space;

/// First bytes of every frame; the 1 changes when this layout does.
pub const MAGIC: u32 = u32::from_le_bytes(*b"HFT1");
/// Length of the fixed header.
pub const FIXED_BYTES: usize = 32;
/// Length of the checksum behind the protobuf header. The header's length does not include it.
pub const CHECKSUM_BYTES: usize = 4;
const FLAG_CHECKSUM: u8 = 1;
/// Bytes read at once while looking for the next frame. Larger parts than what is here get a buffer of their own.
const SCRATCH_BYTES: usize = 64 << 10;

/// Kind of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// First frame of either side.
    Hello = 1,
    /// Wants an answer under the same stream id.
    Request = 2,
    /// The answer.
    Response = 3,
    /// The request was not carried out, or the hello not accepted (stream 0).
    Refusal = 4,
    /// Wants no answer.
    OneWay = 5,
    /// From the server, unasked.
    Push = 6,
    /// Wants a pong.
    Ping = 7,
    /// Answers a ping.
    Pong = 8,
    /// The caller no longer waits for the answer to this stream id.
    Cancel = 9,
}

impl Kind {
    fn from_wire(raw: u8) -> Result<Self, FrameError> {
        use Kind::{Cancel, Hello, OneWay, Ping, Pong, Push, Refusal, Request, Response};
        let mut all = [Hello, Request, Response, Refusal, OneWay, Push, Ping, Pong, Cancel].into_iter();
        all.find(|kind| *kind as u8 == raw).ok_or(FrameError::UnknownKind(raw))
    }
}

/// Reason why bytes are no frame. After any of these the connection is closed: where the next frame starts is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// Not our protocol, or another layout of it.
    #[error("bad magic {0:#010x}")]
    BadMagic(u32),
    /// The frame was damaged.
    #[error("frame checksum mismatch")]
    BadChecksum,
    /// A kind of a later version.
    #[error("unknown frame kind {0}")]
    UnknownKind(u8),
    /// A flag of a later version.
    #[error("unknown frame flags {0:#04x}")]
    UnknownFlags(u8),
    /// The protobuf header exceeds the limit.
    #[error("a header of {0} bytes is too large")]
    HeaderTooLarge(u32),
    /// The body exceeds the limit.
    #[error("a body of {0} bytes is too large")]
    BodyTooLarge(u32),
    /// The stream ended within a frame.
    #[error("the stream ended within a frame")]
    Truncated,
    /// A well-formed frame of a kind that has no place here.
    #[error("a frame of kind {0:?} is not expected here")]
    Unexpected(Kind),
}

/// The fixed header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Head {
    /// Kind of the frame.
    pub kind: Kind,
    /// The method, or a refusal's reason.
    pub method: u16,
    /// Call that this belongs to; 0 for none.
    pub stream: u64,
    /// Length of the protobuf header.
    pub header_bytes: u32,
    /// Length of the body.
    pub body_bytes: u32,
    /// In a request, milliseconds from arrival after which nobody waits for the answer. In a response, microseconds that the
    /// request spent in the server. 0 for none.
    pub time: u32,
    /// A [checksum](Self::checksum) follows the protobuf header.
    pub has_checksum: bool,
}

impl Head {
    /// The head of a frame without header and body.
    #[must_use]
    pub fn new(kind: Kind, method: u16, stream: u64) -> Self {
        Self { kind, method, stream, header_bytes: 0, body_bytes: 0, time: 0, has_checksum: false }
    }

    /// CRC32C of the protobuf header and, in a one-way frame, the body. Other bodies are shards and snapshots, which carry
    /// end-to-end checksums of their own.
    #[must_use]
    pub fn checksum(&self, header: &[u8], body: &[Bytes]) -> [u8; CHECKSUM_BYTES] {
        let covered = if self.kind == Kind::OneWay { body } else { &[] };
        covered.iter().fold(crc32c(header), |crc, piece| crc32c_append(crc, piece)).to_le_bytes()
    }

    /// Length of the protobuf header with its checksum.
    fn checked_header_bytes(&self) -> usize {
        to_usize(self.header_bytes) + if self.has_checksum { CHECKSUM_BYTES } else { 0 }
    }

    /// The 32 bytes on the wire.
    #[must_use]
    pub fn encode(&self) -> [u8; FIXED_BYTES] {
        let mut raw = [0; FIXED_BYTES];
        raw[..4].copy_from_slice(&MAGIC.to_le_bytes());
        raw[4] = self.kind as u8;
        raw[5] = if self.has_checksum { FLAG_CHECKSUM } else { 0 };
        raw[6..8].copy_from_slice(&self.method.to_le_bytes());
        raw[8..16].copy_from_slice(&self.stream.to_le_bytes());
        raw[16..20].copy_from_slice(&self.header_bytes.to_le_bytes());
        raw[20..24].copy_from_slice(&self.body_bytes.to_le_bytes());
        raw[24..28].copy_from_slice(&self.time.to_le_bytes());
        let crc = crc32c(&raw[..28]);
        raw[28..].copy_from_slice(&crc.to_le_bytes());
        raw
    }

    /// Reads them back.
    ///
    /// # Errors
    /// Fault that they have; magic first, so that another protocol is called that.
    pub fn decode(raw: &[u8; FIXED_BYTES]) -> Result<Self, FrameError> {
        let mut fields = &raw[..];
        let magic = fields.get_u32_le();
        if magic != MAGIC {
            return Err(FrameError::BadMagic(magic));
        }
        let (kind, flags) = (fields.get_u8(), fields.get_u8());
        let (method, stream) = (fields.get_u16_le(), fields.get_u64_le());
        let (header_bytes, body_bytes) = (fields.get_u32_le(), fields.get_u32_le());
        let time = fields.get_u32_le();
        if fields.get_u32_le() != crc32c(&raw[..28]) {
            return Err(FrameError::BadChecksum);
        }
        if flags & !FLAG_CHECKSUM != 0 {
            return Err(FrameError::UnknownFlags(flags));
        }
        let has_checksum = flags == FLAG_CHECKSUM;
        Ok(Self { kind: Kind::from_wire(kind)?, method, stream, header_bytes, body_bytes, time, has_checksum })
    }
}

/// A whole frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    /// The fixed header.
    pub head: Head,
    /// The protobuf header.
    pub header: Bytes,
    /// The body.
    pub body: Bytes,
}

impl Frame {
    pub(crate) fn is_small(&self) -> bool {
        self.header.len() + self.body.len() <= crate::limits::SMALL_BYTES_MAX
    }

    /// `header` ends with the checksum if the head says so.
    fn verified(head: Head, mut header: Bytes, body: Bytes) -> Result<Self, FrameError> {
        if head.has_checksum {
            let checksum = header.split_off(to_usize(head.header_bytes));
            if checksum[..] != head.checksum(&header, std::slice::from_ref(&body)) {
                return Err(FrameError::BadChecksum);
            }
        }
        Ok(Self { head, header, body })
    }
}

/// Decoder of a stream of bytes into frames.
///
/// Bytes are put where [`Decoder::space`] says, then [`Decoder::next_frame`] is called until it has no more. A part
/// that has arrived whole is copied out of the scratch buffer, so that keeping it pins no more than its own length; a
/// part that has not is read straight into its own buffer of the right size.
#[derive(Debug)]
pub struct Decoder {
    header_bytes_max: u32,
    body_bytes_max: u32,
    scratch: BytesMut,
    state: State,
}

#[derive(Debug)]
enum State {
    Fixed,
    Header { head: Head, part: BytesMut },
    Body { head: Head, header: Bytes, part: Body },
    Failed(FrameError),
}

impl Decoder {
    /// A decoder at the start of a stream.
    #[must_use]
    pub fn new(header_bytes_max: u32, body_bytes_max: u32) -> Self {
        Self { header_bytes_max, body_bytes_max, scratch: BytesMut::with_capacity(SCRATCH_BYTES), state: State::Fixed }
    }

    /// Sets the limits for the frames from here on.
    pub fn set_limits(&mut self, header_bytes_max: u32, body_bytes_max: u32) {
        (self.header_bytes_max, self.body_bytes_max) = (header_bytes_max, body_bytes_max);
    }

    /// Place for the next bytes of the stream. Never empty once `next_frame` has answered `None`.
    pub fn space(&mut self) -> Limit<Space<'_>> {
        match &mut self.state {
            State::Header { head, part } => {
                let missing = head.checked_header_bytes() - part.len();
                Space::Heap(part).limit(missing)
            }
            State::Body { head, part, .. } => {
                let missing = to_usize(head.body_bytes) - part.len();
                part.space().limit(missing)
            }
            State::Fixed | State::Failed(_) => {
                // What is left here is less than a fixed header, so moving it to the front is cheap.
                self.scratch.reserve(SCRATCH_BYTES - self.scratch.len());
                let missing = SCRATCH_BYTES - self.scratch.len();
                Space::Heap(&mut self.scratch).limit(missing)
            }
        }
    }

    /// The next whole frame, or `None` until more bytes came.
    ///
    /// # Errors
    /// The stream is no sequence of frames; the same error from then on.
    pub fn next_frame(&mut self) -> Result<Option<Frame>, FrameError> {
        self.advance().inspect_err(|error| self.state = State::Failed(*error))
    }

    fn advance(&mut self) -> Result<Option<Frame>, FrameError> {
        loop {
            match std::mem::replace(&mut self.state, State::Fixed) {
                State::Fixed => {
                    let Some(head) = self.take_fixed()? else { return Ok(None) };
                    let length = head.checked_header_bytes();
                    let mut part = BytesMut::with_capacity(length);
                    self.begin_part(Space::Heap(&mut part), length);
                    self.state = State::Header { head, part };
                }
                State::Header { head, part } => {
                    if part.len() < head.checked_header_bytes() {
                        self.state = State::Header { head, part };
                        return Ok(None);
                    }
                    let mut part_of_body = Body::of(&head);
                    self.begin_part(part_of_body.space(), to_usize(head.body_bytes));
                    self.state = State::Body { head, header: part.freeze(), part: part_of_body };
                }
                State::Body { head, header, part } => {
                    if part.len() < to_usize(head.body_bytes) {
                        self.state = State::Body { head, header, part };
                        return Ok(None);
                    }
                    return Frame::verified(head, header, part.freeze()).map(Some);
                }
                State::Failed(error) => return Err(error),
            }
        }
    }

    /// Whether the stream may end here.
    ///
    /// # Errors
    /// [`FrameError::Truncated`] within a frame.
    pub fn finish(&self) -> Result<(), FrameError> {
        match &self.state {
            State::Fixed if self.scratch.is_empty() => Ok(()),
            State::Failed(error) => Err(*error),
            State::Fixed | State::Header { .. } | State::Body { .. } => Err(FrameError::Truncated),
        }
    }

    fn take_fixed(&mut self) -> Result<Option<Head>, FrameError> {
        let Some(raw) = self.scratch.first_chunk() else { return Ok(None) };
        let head = Head::decode(raw)?;
        if head.header_bytes > self.header_bytes_max {
            return Err(FrameError::HeaderTooLarge(head.header_bytes));
        }
        if head.body_bytes > self.body_bytes_max {
            return Err(FrameError::BodyTooLarge(head.body_bytes));
        }
        self.scratch.advance(FIXED_BYTES);
        Ok(Some(head))
    }

    /// Moves as much of a part of this length as has come into its buffer.
    fn begin_part(&mut self, mut part: Space<'_>, length: usize) {
        let here = length.min(self.scratch.len());
        part.put_slice(&self.scratch[..here]);
        self.scratch.advance(here);
    }
}

/// A length that was checked against a limit of at most 4 GiB.
fn to_usize(length: u32) -> usize {
    usize::try_from(length).expect("this code runs on 64-bit machines")
}

#[cfg(test)]
mod tests;
