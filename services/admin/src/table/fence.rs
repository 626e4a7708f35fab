//! Discards a table only while it has no Object Locks and accepts none ([decision 31](../../../../docs/internals/decisions/0031-object-lock.md)).

use std::time::Duration;

use bytes::Bytes;
use holdfast_common::Backoff;
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{CloseSession, OpenSession, SessionKind};
use tokio::time::timeout;

use super::{ASK_TIMEOUT, Table};
use crate::client::Admin;
use crate::error::{Error, Result};
use crate::volume::is_served;

/// Longest wait for a heartbeat to report the fence.
const REPORT_TIMEOUT: Duration = Duration::from_secs(30);

struct Fence {
    table: Table,
    client_key: Bytes,
    session: Option<u64>,
}

impl Fence {
    async fn new(admin: &Admin, name: &str) -> Option<Self> {
        let volume = admin.volume(name).await.ok().filter(is_served)?;
        let table = Table::with_keyring(admin.keyring_for(&volume).await.ok()?, &volume).ok()?;
        let random: [u8; 16] = holdfast_common::random_bytes().ok()?;
        Some(Self { table, client_key: hex::encode(random).into(), session: None })
    }

    async fn locked_count(&mut self) -> Option<u64> {
        self.table.summary().await.ok()?.locked_count
    }

    /// Opens or renews the fence if the table has no locks, and returns their number after that.
    async fn raise(&mut self) -> Option<u64> {
        if let count @ 1.. = self.locked_count().await? {
            return Some(count);
        }
        let open = OpenSession {
            client_key: self.client_key.clone(),
            description: "holdfast: discarding this table".to_owned(),
            kind: SessionKind::LockFence.into(),
            // Without a bound, it would be audited as an eviction.
            fences_below: Some(u64::MAX),
            ..OpenSession::default()
        };
        self.session = Some(self.table.change(0, Op::OpenSession(open), ASK_TIMEOUT, &[]).await.ok()?.session);
        self.locked_count().await
    }
}

impl Table {
    /// Sends a request that deletes or replaces a volume's table. If the table does not answer, the volume managers decide alone.
    pub(crate) async fn discard<T, F: Future<Output = Result<T>>>(
        admin: &Admin,
        name: &str,
        request: impl Fn() -> F,
    ) -> Result<T> {
        let Some(mut fence) = Fence::new(admin, name).await else { return request().await.map_err(unconfirmed) };
        let mut pauses = Backoff::PROMPT.within(REPORT_TIMEOUT);
        let outcome = loop {
            match timeout(ASK_TIMEOUT, Box::pin(fence.raise())).await.ok().flatten() {
                None => break request().await.map_err(unconfirmed),
                Some(1..) => break Err(Error::retained(name)),
                Some(0) => match (request().await, pauses.next()) {
                    (Err(error), Some(pause)) if error.is_retained() => tokio::time::sleep(pause).await,
                    (outcome, _) => break outcome,
                },
            }
        };
        // Otherwise the fence stays: the table serves until it learns of its end.
        let is_refused = matches!(outcome, Err(Error::Denied(_) | Error::Volmgr(tonic::Code::FailedPrecondition, _)));
        if let Some(session) = fence.session.filter(|_| is_refused) {
            // If this fails, the session expires.
            let _ = fence.table.change(session, Op::CloseSession(CloseSession::default()), ASK_TIMEOUT, &[]).await;
        }
        outcome
    }
}

/// The volume managers know only that the volume can have locks.
fn unconfirmed(error: Error) -> Error {
    match (error.is_retained(), error) {
        (true, Error::Volmgr(code, text)) => Error::Volmgr(
            code,
            format!("{text}, or its metanodes cannot confirm that it has none; see 'holdfast status'"),
        ),
        (_, error) => error,
    }
}
