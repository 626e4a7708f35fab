//! The check of one replica, whether or not it leads.

use std::net::SocketAddr;

use holdfast_common::Backoff;
use holdfast_proto::meta::read_request::Op;
use holdfast_proto::meta::{CheckTable, Code, ReadRequest, ReadResponse};
use holdfast_proto::method::META_READ;

use super::jobs::{RESUME_TIMEOUT, new_job};
use super::{ASK_TIMEOUT, Table};
use crate::event::{Event, Observer};

/// The result of the check of one metadata replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplicaState {
    /// Its records agree with each other.
    Consistent,
    /// With the first inconsistency.
    Inconsistent(String),
    /// With the reason.
    Unchecked(String),
}

impl Table {
    /// A replica that does not begin promptly is left unchecked. One that has begun may pause for longer.
    pub(crate) async fn check_replica(&self, address: SocketAddr, observer: Observer<'_>) -> ReplicaState {
        let op = Some(Op::CheckTable(CheckTable { job: new_job(), first_step: 0, any_replica: true }));
        let request = ReadRequest { volume: self.volume, incarnation: self.incarnation, op, ..Default::default() };
        let mut pauses = Backoff::PROMPT.within(ASK_TIMEOUT);
        loop {
            let answer = self.client.unary::<_, ReadResponse>(address, META_READ, &request, ASK_TIMEOUT).await;
            let reason = match answer.map(|it| (Code::try_from(it.code), it.running, it.detail)) {
                Ok((Ok(Code::Ok), Some(progress), _)) => {
                    observer(Event::Scanning(*progress));
                    pauses = Backoff::PROMPT.within(RESUME_TIMEOUT);
                    continue;
                }
                Ok((Ok(Code::Ok), None, detail)) if detail.is_empty() => return ReplicaState::Consistent,
                Ok((Ok(Code::Ok), None, detail)) => return ReplicaState::Inconsistent(detail),
                Ok(_) => "its replica has stopped, or is not complete yet".to_owned(),
                Err(error) => error.to_string(),
            };
            let Some(pause) = pauses.next() else { return ReplicaState::Unchecked(reason) };
            tokio::time::sleep(pause).await;
        }
    }
}
