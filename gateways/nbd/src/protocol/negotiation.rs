//! The options that a client sends before it selects an export, and their replies.

use bytes::{Buf as _, BufMut as _};

use super::{CONTEXT_ID, Device, Features, PAYLOAD_BYTES_MAX, Violation};

/// The server's first message. It offers the flags FIXED_NEWSTYLE and NO_ZEROES.
pub const GREETING: &[u8] = b"NBDMAGICIHAVEOPT\0\x03";
/// Length of the fixed part of an option.
pub const OPTION_HEADER_BYTES: usize = 16;
/// Enough for several strings of the protocol's maximum length, 4,096 bytes.
const OPTION_BYTES_MAX: u32 = 64 << 10;
const REPLY_MAGIC: u64 = 0x0003_e889_0455_65a9;
const CONTEXT: &[u8] = b"base:allocation";

const CLIENT_FIXED_NEWSTYLE: u32 = 1;
const CLIENT_NO_ZEROES: u32 = 2;
const PADDING_BYTES: usize = 124;

const OPT_EXPORT_NAME: u32 = 1;
const OPT_ABORT: u32 = 2;
const OPT_LIST: u32 = 3;
const OPT_STARTTLS: u32 = 5;
const OPT_INFO: u32 = 6;
const OPT_GO: u32 = 7;
const OPT_STRUCTURED_REPLY: u32 = 8;
const OPT_LIST_META_CONTEXT: u32 = 9;
const OPT_SET_META_CONTEXT: u32 = 10;

const REP_ACK: u32 = 1;
const REP_SERVER: u32 = 2;
const REP_INFO: u32 = 3;
const REP_META_CONTEXT: u32 = 4;
const REP_ERR_UNSUP: u32 = 0x8000_0001;
const REP_ERR_POLICY: u32 = 0x8000_0002;
const REP_ERR_INVALID: u32 = 0x8000_0003;
const REP_ERR_TLS_REQD: u32 = 0x8000_0005;
const REP_ERR_UNKNOWN: u32 = 0x8000_0006;

const INFO_EXPORT: [u8; 2] = [0, 0];
const INFO_NAME: [u8; 2] = [0, 1];
const INFO_BLOCK_SIZE: [u8; 2] = [0, 3];

const HAS_FLAGS: u16 = 1;
const READ_ONLY: u16 = 1 << 1;
const SEND_FLUSH: u16 = 1 << 2;
const SEND_FUA: u16 = 1 << 3;
const SEND_TRIM: u16 = 1 << 5;
const SEND_WRITE_ZEROES: u16 = 1 << 6;
const SEND_DF: u16 = 1 << 7;
const CAN_MULTI_CONN: u16 = 1 << 8;
const SEND_FAST_ZERO: u16 = 1 << 11;

/// A reply type and a message.
type Refusal = (u32, &'static str);
const MALFORMED: Refusal = (REP_ERR_INVALID, "malformed option");

/// Returns an option's number and the length of its data.
pub fn parse_header(header: &[u8; OPTION_HEADER_BYTES]) -> Result<(u32, usize), Violation> {
    let mut rest = header.strip_prefix(b"IHAVEOPT").ok_or(Violation::Magic)?;
    let (option, length) = (rest.get_u32(), rest.get_u32());
    if length > OPTION_BYTES_MAX { Err(Violation::TooLong(length)) } else { Ok((option, length as usize)) }
}

/// What follows the reply to an option.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// Another option.
    Option,
    /// A TLS handshake, then another option.
    StartTls,
    /// The end of the connection.
    Close,
    /// Requests for the device with this index.
    Transmit(usize, Features),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TlsState {
    Unavailable,
    Required,
    Active,
}

/// The replies to one option.
struct Replies {
    option: u32,
    bytes: Vec<u8>,
}

impl Replies {
    fn add(&mut self, kind: u32, parts: &[&[u8]]) {
        let data = parts.concat();
        self.bytes.put_u64(REPLY_MAGIC);
        self.bytes.put_u32(self.option);
        self.bytes.put_u32(kind);
        self.bytes.extend(length_of(&data));
        self.bytes.extend(data);
    }
}

fn length_of(data: &[u8]) -> [u8; 4] {
    u32::try_from(data.len()).expect("names and messages are short").to_be_bytes()
}

fn take_string<'a>(data: &mut &'a [u8]) -> Result<&'a [u8], Refusal> {
    let length = data.try_get_u32().map_err(|_| MALFORMED)?;
    data.split_off(..length as usize).ok_or(MALFORMED)
}

