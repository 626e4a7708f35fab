//! Replaces a log: sets the old one aside, and creates one whose only group starts from a given state.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use holdfast_common::{LogIndex, RaftGroupId, Term};
use holdfast_storage::{RealDirectory, create_directories, sync_parent};

use crate::config::{ExpectedLog, LOG_DIRECTORY, SNAPSHOT_DIRECTORY};
use crate::formatting::{format_log, options};
use crate::log::record::{GroupState, HardState, Record, SnapshotMark};
use crate::log::{Log, LogOptions};
use crate::machine::Snapshot;
use crate::members::{Members, Plan};
use crate::opening::log_error;
use crate::sabotage::Sabotage;
use crate::snapshot::{self, SnapshotHeader};
use crate::status::OpenError;

/// Large enough for the group's record.
const SEGMENT_BYTES: u32 = 64 << 10;

/// Creates a log below `directory` in which `group` has this state and the plan's voters, and returns its identity. The state is a
/// snapshot, so replicas that join later receive it with its members, whatever their founders. Durable when it returns. Blocks.
///
/// # Errors
/// As [`format_log`].
pub fn seed_log(directory: &Path, group: RaftGroupId, plan: Plan, state: &dyn Snapshot) -> Result<[u8; 16], OpenError> {
    let identity = format_log(directory)?;
    let io_error = |source| OpenError::Io { path: directory.to_owned(), source };
    let (index, term, file) = (LogIndex(1), Term(1), 1);
    let members = Members { voters: plan.voters, plan: plan.number, ..Members::default() };
    let (header, snapshots) = (SnapshotHeader { group, index, term, members }, directory.join(SNAPSHOT_DIRECTORY));
    create_directories(&snapshots).map_err(io_error)?;
    let bytes =
        snapshot::write(&RealDirectory::new(&snapshots), file, &header, state, Sabotage::None).map_err(io_error)?;

    let path = directory.join(LOG_DIRECTORY);
    let options = LogOptions { segment_bytes: SEGMENT_BYTES, ..options(identity, ExpectedLog::Identity(identity)) };
    let (mut log, _) =
        Log::open(Arc::new(RealDirectory::new(&path)), options).map_err(|error| log_error(&path, error))?;
    let state = GroupState {
        hard: HardState { term, vote: 0, commit: index },
        snapshot: SnapshotMark { index, term, file, bytes, reused_bytes: 0, dead_bytes: 0 },
        installed: true,
        earlier_count: 0,
        members: header.members,
    };
    let failed = |error: &dyn ToString| io_error(io::Error::other(error.to_string()));
    log.append(vec![Record::Group(group, state)]).map_err(|error| failed(&error))?;
    log.lack().map_or(Ok(()), |error| Err(failed(error)))?;
    log.sync().map_err(|error| failed(&error))?;
    Ok(identity)
}

/// Gives what is left of a log a name that nobody has; durable when it returns. `None` if nothing is left of it.
pub fn set_log_aside(consensus: &Path) -> io::Result<Option<PathBuf>> {
    // Directories that are empty, and only these, go.
    for empty in [consensus.join(LOG_DIRECTORY), consensus.join(SNAPSHOT_DIRECTORY), consensus.to_owned()] {
        let _ = std::fs::remove_dir(empty);
    }
    if consensus.symlink_metadata().is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
        return Ok(None);
    }
    let names = (1..).map(|number: u32| consensus.with_file_name(format!("consensus-lost-{number}")));
    let free = names.into_iter().find(|name| name.symlink_metadata().is_err());
    let aside = free.ok_or(io::ErrorKind::AlreadyExists)?;
    std::fs::rename(consensus, &aside)?;
    sync_parent(&aside)?;
    Ok(Some(aside))
}
