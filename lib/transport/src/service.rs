//! Services: what servers run.

use std::future::Future;

use bytes::Bytes;
use holdfast_proto::Wire;
use holdfast_security::{Caller, Denied};
use tokio::time::Instant;

use crate::cancellation::Cancellation;
use crate::client::Answer;
use crate::error::Refusal;
use crate::outbox::Framed;

/// A request as it came.
#[derive(Clone, Debug)]
pub struct Call {
    /// Number of the method.
    pub method: u16,
    /// The encoded request message.
    pub header: Bytes,
    /// The raw body.
    pub body: Bytes,
    /// Time at which the caller stops waiting.
    pub deadline: Instant,
    /// Tells whether the caller has stopped waiting before that.
    pub cancellation: Cancellation,
    /// Protocol level of the caller's build.
    pub peer_level: u32,
    /// Who sent it.
    pub caller: Caller,
}

impl Call {
    /// Decodes the request by its method, and takes the header away.
    ///
    /// # Errors
    /// [`Refusal::UnknownMethod`] or [`Refusal::Malformed`].
    pub fn request<R>(
        &mut self,
        decode: fn(u16, Bytes) -> Option<Result<R, holdfast_proto::DecodeError>>,
    ) -> Result<R, Refusal> {
        let decoded = decode(self.method, std::mem::take(&mut self.header)).ok_or(Refusal::UnknownMethod)?;
        decoded.map_err(|_| Refusal::Malformed("cannot decode the request message"))
    }

    /// Decodes the request message, and takes it away.
    ///
    /// # Errors
    /// [`Refusal::Malformed`].
    pub fn message<M: Wire>(&mut self) -> Result<M, Refusal> {
        M::decode_shared(&std::mem::take(&mut self.header))
            .map_err(|_| Refusal::Malformed("cannot decode the request message"))
    }
}

/// An answer.
#[derive(Clone, Debug)]
pub struct Reply {
    /// The response message.
    pub(crate) frame: Framed,
    /// The raw body in pieces; they are written one after another without being copied together.
    pub(crate) body: Vec<Bytes>,
    /// The frame holds the reason for a denial instead of a message.
    pub(crate) is_denial: bool,
}

impl Reply {
    /// A response without a body.
    #[must_use]
    pub fn message(message: &impl Wire) -> Self {
        Self::with_body(message, Vec::new())
    }

    /// A response with a body in pieces.
    #[must_use]
    pub fn with_body(message: &impl Wire, body: Vec<Bytes>) -> Self {
        Self { frame: Framed::message(message), body, is_denial: false }
    }

    /// The response of another server.
    #[must_use]
    pub fn relayed(answer: Answer) -> Self {
        Self { frame: Framed::encoded(&answer.header), body: vec![answer.body], is_denial: false }
    }

    /// Denies the request. The caller gets an error with a [`crate::RpcError::denial`].
    #[must_use]
    pub fn denial(denied: &Denied) -> Self {
        Self { frame: Framed::encoded(denied.0.as_bytes()), body: Vec::new(), is_denial: true }
    }
}

/// Work of a server with requests.
pub trait Service: Send + Sync + 'static {
    /// The first poll of every small request is brief, so none needs a task for it. Otherwise only a connection's sole request is
    /// begun where it was read.
    const IS_BRIEF: bool = false;

    /// Answers one request; is not dropped when the caller goes away. The first poll may run where the connection is read, and
    /// holds up what comes after: it must not block. The rest is a task of its own. A future that nothing can wake any more is
    /// dropped, and its request refused.
    fn call(&self, call: Call) -> impl Future<Output = Result<Reply, Refusal>> + Send;

    /// Takes a one-way frame, in order of arrival. Must not block: it runs where the connection is read.
    fn one_way(&self, caller: &Caller, method: u16, header: Bytes, body: Bytes) {
        let _ = (caller, method, header, body);
    }
}
