//! Stops the volume managers of a group that a restore has replaced (decision 7).

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

use holdfast_node::{VolumeManager, blocking, superblock};
use holdfast_proto::cluster::VolmgrSuperblock;
use holdfast_security::now_ns;

use super::core::Core;
use super::peers::Peers;
use super::{KIND, StartError, home};
use crate::manager::FENCED;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(1);
/// How long the first start after a restore may pass other epochs.
const PASSING_PERIOD: Duration = Duration::from_secs(3600);
/// Ends the contest of two restores that were started at the same time.
const PASSES_MAX: u32 = 4;

/// The epoch with which a volume manager passes `seen`; `None` if it is fenced.
///
/// An epoch that is ahead of the clock was made by a wrong clock, or is judged by one, so it does not show which restore is the later.
/// Then the one that has just been started wins.
fn passing_epoch(record: &VolmgrSuperblock, uptime: Duration, now_ns: i64, seen: u64) -> Option<u64> {
    let is_first_start = record.restored_generation != 0 && record.generation - 1 == record.restored_generation;
    let is_ahead = seen > u64::try_from(now_ns).unwrap_or(0);
    // Two restores that pass the same epoch must not arrive at the same one.
    seen.checked_add(1 + record.epoch % 1_000_000_000).filter(|_| is_first_start && is_ahead && uptime < PASSING_PERIOD)
}

/// Tells former members of this group's epoch. Returns, with the reason to stop, when a later epoch has been seen and recorded.
pub(super) async fn run(
    directory: PathBuf,
    record: VolmgrSuperblock,
    core: Arc<Core>,
    peers: Arc<Peers>,
    others: VolumeManager,
) -> String {
    let (started, mut passes_count) = (Instant::now(), 0);
    loop {
        let own = peers.me.epoch.load(SeqCst);
        let seen = later_epoch(own, &core, &peers, &others).await;
        let passing = passing_epoch(&record, started.elapsed(), now_ns(), seen)
            .filter(|_| passes_count < PASSES_MAX && core.is_alone());
        let (epoch, fenced_by) = passing.map_or((own, seen), |epoch| (epoch, 0));
        let recorded = blocking(&directory, move |directory| {
            Ok(superblock::write(directory, KIND, &VolmgrSuperblock { epoch, fenced_by, ..home::read(directory)? })?)
        });
        let recorded = recorded.await.map_err(StartError::from).flatten();
        let recorded = recorded.inspect_err(|error| tracing::error!(%error, "cannot record a later epoch"));
        if passing.is_none() || recorded.is_err() {
            return FENCED.to_owned();
        }
        tracing::warn!("an earlier restore is dated in the future; this one replaces it");
        core.set_epoch(epoch);
        peers.me.epoch.store(epoch, SeqCst);
        others.set_epoch(epoch);
        passes_count += 1;
    }
}

/// Announces the epoch `own` until a later one is seen.
async fn later_epoch(own: u64, core: &Core, peers: &Peers, others: &VolumeManager) -> u64 {
    let announce = async {
        loop {
            peers.announce_epoch(core.former_addresses(others.known().all())).await;
            tokio::time::sleep(ANNOUNCE_INTERVAL).await;
        }
    };
    let seen = async {
        loop {
            match peers.seen_epoch.load(SeqCst).max(core.fenced_by().unwrap_or(0)) {
                epoch if epoch > own => return epoch,
                _ => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    };
    tokio::select! {
        never = announce => never,
        epoch = seen => epoch,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_fresh_restore_passes_an_epoch_and_only_one_from_the_future() {
        let start = |restored_generation, generation| VolmgrSuperblock {
            epoch: 10,
            restored_generation,
            generation,
            ..Default::default()
        };
        assert!(passing_epoch(&start(4, 5), Duration::ZERO, 20, 30) > Some(30));
        assert_eq!(passing_epoch(&start(4, 5), Duration::ZERO, 20, 15), None);
        assert_eq!(passing_epoch(&start(4, 5), PASSING_PERIOD, 20, 30), None);
        assert_eq!(passing_epoch(&start(4, 6), Duration::ZERO, 20, 30), None);
        assert_eq!(passing_epoch(&start(0, 1), Duration::ZERO, 20, 30), None);
    }
}
