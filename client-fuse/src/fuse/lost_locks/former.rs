//! Finds the locks that former mounts at this place have lost, or may have lost, and whose files are still open.

use super::processes::{self, Descriptor};
use super::record::{Follower, Records, Standing};
use crate::mountinfo::Device;
use crate::patience::is_disconnected;
use crate::proc;
use holdfast_common::clock;
use std::collections::BTreeSet;
use std::io;
use std::time::{Duration, Instant};

/// A former mount that was detached can die at any time. Others get its locks only after its session's timeout, which is longer.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);
/// One pass over the processes can miss a holder that forks and exits.
const PASSES_COUNT: usize = 2;

struct DeadMount {
    device: Device,
    inodes: BTreeSet<u64>,
    /// A descriptor of one of them. While it is open, there is no need to search for others.
    witness: Descriptor,
}

/// Locked files, by device and inode number.
#[derive(Default)]
pub(super) struct FormerLocks {
    pub(super) lost: Vec<(Device, u64)>,
    pub(super) doubted: Vec<(Device, u64)>,
}

pub(super) struct FormerMounts {
    pub(super) records: Records,
    dead: Vec<DeadMount>,
    /// Those that are detached, or in another mount namespace. Their records are read before every change.
    living: Vec<Follower>,
    searched_at: Option<Instant>,
}

impl FormerMounts {
    pub(super) fn new(records: Records) -> Self {
        Self { records, dead: Vec::new(), living: Vec::new(), searched_at: None }
    }

    /// `own` is the device of this mount.
    pub(super) fn locks(&mut self, own: Option<Device>) -> FormerLocks {
        let count = self.dead.len();
        self.dead.retain(|mount| mount.witness.is_open());
        if self.dead.len() < count
            || !self.living.iter().all(Follower::has_writer)
            || self.searched_at.is_none_or(|at| at.elapsed() >= SEARCH_INTERVAL)
        {
            self.search();
            // Afterwards, because the search waits for a new worker, which begins another record.
            self.living = self.records.written().filter(|it| Some(it.device) != own).collect();
            self.searched_at = Some(Instant::now());
        }
        let mut locks = FormerLocks::default();
        locks.lost.extend(self.dead.iter().flat_map(|mount| mount.inodes.iter().map(|inode| (mount.device, *inode))));
        for record in &self.living {
            for (inode, standing) in record.not_held(clock::now_ns()) {
                if standing == Standing::Lost { &mut locks.lost } else { &mut locks.doubted }
                    .push((record.device, inode));
            }
        }
        locks
    }

    fn search(&mut self) {
        for (record, device, inodes) in self.records.abandoned() {
            if self.dead.iter().any(|mount| mount.device == device) {
                continue;
            }
            match examine(device, &inodes) {
                Ok(Some(mount)) => self.dead.push(mount),
                Ok(None) => _ = std::fs::remove_file(record),
                Err(error) => tracing::debug!(%error, "a former mount does not answer"),
            }
        }
    }
}

/// `None` if the record is obsolete: the files are closed, the mount has a new worker, or another file system has its device number.
fn examine(device: Device, locked: &BTreeSet<u64>) -> io::Result<Option<DeadMount>> {
    if locked.is_empty() {
        return Ok(None);
    }
    for _ in 0..PASSES_COUNT {
        let of = |process| processes::descriptors(process, device, |inode| locked.contains(&inode));
        let open = Vec::from_iter(proc::processes().filter_map(of).flatten());
        let inodes = open.iter().map(|it| it.inode).collect();
        for witness in open {
            if is_disconnected(&witness.path).ok_or(io::ErrorKind::TimedOut)? {
                return Ok(Some(DeadMount { device, inodes, witness }));
            }
        }
    }
    Ok(None)
}
