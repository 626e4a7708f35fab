//! The snapshots that a volume keeps for one peer. Their origin is `replication:PEER:TOKEN`, and equal tokens mean equal trees.

use crate::catalog::{delete_snapshot, policy, retire, snapshots, take_snapshot};
use crate::error::{Error, Result};
use crate::job;
use holdfast_client::FileSystem;
use holdfast_common::InodeId;
use holdfast_proto::Origin;
use holdfast_proto::volume::Snapshot;

/// The token of a new replica's first snapshot, which the source does not have.
pub(super) const EMPTY: &str = "empty";

/// Identifies a volume across renames and changes of address.
pub(super) fn id_of(fs: &FileSystem) -> String {
    let (cluster, volume) = fs.identity();
    format!("{cluster}/{}", volume.0)
}

pub(super) fn token_of(snapshot: &Snapshot) -> &str {
    snapshot.origin.rsplit(':').next().unwrap_or_default()
}

pub(super) struct History<'a> {
    fs: &'a FileSystem,
    prefix: String,
}

impl<'a> History<'a> {
    pub(super) fn new(fs: &'a FileSystem, peer_id: &str) -> Self {
        Self { fs, prefix: format!("{peer_id}:") }
    }

    /// Newest first, without the retired ones.
    pub(super) async fn list(&self) -> Result<Vec<Snapshot>> {
        Ok(snapshots(self.fs)
            .await?
            .into_iter()
            .rev()
            .filter(|it| {
                !it.is_retired && matches!(it.origin(), Origin::Replication(it) if it.starts_with(&self.prefix))
            })
            .collect())
    }

    pub(super) async fn find(&self, token: &str) -> Result<Option<Snapshot>> {
        Ok(self.list().await?.into_iter().find(|it| token_of(it) == token))
    }

    /// The name is not the token, which a replica may have twice.
    pub(super) async fn take(&self, token: &str) -> Result<Snapshot> {
        take_snapshot(
            self.fs,
            InodeId::ROOT,
            &format!("replication-{}", job::token()),
            Origin::Replication(&format!("{}{token}", self.prefix)),
        )
        .await
    }

    /// Deletes a source's snapshots whose ids match. One that is held goes when its holds have ended.
    pub(super) async fn release(&self, matches: impl Fn(u64) -> bool) -> Result<()> {
        let released: Vec<_> = self.list().await?.into_iter().rev().filter(|it| matches(it.id)).collect();
        // A promoted replica may still have files open in the snapshot that it showed last.
        let shown = policy(self.fs).await?.replica.map(|it| it.shown);
        for snapshot in released {
            if shown != Some(snapshot.id) {
                match delete_snapshot(self.fs, &snapshot).await {
                    Ok(()) => continue,
                    Err(Error::Held(_)) => {}
                    Err(error) => return Err(error),
                }
            }
            retire(self.fs, &snapshot).await?;
        }
        Ok(())
    }

    /// Gives up a replica's snapshots before the shown one, except the newest `kept_count`. Open files keep theirs.
    pub(super) async fn retire_before(&self, shown: &Snapshot, kept_count: usize) -> Result<()> {
        let older: Vec<_> = self.list().await?.into_iter().filter(|it| it.id < shown.id).skip(kept_count).collect();
        for snapshot in older.into_iter().rev() {
            retire(self.fs, &snapshot).await?;
        }
        Ok(())
    }
}
