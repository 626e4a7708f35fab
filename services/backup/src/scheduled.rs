//! Backups on a schedule, to an object store ([decision 43](../../../docs/internals/decisions/0043-scheduled-backups.md)).
//!
//! The volume's policy has the state of the work, so that any volume manager can continue it. The bucket has all that a restore needs.

mod chains;
mod checking;
mod keys;
mod layout;
mod ledger;
mod repository;
mod upload;
mod uploading;

pub use chains::{Chains, Health};
pub use keys::Keys;
pub use layout::{Entry, decode_manifest, parse_manifest_key};
pub use repository::Repository;

use self::ledger::Ledger;
use crate::error::{Error, Result};
use holdfast_admin::Admin;
use holdfast_client::FileSystem;
use holdfast_mirror::{Job, delete_snapshot, retire, snapshots};
use holdfast_objects::{Claim, CloudBucket};
use holdfast_proto::Origin;
use holdfast_proto::backup::manifest::State;
use holdfast_proto::backup::{Backups, Manifest, Schedule};
use holdfast_proto::control::Volume;
use holdfast_security::now_s;
use std::sync::Arc;

/// Does the work that is due for a volume: a backup, the deletion of expired ones, and checks until the next backup is due.
/// It can be dropped or repeated at any point. Fails with [`Error::Replaced`] if another call has taken over.
pub async fn run(admin: &Admin, fs: &FileSystem, volume: &Volume) -> Result<()> {
    let (ledger, state) = Ledger::take_over(fs).await?;
    let schedule = state.schedule.clone().ok_or(Error::Replaced)?;
    let store = admin.opened_store(&schedule.store).await.map_err(|it| Error::StoreSettings(Box::new(it)))?;
    let claim = Claim { cluster: volume.cluster.clone(), store: store.id, owner: store.owner };
    let repository = Repository::new(Arc::new(CloudBucket::new(&store)?));
    let rate = Job::new(store.policy.map_or(0, |it| it.bytes_per_s));
    let mut round =
        Box::new(Round { fs, volume, ledger, schedule, repository, claim, rate, chains: Chains::default() });
    round.verify_claim().await?;
    round.chains = round.repository.chains_of(volume.volume).await?;
    if state.running.is_some() || state.is_due(now_s()) {
        Box::pin(round.check_presence()).await?;
        Box::pin(round.back_up(state)).await?;
    }
    round.take_inventory().await?;
    Box::pin(round.prune()).await?;
    Box::pin(round.check()).await
}

/// Deletes the snapshots of scheduled backups, except those that are kept. One that is held goes when it is released.
pub async fn delete_snapshots(fs: &FileSystem, keeps: impl Fn(u64) -> bool) -> Result<()> {
    for snapshot in snapshots(fs).await?.iter().filter(|it| it.origin() == Origin::Backup && !keeps(it.id)) {
        match delete_snapshot(fs, snapshot).await {
            Err(holdfast_mirror::Error::Held(_)) => retire(fs, snapshot).await?,
            outcome => outcome?,
        }
    }
    Ok(())
}

struct Round<'a> {
    fs: &'a FileSystem,
    volume: &'a Volume,
    ledger: Ledger<'a>,
    schedule: Schedule,
    repository: Repository,
    claim: Claim,
    rate: Job,
    chains: Chains,
}

impl Round<'_> {
    /// Without the claim, the absence of an object says nothing. With another owner, this cluster is a copy.
    async fn verify_claim(&self) -> Result<()> {
        if self.claim.verify(self.repository.bucket()).await? { Ok(()) } else { Err(Error::ReadOnlyStore) }
    }

    async fn put_manifest(&mut self, manifest: Manifest) -> Result<()> {
        self.repository.put_manifest(&manifest).await?;
        self.chains.insert(manifest);
        Ok(())
    }

    async fn take_inventory(&self) -> Result<Backups> {
        let inventory = self.chains.inventory(self.schedule.check_period_s);
        self.ledger.change(|state| state.inventory = Some(inventory)).await
    }

    /// A manifest says that it has expired while its parts go, so that no interruption leaves a backup that only seems whole.
    async fn prune(&mut self) -> Result<()> {
        for manifest in self.chains.expired(self.schedule.keep_count) {
            self.verify_claim().await?;
            self.ledger.read().await?;
            self.put_manifest(Manifest { state: State::Expired.into(), ..manifest.clone() }).await?;
            self.repository.delete(&manifest).await?;
            self.chains.remove(manifest.number);
        }
        Ok(())
    }
}
