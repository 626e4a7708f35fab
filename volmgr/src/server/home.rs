//! The volume manager's directory while it serves.

use std::fmt;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use holdfast_common::ClusterId;
use holdfast_node::superblock::{self, Copies, SuperblockError};
use holdfast_node::{HomeLost, check_home, locate, look_at_home};
use holdfast_proto::cluster::{Home, VolmgrSuperblock};
use tokio::time::MissedTickBehavior;

use super::{KIND, cluster_id};

/// Interval at which it looks, about that of the heartbeats with which nodes look at theirs.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// One start of one cluster's volume manager.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Start {
    pub(super) cluster: ClusterId,
    generation: u64,
}

impl fmt::Display for Start {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "generation {} of the volume manager of cluster {}", self.generation, self.cluster)
    }
}

impl Start {
    /// # Errors
    /// The superblock names no cluster.
    pub(super) fn of(directory: &Path, record: &VolmgrSuperblock) -> Result<Self, SuperblockError> {
        Ok(Self { cluster: cluster_id(directory, record)?, generation: record.generation })
    }

    fn read_copies(directory: &Path) -> Result<Copies<Self>, SuperblockError> {
        read_copies(directory)?.try_map(|record| Self::of(directory, &record))
    }
}

/// The superblock of a volume manager's directory.
///
/// # Errors
/// [`SuperblockError`].
pub(super) fn read(directory: &Path) -> Result<VolmgrSuperblock, SuperblockError> {
    Ok(read_copies(directory)?.newest)
}

pub(super) fn read_copies(directory: &Path) -> Result<Copies<VolmgrSuperblock>, SuperblockError> {
    // Of two copies the later one counts.
    superblock::read_copies(directory, KIND, |record: &VolmgrSuperblock| record.generation)
}

/// Tells a directory from its copies: no tool copies a birth time, and a cloned drive has another serial number. Blocks.
pub(super) fn identify(directory: &Path) -> Option<Home> {
    let metadata = directory.metadata().ok()?;
    let age = metadata.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    let born_ns = age.and_then(|it| u64::try_from(it.as_nanos()).ok()).filter(|it| *it != 0);
    Some(Home { directory: born_ns.unwrap_or_else(|| metadata.ino()), serials: locate(directory).serial })
}

/// Looks again and again; returns only when the directory was removed or replaced, or cannot be read.
pub(super) async fn lost(start: &Start, directory: &Path) -> HomeLost {
    let mut interval = tokio::time::interval(LOOK_INTERVAL);
    // A disk that hangs is not looked at many times at once afterwards.
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        interval.tick().await;
        let (mine, directory) = (start.clone(), directory.to_owned());
        let look = look_at_home(move || check_home(&directory, &mine, Start::read_copies(&directory)));
        if let Err(why) = look.await {
            return why;
        }
    }
}
