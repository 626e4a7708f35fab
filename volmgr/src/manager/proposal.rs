//! Entries of the log: how they are written, and what their outcomes mean.

use std::time::Duration;

use bytes::Bytes;
use holdfast_common::ClusterId;
use holdfast_consensus::{ProposeError, ReadError};
use holdfast_proto::cluster::cluster_command::Op;
use holdfast_proto::cluster::{ClusterCommand, ClusterReply, Initialise};
use holdfast_proto::security::AuditRecord;
use prost::Message;

use super::{Denial, Now};
use crate::state::{
    COMMAND_VERSION, HOST_GRACE_MS_INITIAL, RefusalKind, SCRUB_PERIOD_MS_INITIAL, STORAGE_COMMAND_VERSION,
};

/// Longest wait for an entry to be applied, repetitions included.
pub(crate) const PROPOSE_DEADLINE: Duration = Duration::from_secs(10);

/// Encodes the entry of an operation.
pub(crate) fn command_of(op: Op, audit: Option<AuditRecord>, now: Now) -> Bytes {
    let version = match &op {
        Op::CreateVolume(create) if create.storage.is_some() => STORAGE_COMMAND_VERSION,
        _ => COMMAND_VERSION,
    };
    let command = ClusterCommand { version, time_ns: now.wall_ns, op: Some(op), audit };
    command.encode_to_vec().into()
}

/// The first entry: the log knows its cluster and a secret. Of many, the first one's secret stays.
pub(crate) fn initialising(cluster: ClusterId, secret: [u8; 32]) -> Op {
    Op::Initialise(Initialise {
        cluster: cluster.0.to_vec().into(),
        secret: secret.to_vec().into(),
        host_grace_ms: Some(HOST_GRACE_MS_INITIAL),
        scrub_period_ms: Some(SCRUB_PERIOD_MS_INITIAL),
    })
}

/// Outcome of a proposal, or of a question whether the state may be read.
pub(crate) enum Verdict<T> {
    /// It was done or refused.
    Decided(Result<T, Denial>),
    /// Whether it was done is unknown, or it was not. Every command may safely be proposed twice.
    Again(String),
}

/// Judges the outcome of a proposal.
pub(crate) fn verdict(outcome: Result<Bytes, ProposeError>) -> Verdict<ClusterReply> {
    match outcome {
        Ok(reply) => Verdict::Decided(reply_of(&reply)),
        Err(error @ (ProposeError::Stopped | ProposeError::TooLarge)) => {
            Verdict::Decided(Err(Denial::internal(format!("the volume manager's log: {error}"))))
        }
        Err(error @ ProposeError::NoSpace) => Verdict::Decided(Err(Denial::busy(format!(
            "the volume manager is not accepting changes: {error}; free some space on it, see 'holdfast status'"
        )))),
        Err(ProposeError::NotLeader { leader: Some(_) }) => Verdict::Decided(Err(Denial::elsewhere())),
        Err(error @ (ProposeError::NotLeader { leader: None } | ProposeError::Unknown | ProposeError::Overloaded)) => {
            Verdict::Again(error.to_string())
        }
    }
}

/// Judges the outcome of a read barrier.
pub(crate) fn read_verdict(outcome: Result<(), ReadError>) -> Verdict<()> {
    match outcome {
        Ok(()) => Verdict::Decided(Ok(())),
        Err(error @ ReadError::Stopped) => Verdict::Decided(Err(Denial::internal(error.to_string()))),
        Err(ReadError::NotLeader { leader: Some(_) }) => Verdict::Decided(Err(Denial::elsewhere())),
        Err(error @ (ReadError::NotLeader { leader: None } | ReadError::Overloaded)) => {
            Verdict::Again(error.to_string())
        }
    }
}

/// Decodes a reply; a refusal by apply is an error with its text.
fn reply_of(bytes: &[u8]) -> Result<ClusterReply, Denial> {
    let reply =
        ClusterReply::decode(bytes).map_err(|_| Denial::internal("applying an entry returned an invalid reply"))?;
    if reply.refusal == 0 {
        return Ok(reply);
    }
    Err(match RefusalKind::from_number(reply.refusal) {
        Some(kind) => Denial::of(kind, reply.detail),
        None => Denial::internal(reply.detail),
    })
}
