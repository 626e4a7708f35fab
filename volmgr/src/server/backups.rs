//! Scheduled backups of a running volume manager.

use holdfast_common::{Backoff, NodeId};
use std::error::Error;
use std::num::NonZero;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use holdfast_node::{Duties, Outcome, Periodic};
use holdfast_proto::duties::Duty;
use holdfast_proto::recovery::Backup;
use holdfast_serving::task::spawn_blocking;
use holdfast_storage::{create_directories, replace_file};
use tokio::task::block_in_place;

use super::issuing::Issuer;
use crate::backup::CheckedBackup;

const BACKUP: Duty = Duty::new("volmgr_backup", "scheduled backup");
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// A backup that takes longer is reported, because its file system may hang.
const WRITE_DEADLINE_MS: u64 = 120_000;

type Failure = Box<dyn Error + Send + Sync>;

/// Where and how often a volume manager backs up its replica.
#[derive(Clone, Debug)]
pub struct BackupSchedule {
    /// Volume managers and clusters can share it.
    pub directory: PathBuf,
    /// The time between two backups.
    pub interval: Duration,
    /// The number of this volume manager's backups that are kept.
    pub keep: NonZero<usize>,
}

impl BackupSchedule {
    /// The files with this prefix, oldest first. They are ordered by number, so that no clock decides which are deleted.
    fn files(&self, prefix: &str) -> std::io::Result<Vec<(u64, PathBuf)>> {
        let numbered = |entry: std::fs::DirEntry| {
            let number = entry.file_name().to_str()?.strip_prefix(prefix)?.strip_suffix(".backup")?.parse().ok()?;
            Some((number, entry.path()))
        };
        let mut files: Vec<_> = std::fs::read_dir(&self.directory)?.flatten().filter_map(numbered).collect();
        files.sort();
        Ok(files)
    }

    /// Writes a backup, and then deletes the oldest. The first of a process is skipped if a recent one has the same CA keys, so that
    /// restarts do not displace older backups. Returns the time until the next one.
    fn write(&self, node: NodeId, backup: &CheckedBackup, is_first: bool) -> Result<Duration, Failure> {
        create_directories(&self.directory)?;
        let prefix = format!("volmgr-{:.8}-{node}-", backup.cluster().to_string());
        let files = self.files(&prefix)?;
        let remaining = |(_, path): &(u64, PathBuf)| {
            let last = CheckedBackup::decode(&std::fs::read(path).ok()?).ok()?;
            let age = Duration::from_nanos(backup.time_ns().checked_sub(last.time_ns())?.try_into().ok()?);
            self.interval.checked_sub(age).filter(|_| last.record.ca_keys == backup.record.ca_keys)
        };
        if let Some(remaining) = files.last().filter(|_| is_first).and_then(remaining) {
            return Ok(remaining);
        }
        let number = files.last().map_or(0, |(number, _)| *number).checked_add(1).ok_or("no file number is left")?;
        replace_file(&self.directory.join(format!("{prefix}{number:08}.backup")), &backup.encode())?;
        files.iter().rev().skip(self.keep.get() - 1).try_for_each(|(_, path)| std::fs::remove_file(path))?;
        Ok(self.interval)
    }

    /// Never returns. A new CA is backed up at once, because earlier backups are useless when its rotation has finished.
    pub(super) async fn run(self, node: NodeId, issuer: Arc<Issuer>, duties: Duties) {
        let remedy =
            format!("make {} writable, and meanwhile run 'holdfast volmgr backup FILE'", self.directory.display());
        let retry = RETRY_INTERVAL.min(self.interval);
        let mut periodic = Periodic::new(&duties, self.interval).retrying(Backoff::new(retry, retry));
        let mut saved_authorities = None;
        periodic.set_pause(Some(POLL_INTERVAL));
        loop {
            let new_authority = async {
                tokio::time::sleep(RETRY_INTERVAL).await;
                while Some(issuer.core.authorities()) == saved_authorities {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
            };
            tokio::select! { _ = periodic.next_round() => {}, () = new_authority => {} }
            let authorities = issuer.core.authorities();
            let Some(machine) = issuer.core.current_replica().filter(|_| issuer.core.is_member()) else {
                periodic.set_pause(Some(POLL_INTERVAL));
                continue;
            };
            // A follower needs a moment to fetch a new CA key.
            if !block_in_place(|| issuer.peers.keys.has_all(&authorities)) {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            duties.expect(BACKUP, WRITE_DEADLINE_MS, &remedy);
            let (schedule, peers, is_first) = (self.clone(), Arc::clone(&issuer.peers), saved_authorities.is_none());
            let is_declared_open = issuer.core.is_declared_open.load(std::sync::atomic::Ordering::Relaxed);
            let write = move || -> Result<Duration, Failure> {
                let (state, time_ns) = (machine.state().to_snapshot().into(), holdfast_security::now_ns());
                let backup = Backup { state, time_ns, ca_keys: peers.keys.all()?, is_declared_open };
                schedule.write(node, &CheckedBackup::new(backup)?, is_first)
            };
            let mut pause = None;
            let work = async {
                pause = Some(spawn_blocking(write).await??);
                Ok::<_, Failure>(Outcome::Done)
            };
            periodic.run(BACKUP, &remedy, work).await;
            periodic.set_pause(pause);
            saved_authorities = Some(authorities);
        }
    }
}
