//! The NBD wire protocol, without I/O: fixed newstyle negotiation, requests and replies. All integers are big-endian.
//!
//! The specification is `doc/proto.md` at <https://github.com/NetworkBlockDevice/nbd>.

pub mod negotiation;
pub mod request;
#[cfg(test)]
mod tests;

/// The largest read or write. Clients that do not ask for the limit assume this value.
pub const PAYLOAD_BYTES_MAX: u32 = 32 << 20;
/// Our identifier of `base:allocation`, the only metadata context.
const CONTEXT_ID: u32 = 1;

/// Input after which the connection must be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum Violation {
    #[error("unsupported handshake flags")]
    Flags,
    #[error("invalid magic number")]
    Magic,
    #[error("a message of {0} bytes exceeds the limit")]
    TooLong(u32),
}

impl From<Violation> for std::io::Error {
    fn from(violation: Violation) -> Self {
        Self::new(std::io::ErrorKind::InvalidData, violation)
    }
}

/// What clients are told about an export.
#[derive(Clone, Debug)]
pub struct Device {
    /// The name by which clients select it.
    pub name: String,
    /// Constant while it is exported.
    pub size_bytes: u64,
    /// The preferred size of requests.
    pub block_bytes: u32,
    /// Changes are refused.
    pub is_read_only: bool,
    /// It accepts several connections, and a flush on one covers all.
    pub is_shared: bool,
}

/// What a client has negotiated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Features {
    /// Reads are answered in chunks.
    pub structured_replies: bool,
    /// `base:allocation` is selected for the export.
    pub block_status: bool,
}