fn refuse(option: u32, kind: u32, message: &str) -> (Vec<u8>, Next) {
    if option == OPT_EXPORT_NAME {
        // This option has no error reply.
        return (Vec::new(), Next::Close);
    }
    let mut replies = Replies { option, bytes: Vec::new() };
    replies.add(kind, &[message.as_bytes()]);
    (replies.bytes, Next::Option)
}

/// Replaces an answer with [`Next::Transmit`] if the export cannot take the client.
#[must_use]
pub fn unavailable(option: u32, reason: &str) -> (Vec<u8>, Next) {
    refuse(option, REP_ERR_POLICY, reason)
}

/// The state of one client's negotiation.
#[derive(Debug)]
pub struct Negotiation<'a> {
    devices: &'a [Device],
    tls: TlsState,
    is_padded: bool,
    structured_replies: bool,
    /// The device for which `base:allocation` is selected.
    context_of: Option<usize>,
}

impl<'a> Negotiation<'a> {
    /// Starts with the client's answer to [`GREETING`].
    pub fn new(client_flags: u32, devices: &'a [Device], requires_tls: bool) -> Result<Self, Violation> {
        if client_flags & !(CLIENT_FIXED_NEWSTYLE | CLIENT_NO_ZEROES) != 0 {
            return Err(Violation::Flags);
        }
        let tls = if requires_tls { TlsState::Required } else { TlsState::Unavailable };
        let is_padded = client_flags & CLIENT_NO_ZEROES == 0;
        Ok(Self { devices, tls, is_padded, structured_replies: false, context_of: None })
    }

    /// Returns the bytes to send, and what follows them.
    pub fn answer(&mut self, option: u32, data: &[u8]) -> (Vec<u8>, Next) {
        let mut replies = Replies { option, bytes: Vec::new() };
        match self.execute(data, &mut replies) {
            Ok(next) if option == OPT_EXPORT_NAME => (replies.bytes, next),
            Ok(next) => {
                replies.add(REP_ACK, &[]);
                (replies.bytes, next)
            }
            Err((kind, message)) => refuse(option, kind, message),
        }
    }

    fn execute(&mut self, data: &[u8], replies: &mut Replies) -> Result<Next, Refusal> {
        match replies.option {
            OPT_ABORT => return Ok(Next::Close),
            OPT_STARTTLS => return self.start_tls(data),
            // No state is therefore carried from plaintext into TLS.
            _ if self.tls == TlsState::Required => return Err((REP_ERR_TLS_REQD, "this server requires TLS")),
            OPT_EXPORT_NAME => {
                let index = self.find(data)?;
                replies.bytes = self.size_and_flags(&self.devices[index]);
                replies.bytes.put_bytes(0, if self.is_padded { PADDING_BYTES } else { 0 });
                return Ok(self.transmit(index));
            }
            OPT_GO => return self.describe(data, replies).map(|index| self.transmit(index)),
            OPT_INFO => _ = self.describe(data, replies)?,
            OPT_LIST | OPT_STRUCTURED_REPLY if !data.is_empty() => return Err(MALFORMED),
            OPT_LIST => {
                let names = self.devices.iter().map(|device| device.name.as_bytes());
                names.for_each(|name| replies.add(REP_SERVER, &[&length_of(name), name]));
            }
            OPT_STRUCTURED_REPLY => self.structured_replies = true,
            OPT_LIST_META_CONTEXT | OPT_SET_META_CONTEXT => self.contexts(data, replies)?,
            _ => return Err((REP_ERR_UNSUP, "unsupported option")),
        }
        Ok(Next::Option)
    }

