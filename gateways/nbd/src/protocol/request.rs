//! Requests of the transmission phase, and their replies.

use bytes::{Buf as _, BufMut as _, Bytes};

use super::{CONTEXT_ID, Device, Features, PAYLOAD_BYTES_MAX, Violation};

/// Length of a request without its payload.
pub const REQUEST_BYTES: usize = 28;
/// Extents in one block status reply. The client asks again for the rest.
const EXTENTS_MAX: usize = 8192;

const REQUEST_MAGIC: u32 = 0x2560_9513;
const SIMPLE_REPLY_MAGIC: u32 = 0x6744_6698;
const STRUCTURED_REPLY_MAGIC: u32 = 0x668e_33ef;

const CMD_READ: u16 = 0;
const CMD_WRITE: u16 = 1;
const CMD_DISC: u16 = 2;
const CMD_FLUSH: u16 = 3;
const CMD_TRIM: u16 = 4;
const CMD_WRITE_ZEROES: u16 = 6;
const CMD_BLOCK_STATUS: u16 = 7;

const FLAG_FUA: u16 = 1;
const FLAG_NO_HOLE: u16 = 1 << 1;
const FLAG_DF: u16 = 1 << 2;
const FLAG_REQ_ONE: u16 = 1 << 3;
const FLAG_FAST_ZERO: u16 = 1 << 4;

const REPLY_FLAG_DONE: u16 = 1;
const REPLY_OFFSET_DATA: u16 = 1;
const REPLY_BLOCK_STATUS: u16 = 5;
const REPLY_ERROR: u16 = 0x8001;
const STATE_HOLE_AND_ZERO: u32 = 3;

/// The error of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Errno {
    /// EPERM.
    NotPermitted = 1,
    /// EIO.
    Io = 5,
    /// EINVAL.
    Invalid = 22,
    /// ENOSPC.
    NoSpace = 28,
}

/// What a valid request asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "named as in the specification")]
pub enum Command {
    Read,
    Write,
    Flush,
    Trim,
    WriteZeroes { no_hole: bool },
    BlockStatus { extents_max: usize },
}

impl Command {
    /// Whether it modifies the device.
    #[must_use]
    pub fn is_change(self) -> bool {
        matches!(self, Self::Write | Self::Trim | Self::WriteZeroes { .. })
    }
}

/// A run of data or a hole.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Extent {
    /// Never 0.
    pub length_bytes: u32,
    /// It reads as zeros.
    pub is_hole: bool,
}

/// The result of a request that succeeded.
#[derive(Debug)]
pub enum Outcome {
    /// Nothing is returned.
    Done,
    /// All bytes of a read.
    Data(Vec<Bytes>),
    /// At least one extent, from the request's offset on.
    Extents(Vec<Extent>),
}

/// A request's header, not yet [checked](Self::check).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Request {
    flags: u16,
    kind: u16,
    cookie: u64,
    /// In bytes.
    pub offset: u64,
    /// Of the affected range.
    pub length_bytes: u32,
}

impl Request {
    /// Returns `None` for a request to disconnect.
    pub fn parse(header: &[u8; REQUEST_BYTES]) -> Result<Option<Self>, Violation> {
        let mut rest = header.strip_prefix(&REQUEST_MAGIC.to_be_bytes()).ok_or(Violation::Magic)?;
        let (flags, kind, cookie) = (rest.get_u16(), rest.get_u16(), rest.get_u64());
        let request = Self { flags, kind, cookie, offset: rest.get_u64(), length_bytes: rest.get_u32() };
        if request.payload_bytes() > PAYLOAD_BYTES_MAX {
            return Err(Violation::TooLong(request.length_bytes));
        }
        Ok((kind != CMD_DISC).then_some(request))
    }

    /// Bytes that follow the header, even if the request is invalid.
    #[must_use]
    pub fn payload_bytes(&self) -> u32 {
        if self.kind == CMD_WRITE { self.length_bytes } else { 0 }
    }

