//! Exports a volume's metadata to a file, and restores the volume from one
//! ([decision 6](../../../docs/internals/decisions/0006-metadata-restore.md)).
//!
//! Everything that can be wrong with a file is found before the volume's table is discarded.

mod error;
mod file;
mod holds;
mod loss;

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use backon::Retryable;
use holdfast_common::{Backoff, Incarnation};
use holdfast_control::poll_until;
use holdfast_proto::control::{RestoreVolumeRequest, RestoreVolumeResponse, Volume, VolumeState};
use holdfast_table::{Outline, Table as Metadata};
use tonic::Code;

use self::error::Result;
pub use self::error::{Error, Unusable};
pub use self::file::Export;
use self::holds::OpenHold;
pub use self::loss::Loss;
use crate::client::Admin;
use crate::error::Error as RequestError;
use crate::event::{Event, Observer};
use crate::table::Table;
use crate::volume::is_served;

/// How long an export is protected from repacking by default.
pub const DEFAULT_HOLD: Duration = Duration::from_secs(7 * 86_400);
/// Keeps repacking from freeing chunks between an import's check and its start. Each MiB of the table adds a second.
const CHECK_HOLD: Duration = Duration::from_secs(3600);
/// Longest wait for a fully imported table to be reported.
const ACTIVE_TIMEOUT: Duration = Duration::from_secs(30);
/// Longest wait for the first heartbeats of new metanodes.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(10);

/// Exports a volume's metadata, and returns its outline with the ID of its hold. If an explicit `hold` is refused, the export fails; if
/// the default one is, it is made without a hold. A zero duration asks for none.
pub async fn export(
    admin: &Admin,
    volume: &Volume,
    path: &Path,
    hold: Option<Duration>,
    observer: Observer<'_>,
) -> Result<(Outline, Option<u64>)> {
    let open = match hold.unwrap_or(DEFAULT_HOLD) {
        Duration::ZERO => None,
        duration => match OpenHold::open(admin, volume, duration).await {
            Err(Error::NoHold(reason)) if hold.is_none() => {
                observer(Event::Warning(format!("this export is not protected from repacking: {reason}")));
                None
            }
            open => Some(open?),
        },
    };
    let Some(mut open) = open else { return Ok((Box::pin(file::write(admin, path, volume, observer)).await?, None)) };
    let next_chunk = AtomicU64::new(0);
    let mut observer = |event: Event<'_>| match event {
        Event::Frozen(chunk) => next_chunk.store(chunk, Ordering::Relaxed),
        other => observer(other),
    };
    let written = tokio::select! {
        written = Box::pin(file::write(admin, path, volume, &mut observer)) => written,
        never = Box::pin(open.close_in_time(&next_chunk)) => match never {},
    };
    match written {
        Ok(outline) => {
            let id = open.close(outline.next_chunk).await;
            Ok((outline, Some(id.map_err(|error| Error::Unprotected(path.to_owned(), error.into()))?)))
        }
        Err(error) => {
            open.abandon().await;
            Err(error)
        }
    }
}

/// Exports the replica on metanode `from` of a volume that has lost its quorum.
pub async fn salvage(admin: &Admin, volume: &Volume, from: u64, path: &Path, observer: Observer<'_>) -> Result<Export> {
    if is_served(volume) {
        return Err(Error::NotLost(volume.name.clone(), volume.leader_node));
    }
    let replica = volume.metanodes.iter().find(|replica| replica.node == from && replica.alive);
    let replica = replica.ok_or_else(|| Error::NoSuchReplica(volume.name.clone(), from))?;
    Export::salvage(admin, path, &Volume { metanodes: vec![replica.clone()], ..volume.clone() }, observer).await
}

/// The replacement of a volume's metadata with an export.
pub struct Import<'a> {
    /// The cluster.
    pub admin: &'a Admin,
    /// The volume to restore.
    pub volume: &'a Volume,
    /// Fail if the volume has a leader again. For callers that could not check whether it is mounted.
    pub only_if_lost: bool,
    /// Proceed even if that destroys files which are unchanged since the export.
    pub discards_unchanged: bool,
}

