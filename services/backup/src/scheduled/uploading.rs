//! One backup, from its snapshot to its manifest.
//!
//! The ledger says that it is complete before the manifest is written, so that all attempts write the same one.

use super::keys::{encrypt, fingerprint};
use super::layout::{VERSION, extended, part_key};
use super::repository::TRANSFERS_MAX;
use super::upload::{Part, cut};
use super::{Round, delete_snapshots, now_s};
use crate::create::Backup;
use crate::error::{Error, Result};
use crate::files::Destination;
use crate::progress::{Progress, Totals};
use bytes::Bytes;
use futures::future::try_join;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use holdfast_common::InodeId;
use holdfast_mirror::{snapshots, take_snapshot};
use holdfast_proto::Origin;
use holdfast_proto::backup::{Backups, Manifest, Run, Running};
use holdfast_proto::volume::Snapshot;
use std::cell::RefCell;
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::mpsc::Receiver;

const SAVE_INTERVAL: Duration = Duration::from_secs(2);
/// Each takes up to 20 bytes of the volume's policy.
const RUNS_MAX: usize = 2000;

/// The time tells apart what an imported table numbers alike.
fn snapshot_of<'a>(manifest: &Manifest, all: &'a [Snapshot]) -> Option<&'a Snapshot> {
    all.iter().find(|it| (it.id, it.created_ns) == (manifest.snapshot, manifest.created_ns))
}

