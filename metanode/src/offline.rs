//! Reads a volume's table from the directory of a metanode that is not running.

use std::path::Path;

use holdfast_common::{ClusterId, LogIndex, VolumeId};
use holdfast_consensus::{ExpectedLog, OpenError, Rebuilt, StoredGroup, read_groups};
use holdfast_node::NodeSuperblock;
use holdfast_storage::{DirectoryLock, LockError};

use crate::directory::{CONSENSUS_DIRECTORY, KIND};
use crate::machine::{TableMachine, volume_of};
use crate::server::StartError;
use holdfast_table::Table;

/// Selects one of a metanode's volumes.
#[derive(Clone, Copy, Debug)]
pub enum StoredVolume<'a> {
    /// By its name at the requested index. Every table is read to find it.
    Name(&'a str),
    /// By its ID.
    Id(VolumeId),
}

/// A table that was rebuilt from a replica's files.
pub struct StoredTable {
    /// The metanode's cluster.
    pub cluster: ClusterId,
    /// The table after the entry `index`.
    pub table: Table,
    /// The last entry that was applied.
    pub index: LogIndex,
    /// The earliest index that this replica can provide.
    pub first_index: LogIndex,
    /// The last entry in its log.
    pub last_index: LogIndex,
    /// The failure of the entry after `index`, if that ended the replay.
    pub failure: Option<String>,
}

/// Why a table cannot be read offline.
#[derive(Debug, thiserror::Error)]
pub enum OfflineError {
    /// The directory is in use, damaged, or not a metanode's.
    #[error(transparent)]
    Directory(#[from] StartError),
    /// The volume is not among these replicas.
    #[error("this metanode has no usable replica of that volume{}", listed(.0))]
    NoSuchVolume(Vec<String>),
    /// Several of these replicas have the name, because the metanode missed a deletion or a rename.
    #[error("several volumes have had that name; select one with --id{}", listed(.0))]
    Ambiguous(Vec<String>),
    /// These replicas cannot be replayed.
    #[error("this metanode has unusable replicas{}", listed(.0))]
    Unreadable(Vec<String>),
    /// The index is not within these bounds.
    #[error("this replica can be exported only up to an index from {0} to {1}")]
    NoSuchIndex(LogIndex, LogIndex),
}

fn listed(replicas: &[String]) -> String {
    replicas.iter().flat_map(|replica| ["\n  ", replica]).collect()
}

/// Replays a volume's log up to `last`, or to its end, stopping before an entry that fails. Changes nothing. Blocks.
///
/// # Errors
/// [`OfflineError`].
pub fn read_table(
    directory: &Path,
    volume: StoredVolume<'_>,
    last: Option<LogIndex>,
) -> Result<StoredTable, OfflineError> {
    let (cluster, groups, _lock) = open(directory)?;
    let (group, rebuilt) = find(&groups, volume, last)?;
    let (first_index, last_index) = (group.first_index(), group.last_index());
    if last.is_some_and(|last| last < first_index || last > last_index) {
        return Err(OfflineError::NoSuchIndex(first_index, last_index));
    }
    let (table, failure) = (rebuilt.state.table().clone(), rebuilt.failure.map(|reason| reason.to_string()));
    Ok(StoredTable { cluster, table, index: rebuilt.index, first_index, last_index, failure })
}

/// The name of a volume whose replica in this directory has Object Locks in force. Replays every table, and changes nothing. Blocks.
///
/// # Errors
/// No such volume was found, and the directory or one of its replicas cannot be read.
pub fn find_locked_volume(directory: &Path) -> Result<Option<String>, OfflineError> {
    let (_, groups, _lock) = match open(directory) {
        Err(OfflineError::Directory(StartError::Open(OpenError::Missing { .. }))) => return Ok(None),
        opened => opened?,
    };
    let mut unreadable = Vec::new();
    for group in &groups {
        match group.replay(group.last_index(), TableMachine::default) {
            Ok(rebuilt) if rebuilt.state.table().locked_count() > Some(0) => {
                return Ok(Some(rebuilt.state.table().configuration().map(|it| it.name.clone()).unwrap_or_default()));
            }
            Ok(_) => {}
            Err(error) => unreadable.push(format!("ID {}: {error}", volume_of(group.id()))),
        }
    }
    if unreadable.is_empty() { Ok(None) } else { Err(OfflineError::Unreadable(unreadable)) }
}

fn open(directory: &Path) -> Result<(ClusterId, Vec<StoredGroup>, Option<DirectoryLock>), OfflineError> {
    let identity = NodeSuperblock::read(directory, KIND).map_err(StartError::from)?;
    let lock = match DirectoryLock::acquire(directory) {
        // No metanode runs on a disk that has become read-only.
        Err(LockError::Io { source, .. }) if source.kind() == std::io::ErrorKind::ReadOnlyFilesystem => None,
        lock => Some(lock.map_err(StartError::from)?),
    };
    let expected = identity.log.map_or(ExpectedLog::Any, ExpectedLog::Identity);
    let groups = read_groups(&directory.join(CONSENSUS_DIRECTORY), expected).map_err(StartError::Open)?;
    Ok((identity.cluster, groups, lock))
}

/// Finds the volume's latest incarnation. No entry after `last` is applied, because it might hang or abort the process.
fn find<'a>(
    groups: &'a [StoredGroup],
    wanted: StoredVolume<'_>,
    last: Option<LogIndex>,
) -> Result<(&'a StoredGroup, Rebuilt<TableMachine>), OfflineError> {
    let (mut found, mut seen) = (None::<(&StoredGroup, _)>, Vec::new());
    for group in groups {
        let id = volume_of(group.id());
        if matches!(wanted, StoredVolume::Id(other) if other != id) {
            continue;
        }
        let rebuilt = match group.replay(last.unwrap_or(group.last_index()), TableMachine::default) {
            Ok(rebuilt) => rebuilt,
            Err(error) => {
                seen.push(format!("ID {id}: {error}"));
                continue;
            }
        };
        let Some(configuration) = rebuilt.state.table().configuration() else {
            seen.push(format!("ID {id}: empty at index {}", rebuilt.index));
            continue;
        };
        seen.push(format!("ID {id}: '{}'", configuration.name));
        if matches!(wanted, StoredVolume::Name(name) if name != configuration.name) {
            continue;
        }
        if found.replace((group, rebuilt)).is_some_and(|(other, _)| volume_of(other.id()) != id) {
            return Err(OfflineError::Ambiguous(seen));
        }
    }
    found.ok_or(OfflineError::NoSuchVolume(seen))
}