impl Import<'_> {
    /// Finds the files that cannot be restored. Changes nothing.
    pub async fn check(&self, export: &Export, observer: Observer<'_>) -> Result<Loss> {
        Box::pin(Loss::find(self.admin, self.volume, &export.metadata, observer)).await
    }

    /// Fails if the import would be refused because of this loss.
    pub fn accept(&self, mut loss: Loss) -> Result<Loss> {
        loss.objection.take().filter(|_| !self.discards_unchanged).map_or(Ok(loss), |why| Err(Error::WouldDestroy(why)))
    }

    /// Checks again, since an earlier result may be stale, and imports. Returns the loss and the volume's new incarnation.
    pub async fn run(&self, export: Export, observer: Observer<'_>) -> Result<(Loss, u64)> {
        // A table that accepts no hold may be the reason for the import.
        let hold = if is_served(self.volume) { Box::pin(self.hold_for_check(&export)).await } else { None };
        let begun = Box::pin(self.discard_table(&export, observer)).await;
        if let Some(hold) = hold.filter(|_| begun.is_err()) {
            hold.abandon().await;
        }
        let (mut loss, empty) = begun?;
        let filled = Box::pin(self.fill(std::mem::take(&mut *loss.metadata), empty, observer)).await;
        Ok((loss, filled.map_err(|error| Error::Incomplete(self.volume.name.clone(), export.path, error.into()))?))
    }

    async fn hold_for_check(&self, export: &Export) -> Option<OpenHold> {
        let duration = CHECK_HOLD + Duration::from_secs(export.metadata.memory_bytes() >> 20);
        let mut hold = OpenHold::open(self.admin, self.volume, duration).await.ok()?;
        // If this fails, the hold still lasts up to two hours.
        let _ = hold.close(export.metadata.next_chunk()).await;
        Some(hold)
    }

    async fn discard_table(&self, export: &Export, observer: Observer<'_>) -> Result<(Loss, RestoreVolumeResponse)> {
        let loss = self.accept(self.check(export, observer).await?)?;
        let Volume { volume, incarnation, .. } = *self.volume;
        let request = RestoreVolumeRequest { volume, incarnation, only_if_lost: self.only_if_lost };
        let discard = || Box::pin(Table::discard(self.admin, &self.volume.name, || self.admin.restore_volume(request)));
        // Metanodes that were started for this restore may not have registered yet.
        let is_early = |error: &RequestError| matches!(error, RequestError::Volmgr(Code::FailedPrecondition, _));
        Ok((loss, discard.retry(Backoff::PROMPT.within(HEARTBEAT_TIMEOUT)).when(is_early).await?))
    }

    /// Sends all pieces to the empty table, and waits until the volume can be mounted.
    async fn fill(&self, mut copy: Metadata, empty: RestoreVolumeResponse, observer: Observer<'_>) -> Result<u64> {
        let volume = empty.volume.ok_or(RequestError::BadResponse("volume"))?;
        // Slots may have moved since the check.
        let (inventory, _) = loss::inventory(self.admin, &volume).await?;
        copy.reincarnate(Incarnation(volume.incarnation), &empty.groups, &inventory)
            .map_err(|error| Error::BadSnapshot(Unusable::Inconsistent(error.to_string())))?;
        drop(inventory);
        let (mut table, mut done_bytes) = (Table::of(self.admin, &volume)?, 0);
        for piece in copy.pieces() {
            let piece = piece.map_err(|error| Error::BadSnapshot(error.into()))?;
            done_bytes += piece.records.len() as u64;
            table.import(piece).await?;
            observer(Event::Imported(done_bytes));
        }
        let is_active = |it: &Volume| it.state() == VolumeState::Active;
        let last =
            poll_until(Backoff::PROMPT.within(ACTIVE_TIMEOUT), || self.admin.volume(&volume.name), is_active).await?;
        if is_active(&last) { Ok(volume.incarnation) } else { Err(Error::NotActive) }
    }
}