impl Round<'_> {
    pub(super) async fn back_up(&mut self, state: Backups) -> Result<()> {
        let all = snapshots(self.fs).await?;
        if let Some(running) = state.running.clone().filter(|it| it.is_complete || self.can_continue(it, &all)) {
            // A lost file stays lost in its snapshot, also after it has been restored.
            let is_stalled = state.is_requested || now_s().abs_diff(running.advanced_s) >= self.schedule.period_s;
            match Box::pin(self.finish(running)).await {
                Err(error) if matches!(error, Error::NotResumable) || (error.is_of_file() && is_stalled) => {}
                outcome => return outcome,
            }
        }
        let running = Box::pin(self.begin(&state, &all)).await?;
        Box::pin(self.finish(running)).await
    }

    async fn finish(&mut self, mut running: Running) -> Result<()> {
        if !running.is_complete {
            let latest = RefCell::new(running);
            let outcome = Box::pin(self.transfer(&latest)).await;
            running = Running { is_complete: outcome.is_ok(), ..latest.into_inner() };
            let saved = self.save(&running).await;
            outcome.and(saved)?;
        }
        self.publish(running).await
    }

    fn can_continue(&self, running: &Running, all: &[Snapshot]) -> bool {
        running.checkpoint.is_some()
            && running.manifest.as_ref().is_some_and(|it| {
                it.number > self.chains.last_number()
                    && it.key == fingerprint(&self.schedule.recipient)
                    && it.runs.len() < RUNS_MAX
                    && snapshot_of(it, all).is_some()
                    && it.base == self.base(all).map_or(0, |(number, _)| number)
            })
    }

    /// The backup that the next one follows, with its snapshot.
    fn base<'a>(&self, all: &'a [Snapshot]) -> Option<(u64, &'a Snapshot)> {
        let base = self.chains.base(self.schedule.chain_length, fingerprint(&self.schedule.recipient))?;
        Some((base.number, snapshot_of(base, all)?))
    }

    async fn begin(&self, state: &Backups, all: &[Snapshot]) -> Result<Running> {
        let (base, begun_s) = (self.base(all), now_s());
        // A job that has been replaced must not delete the snapshot of its successor.
        self.ledger.read().await?;
        delete_snapshots(self.fs, |id| base.is_some_and(|(_, it)| it.id == id) || all.iter().all(|it| it.id != id))
            .await?;
        let number = state.last_number.max(self.chains.last_number()) + 1;
        let taken = snapshots(self.fs).await?;
        let names =
            (1..).map(|count| if count == 1 { format!("backup-{number}") } else { format!("backup-{number}-{count}") });
        let name = names.into_iter().find(|name| taken.iter().all(|it| it.name != *name)).expect("it has no end");
        let snapshot = Box::pin(take_snapshot(self.fs, InodeId::ROOT, &name, Origin::Backup)).await?;
        let manifest = Manifest {
            version: VERSION,
            volume: self.volume.volume,
            volume_name: self.volume.name.clone(),
            number,
            base: base.map_or(0, |(number, _)| number),
            snapshot: snapshot.id,
            created_ns: snapshot.created_ns,
            key: fingerprint(&self.schedule.recipient),
            ..Manifest::default()
        };
        let running = Running { manifest: Some(manifest), begun_s, advanced_s: begun_s, ..Running::default() };
        let saved = self.ledger.change(|it| (it.running, it.is_requested) = (Some(running.clone()), false)).await;
        // If the schedule has been removed, no later attempt would delete it.
        if matches!(saved, Err(Error::Replaced)) {
            delete_snapshots(self.fs, |id| id != snapshot.id).await?;
        }
        saved.map(|_| running)
    }

    async fn save(&self, running: &Running) -> Result<()> {
        self.ledger.change(|state| state.running = Some(running.clone())).await.map(drop)
    }

    /// Stores the parts that are missing.
    async fn transfer(&self, latest: &RefCell<Running>) -> Result<()> {
        let Running { manifest, checkpoint, .. } = latest.borrow().clone();
        let all = snapshots(self.fs).await?;
        let manifest = manifest.ok_or(Error::NotResumable)?;
        let snapshot = snapshot_of(&manifest, &all).ok_or(Error::NotResumable)?;
        let base = self.base(&all).filter(|(number, _)| *number == manifest.base).map(|(_, it)| it);
        if base.is_some() != (manifest.base != 0) {
            return Err(Error::NotResumable);
        }
        let totals = checkpoint.as_ref().map(|it| Totals { files_count: it.files_count, data_bytes: it.data_bytes });
        let (done, (output, parts)) =
            (Progress::from_totals(totals.unwrap_or_default()), cut(checkpoint, manifest.parts_count()));
        let (source, async_dirs) = (self.volume.name.clone(), self.volume.async_dirs);
        let backup = Backup { fs: self.fs, source, snapshot, path: Bytes::new(), base, async_dirs };
        let writing = backup.write(Destination::Upload(output), done.clone());
        tokio::select! {
            ended = try_join(Box::pin(self.upload(parts, &manifest, latest)), writing) => ended?,
            Err(error) = Box::pin(self.keep_saving(latest)) => return Err(error),
        };
        let (Totals { files_count, data_bytes }, mut running) = (done.totals(), latest.borrow_mut());
        running.manifest.iter_mut().for_each(|it| (it.files_count, it.data_bytes) = (files_count, data_bytes));
        Ok(())
    }

    /// The last part leaves no checkpoint, because nothing can follow it.
    async fn upload(&self, mut parts: Receiver<Part>, manifest: &Manifest, latest: &RefCell<Running>) -> Result<()> {
        let attempt = self.ledger.attempt;
        let store = async |(index, Part { bytes, checkpoint, is_last })| {
            self.rate.admit(bytes.len().try_into().unwrap_or(u32::MAX)).await;
            let recipient = self.schedule.recipient.clone();
            let seal = move || encrypt(&recipient, bytes).map(|it| (blake3::hash(&it), it));
            let (hash, stored) = tokio::task::spawn_blocking(seal).await??;
            self.repository.put(&part_key(manifest, index, attempt), stored.clone()).await?;
            Ok::<_, Error>((hash, stored.len() as u64, checkpoint.filter(|_| !is_last)))
        };
        let numbered = stream::iter(manifest.parts_count()..).zip(stream::poll_fn(|context| parts.poll_recv(context)));
        let mut stored = numbered.map(store).buffered(TRANSFERS_MAX);
        while let Some((hash, stored_bytes, checkpoint)) = stored.try_next().await? {
            let running = &mut *latest.borrow_mut();
            let manifest = running.manifest.get_or_insert_default();
            match manifest.runs.last_mut().filter(|it| it.attempt == attempt) {
                Some(run) => run.parts_count += 1,
                None => manifest.runs.push(Run { attempt, parts_count: 1 }),
            }
            (manifest.digest, manifest.stored_bytes) =
                (extended(&manifest.digest, hash), manifest.stored_bytes + stored_bytes);
            (running.checkpoint, running.advanced_s) = (checkpoint, now_s());
        }
        Ok(())
    }

    /// Ends when another attempt has taken over.
    async fn keep_saving(&self, latest: &RefCell<Running>) -> Result<Infallible> {
        loop {
            tokio::time::sleep(SAVE_INTERVAL).await;
            let (saved, running) = (self.ledger.read().await?.running, latest.borrow().clone());
            if running.checkpoint.is_some() && saved.as_ref() != Some(&running) {
                self.save(&running).await?;
            }
        }
    }

    async fn publish(&mut self, Running { manifest, begun_s, .. }: Running) -> Result<()> {
        let manifest = manifest.ok_or(Error::NotResumable)?;
        let (number, snapshot) = (manifest.number, manifest.snapshot);
        self.verify_claim().await?;
        self.put_manifest(manifest.clone()).await?;
        self.repository.delete_strays(&manifest).await?;
        delete_snapshots(self.fs, |id| id >= snapshot).await?;
        let inventory = Some(self.chains.inventory(self.schedule.check_period_s));
        let finish = |state: &mut Backups| {
            (state.running, state.begun_s, state.last_number, state.inventory) = (None, begun_s, number, inventory);
        };
        self.ledger.change(finish).await.map(drop)
    }
}