    fn start_tls(&mut self, data: &[u8]) -> Result<Next, Refusal> {
        match self.tls {
            _ if !data.is_empty() => Err(MALFORMED),
            TlsState::Unavailable => Err((REP_ERR_POLICY, "this server has no TLS certificate")),
            TlsState::Active => Err((REP_ERR_INVALID, "TLS is already active")),
            TlsState::Required => {
                self.tls = TlsState::Active;
                Ok(Next::StartTls)
            }
        }
    }

    /// A server's only export is also its default export.
    fn find(&self, name: &[u8]) -> Result<usize, Refusal> {
        let is_default = name.is_empty() && self.devices.len() == 1;
        let found = self.devices.iter().position(|device| is_default || device.name.as_bytes() == name);
        found.ok_or((REP_ERR_UNKNOWN, "no such export"))
    }

    fn transmit(&self, index: usize) -> Next {
        let block_status = self.context_of == Some(index);
        Next::Transmit(index, Features { structured_replies: self.structured_replies, block_status })
    }

    fn size_and_flags(&self, device: &Device) -> Vec<u8> {
        let mut flags = HAS_FLAGS | SEND_FLUSH;
        flags |=
            if device.is_read_only { READ_ONLY } else { SEND_FUA | SEND_TRIM | SEND_WRITE_ZEROES | SEND_FAST_ZERO };
        flags |= if device.is_shared { CAN_MULTI_CONN } else { 0 };
        flags |= if self.structured_replies { SEND_DF } else { 0 };
        [&device.size_bytes.to_be_bytes()[..], &flags.to_be_bytes()].concat()
    }

    fn describe(&self, mut data: &[u8], replies: &mut Replies) -> Result<usize, Refusal> {
        let name = take_string(&mut data)?;
        if usize::from(data.try_get_u16().map_err(|_| MALFORMED)?) * 2 != data.len() {
            return Err(MALFORMED);
        }
        let index = self.find(name)?;
        let device = &self.devices[index];
        replies.add(REP_INFO, &[&INFO_EXPORT, &self.size_and_flags(device)]);
        let sizes = [1, device.block_bytes, PAYLOAD_BYTES_MAX].map(u32::to_be_bytes);
        replies.add(REP_INFO, &[&INFO_BLOCK_SIZE, sizes.as_flattened()]);
        if data.as_chunks().0.contains(&INFO_NAME) {
            replies.add(REP_INFO, &[&INFO_NAME, device.name.as_bytes()]);
        }
        Ok(index)
    }

    fn contexts(&mut self, mut data: &[u8], replies: &mut Replies) -> Result<(), Refusal> {
        let selects = replies.option == OPT_SET_META_CONTEXT;
        // A selection that fails also replaces the previous one.
        self.context_of.take_if(|_| selects);
        if selects && !self.structured_replies {
            return Err((REP_ERR_INVALID, "metadata contexts require structured replies"));
        }
        let (name, count) = (take_string(&mut data)?, data.try_get_u32().map_err(|_| MALFORMED)?);
        let mut matches = count == 0 && !selects;
        for _ in 0..count {
            let query = take_string(&mut data)?;
            matches |= query == CONTEXT || (query == b"base:" && !selects);
        }
        let index = if data.is_empty() { self.find(name)? } else { return Err(MALFORMED) };
        if matches {
            let id = if selects { CONTEXT_ID } else { 0 };
            replies.add(REP_META_CONTEXT, &[&id.to_be_bytes(), CONTEXT]);
            self.context_of = selects.then_some(index).or(self.context_of);
        }
        Ok(())
    }
}
