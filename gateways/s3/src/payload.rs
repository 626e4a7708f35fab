//! The body of a request as handlers get it: decoded, verified, and with a limit on stalls.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use holdfast_client::tree::File;
use hyper::{HeaderMap, StatusCode};
use parking_lot::Mutex;
use ring::digest::{Context, SHA256};
use s3s::{Body, s3_error};

use crate::auth::v4::{CONTENT_SHA256, Chain, UNSIGNED};
use crate::chunked::Decoder;
use crate::error::{Result, custom, require};
use crate::guard::header;

pub(crate) type Pieces = BoxStream<'static, Result<Bytes>>;

/// Passes one value between the front and a handler.
pub(crate) struct Slot<T>(Arc<Mutex<Option<T>>>);

impl<T> Slot<T> {
    pub(crate) fn put(&self, value: T) {
        *self.0.lock() = Some(value);
    }

    pub(crate) fn take(&self) -> Option<T> {
        self.0.lock().take()
    }

    pub(crate) fn update(&self, change: impl FnOnce(&mut T))
    where
        T: Default,
    {
        change(self.0.lock().get_or_insert_default());
    }
}

impl<T> Default for Slot<T> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<T> Clone for Slot<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

/// Filled when the body has ended.
pub(crate) type Trailers = Slot<HeaderMap>;

/// Marks a `PutObject` that is not an ordinary one.
#[derive(Clone)]
pub(crate) enum Delivery {
    /// The stated length is an upper bound.
    Form,
    /// The verified file is handed back instead of being published.
    Archive(Slot<File>),
}

pub(crate) fn pieces(body: Body, stall: Duration) -> Pieces {
    let next = move |mut body: Body| async move {
        match tokio::time::timeout(stall, body.try_next()).await {
            Ok(Ok(piece)) => Result::Ok(piece.map(|piece| (piece, body))),
            Ok(Err(error)) => Err(s3_error!(IncompleteBody, "{}", error).into()),
            Err(_) => Err(s3_error!(IncompleteBody, "The body has stalled.").into()),
        }
    };
    stream::try_unfold(body, next).boxed()
}

#[derive(Default)]
enum Check {
    #[default]
    Nothing,
    Sha256(Box<Context>, Vec<u8>),
    Chunks(Decoder),
}

impl Check {
    fn of(headers: &HeaderMap, chain: impl FnOnce() -> Option<Chain>) -> Result<Self> {
        // Without Signature Version 4, only these headers announce chunks.
        let is_chunked = headers.contains_key("x-amz-decoded-content-length")
            && header(headers, "content-encoding").is_some_and(|it| it.contains("aws-chunked"));
        Ok(match header(headers, CONTENT_SHA256).unwrap_or(UNSIGNED) {
            UNSIGNED if !is_chunked => Self::Nothing,
            UNSIGNED | "STREAMING-UNSIGNED-PAYLOAD-TRAILER" => Self::Chunks(Decoder::default()),
            "STREAMING-AWS4-HMAC-SHA256-PAYLOAD" | "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER" => {
                let chain =
                    chain().ok_or_else(|| s3_error!(InvalidRequest, "Signed chunks need Signature Version 4."))?;
                Self::Chunks(Decoder::signed(chain))
            }
            digits => {
                let hash = hex::decode(digits).unwrap_or_default();
                require!(hash.len() == SHA256.output_len(), SignatureDoesNotMatch, "Invalid x-amz-content-sha256.");
                Self::Sha256(Box::new(Context::new(&SHA256)), hash)
            }
        })
    }

    fn decode(&mut self, input: &mut Bytes) -> Result<Bytes> {
        match self {
            Self::Nothing => {}
            Self::Sha256(hash, _) => hash.update(input),
            Self::Chunks(decoder) => return Ok(decoder.decode(input)?),
        }
        Ok(mem::take(input))
    }

    fn finish(self, trailers: &Trailers) -> Result<()> {
        match self {
            Self::Nothing => {}
            Self::Chunks(decoder) => trailers.put(decoder.finish()?),
            Self::Sha256(hash, expected) => {
                if hash.finish().as_ref() != expected.as_slice() {
                    return Err(custom(
                        StatusCode::BAD_REQUEST,
                        "XAmzContentSHA256Mismatch",
                        "The SHA-256 does not match the body.",
                    ));
                }
            }
        }
        Ok(())
    }
}

struct Verifier {
    source: stream::Fuse<Pieces>,
    input: Bytes,
    check: Check,
    left_bytes: Option<u64>,
    trailers: Trailers,
}

impl Verifier {
    /// The last piece is withheld until all is verified, because a reader that knows the length may stop there.
    async fn next_piece(&mut self) -> Result<Option<Bytes>> {
        let mut last = None;
        loop {
            let data = self.check.decode(&mut self.input)?;
            if data.is_empty() {
                let Some(input) = self.source.try_next().await? else { break };
                self.input = input;
                continue;
            }
            let length = data.len() as u64;
            require!(
                self.left_bytes.is_none_or(|left| length <= left),
                IncompleteBody,
                "The body is longer than announced."
            );
            self.left_bytes = self.left_bytes.map(|left| left - length);
            if self.left_bytes != Some(0) {
                return Ok(Some(data));
            }
            last = Some(data);
        }
        require!(self.left_bytes.unwrap_or(0) == 0, IncompleteBody, "The body is shorter than announced.");
        mem::take(&mut self.check).finish(&self.trailers)?;
        Ok(last)
    }
}

/// Decodes a body, and makes `Content-Length` that of the result.
pub(crate) fn verified(
    source: Pieces,
    headers: &mut HeaderMap,
    chain: impl FnOnce() -> Option<Chain>,
) -> Result<(Pieces, Trailers)> {
    let (check, trailers) = (Check::of(headers, chain)?, Trailers::default());
    let length = |name: &str| header(headers, name).and_then(|text| text.parse::<u64>().ok());
    let left_bytes = match check {
        Check::Chunks(_) => {
            Some(length("x-amz-decoded-content-length").ok_or_else(|| s3_error!(MissingContentLength))?)
        }
        _ => length("content-length").or(length("x-amz-decoded-content-length")),
    };
    if let Some(length) = left_bytes {
        headers.insert("content-length", length.into());
    }
    let verifier =
        Verifier { source: source.fuse(), input: Bytes::new(), check, left_bytes, trailers: trailers.clone() };
    let next =
        |mut verifier: Verifier| async move { verifier.next_piece().await.map(|it| it.map(|it| (it, verifier))) };
    Ok((stream::try_unfold(verifier, next).boxed(), trailers))
}
