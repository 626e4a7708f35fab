//! Reads backups back, and compares them with the digests of their manifests. That needs no secret key.

use super::layout::{extended, part_keys};
use super::repository::TRANSFERS_MAX;
use super::{Round, now_s};
use crate::error::{Error, Result};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use holdfast_proto::backup::manifest::State;
use holdfast_proto::backup::{Manifest, Reading};
use std::time::{Duration, Instant};

const SAVE_INTERVAL: Duration = Duration::from_secs(2);

impl Round<'_> {
    /// Marks the backups of the latest chain that have lost a part, so that no new one follows them. A listing costs little.
    pub(super) async fn check_presence(&mut self) -> Result<()> {
        for manifest in self.chains.chain(self.chains.last_number()).unwrap_or_default() {
            if manifest.state() == State::Intact && !self.repository.has_parts(&manifest).await? {
                self.put_manifest(Manifest { state: State::Damaged.into(), ..manifest }).await?;
            }
        }
        Ok(())
    }

    /// Goes on until no check is due, or a backup is. Each call makes some progress.
    pub(super) async fn check(&mut self) -> Result<()> {
        let (mut state, begun_s) = (self.take_inventory().await?, now_s());
        while let Some((manifest, _)) =
            self.chains.next_check(self.schedule.check_period_s).filter(|it| it.1 <= begun_s)
        {
            let (mut manifest, begun) = (manifest.clone(), state.reading.take());
            let reading = begun.filter(|it| it.number == manifest.number);
            let reading = reading.unwrap_or(Reading { number: manifest.number, ..Reading::default() });
            let Some(is_intact) = self.read_back(&manifest, reading).await? else { break };
            self.verify_claim().await?;
            self.ledger.change(|state| state.reading = None).await?;
            manifest.set_state(if is_intact { State::Intact } else { State::Damaged });
            self.put_manifest(Manifest { checked_s: now_s().max(begun_s), ..manifest }).await?;
            if self.take_inventory().await?.is_due(now_s()) {
                break;
            }
        }
        Ok(())
    }

    /// Whether a backup is intact; `None` if the next backup is due first.
    async fn read_back(&self, manifest: &Manifest, mut reading: Reading) -> Result<Option<bool>> {
        let hash = async |key: String| {
            let Some(part) = self.repository.get(&key).await? else { return Ok(None) };
            self.rate.admit(part.len().try_into().unwrap_or(u32::MAX)).await;
            Ok::<_, Error>(Some(tokio::task::spawn_blocking(move || blake3::hash(&part)).await?))
        };
        let keys = part_keys(manifest).skip(reading.parts_count.try_into().unwrap_or(usize::MAX));
        let (mut hashes, mut saved_at) = (stream::iter(keys).map(hash).buffered(TRANSFERS_MAX), Instant::now());
        while let Some(hash) = hashes.try_next().await? {
            let Some(hash) = hash else { return Ok(Some(false)) };
            (reading.digest, reading.parts_count) = (extended(&reading.digest, hash), reading.parts_count + 1);
            if saved_at.elapsed() >= SAVE_INTERVAL {
                if self.ledger.change(|state| state.reading = Some(reading.clone())).await?.is_due(now_s()) {
                    return Ok(None);
                }
                saved_at = Instant::now();
            }
        }
        Ok(Some(reading.digest == manifest.digest))
    }
}