    /// Whether its change must be durable before the reply.
    #[must_use]
    pub fn is_fua(&self) -> bool {
        self.flags & FLAG_FUA != 0
    }

    /// Accepts a flush, or a permitted command on a non-empty range within the device.
    pub fn check(&self, device: &Device, features: Features) -> Result<Command, Errno> {
        let command = self.command(features).ok_or(Errno::Invalid)?;
        let is_within = self.offset.checked_add(self.length_bytes.into()).is_some_and(|end| end <= device.size_bytes);
        match command {
            Command::Flush => Ok(command),
            _ if command.is_change() && device.is_read_only => Err(Errno::NotPermitted),
            Command::Write | Command::WriteZeroes { .. } if !is_within => Err(Errno::NoSpace),
            _ if !is_within || self.length_bytes == 0 => Err(Errno::Invalid),
            _ => Ok(command),
        }
    }

    fn command(&self, features: Features) -> Option<Command> {
        let has = |flag| self.flags & flag != 0;
        let (command, allowed) = match self.kind {
            CMD_READ if self.length_bytes <= PAYLOAD_BYTES_MAX => (Command::Read, FLAG_DF),
            CMD_WRITE => (Command::Write, 0),
            CMD_FLUSH => (Command::Flush, 0),
            CMD_TRIM => (Command::Trim, 0),
            CMD_WRITE_ZEROES => (Command::WriteZeroes { no_hole: has(FLAG_NO_HOLE) }, FLAG_NO_HOLE | FLAG_FAST_ZERO),
            CMD_BLOCK_STATUS if features.block_status => {
                (Command::BlockStatus { extents_max: if has(FLAG_REQ_ONE) { 1 } else { EXTENTS_MAX } }, FLAG_REQ_ONE)
            }
            _ => return None,
        };
        (!has(!(allowed | FLAG_FUA))).then_some(command)
    }

    /// The reply, in pieces. A structured reply always has one chunk.
    #[must_use]
    pub fn reply(&self, result: Result<Outcome, Errno>, features: Features) -> Vec<Bytes> {
        let (head, data) = match (result, features.structured_replies) {
            (Ok(Outcome::Done), _) => (self.simple(0), Vec::new()),
            (Ok(Outcome::Data(data)), false) => (self.simple(0), data),
            (Ok(Outcome::Data(data)), true) => {
                (self.chunk(REPLY_OFFSET_DATA, &self.offset.to_be_bytes(), self.length_bytes), data)
            }
            (Ok(Outcome::Extents(extents)), _) => {
                let words =
                    extents.iter().flat_map(|it| [it.length_bytes, u32::from(it.is_hole) * STATE_HOLE_AND_ZERO]);
                let fields: Vec<u8> = std::iter::once(CONTEXT_ID).chain(words).flat_map(u32::to_be_bytes).collect();
                (self.chunk(REPLY_BLOCK_STATUS, &fields, 0), Vec::new())
            }
            (Err(errno), false) => (self.simple(errno as u32), Vec::new()),
            // The error in 32 bits, and the length of an empty message in 16.
            (Err(errno), true) => (self.chunk(REPLY_ERROR, &[0, 0, 0, errno as u8, 0, 0], 0), Vec::new()),
        };
        std::iter::once(head.into()).chain(data).collect()
    }

    fn simple(&self, error: u32) -> Vec<u8> {
        [&SIMPLE_REPLY_MAGIC.to_be_bytes()[..], &error.to_be_bytes(), &self.cookie.to_be_bytes()].concat()
    }

    fn chunk(&self, kind: u16, fields: &[u8], data_bytes: u32) -> Vec<u8> {
        let mut head = Vec::with_capacity(20 + fields.len());
        head.put_u32(STRUCTURED_REPLY_MAGIC);
        head.put_u16(REPLY_FLAG_DONE);
        head.put_u16(kind);
        head.put_u64(self.cookie);
        head.put_u32(u32::try_from(fields.len()).expect("the number of extents is limited") + data_bytes);
        head.put_slice(fields);
        head
    }
}
