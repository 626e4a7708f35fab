//! The framed service: dispatch by method. Requests of clients are served by [`crate::requests`].

mod export;

use crate::core::known::Known;
use crate::hosted::Context;
use crate::platform::Platform;
use crate::platform::real::RealPlatform;
use crate::requests;
use bytes::Bytes;
use holdfast_metrics::{Layer, Stopwatch};
use holdfast_node::pieces;
use holdfast_proto::meta::{Code, ExportResponse, MutateResponse, ReadResponse};
use holdfast_proto::raft::SnapshotPiece;
use holdfast_proto::{method, outdated_client};
use holdfast_transport::{Call, Refusal, Reply, Service};
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

/// Serves a metanode's port.
pub(crate) struct MetaService {
    context: Arc<Context<RealPlatform>>,
}

impl MetaService {
    pub(crate) fn new(context: Arc<Context<RealPlatform>>) -> Self {
        Self { context }
    }

    /// The answer to a client below the cluster's minimum protocol level, in a form that every build shows to its user.
    fn refuse_outdated(&self, call: &Call) -> Option<Reply> {
        let minimum = self.context.platform.known(Known::minimum_client_level);
        let (code, detail) = (Code::NotPermitted.into(), outdated_client(call.peer_level, minimum)?);
        match call.method {
            method::META_MUTATE => Some(Reply::message(&MutateResponse { code, detail, ..MutateResponse::default() })),
            method::META_READ => Some(Reply::message(&ReadResponse { code, detail, ..ReadResponse::default() })),
            method::META_EXPORT => Some(Reply::message(&ExportResponse { code, detail, ..ExportResponse::default() })),
            _ => None,
        }
    }

    async fn snapshot_piece(&self, mut call: Call) -> Result<Reply, Refusal> {
        let piece: SnapshotPiece = call.message()?;
        let context = Arc::clone(&self.context);
        let taken = tokio::task::spawn_blocking(move || {
            context.platform.inbox.piece(&context.platform.node, &piece, &call.body)
        })
        .await;
        Ok(Reply::message(&pieces::answer_of(taken.map_err(|_| Refusal::Internal)?)))
    }
}

impl Service for MetaService {
    async fn call(&self, mut call: Call) -> Result<Reply, Refusal> {
        let _measuring = Stopwatch::start(Layer::Metanode, method::name(call.method));
        if let Some(refusal) = self.refuse_outdated(&call) {
            return Ok(refusal);
        }
        let deadline = call.deadline;
        let mut answer = pin!(async {
            match call.method {
                method::META_MUTATE => Ok(Reply::message(&requests::mutate(&self.context, call.message()?).await)),
                method::META_READ => {
                    Ok(Reply::message(&requests::read(&self.context, call.message()?, call.peer_level).await))
                }
                method::RAFT_SNAPSHOT => self.snapshot_piece(call).await,
                method::META_EXPORT => export::export(&self.context, call.message()?).await,
                _ => Err(Refusal::UnknownMethod),
            }
        });
        // Most questions are answered at once: a timer would be made for nothing.
        if let Poll::Ready(answered) = poll_fn(|context| Poll::Ready(answer.as_mut().poll(context))).await {
            return answered;
        }
        tokio::time::timeout_at(deadline, answer).await.unwrap_or(Err(Refusal::Deadline))
    }

    fn one_way(&self, method: u16, header: Bytes, body: Bytes) {
        if method == method::RAFT_MESSAGES {
            self.context.platform.inbox.batch(&self.context.platform.node, &header, body);
        }
    }
}
