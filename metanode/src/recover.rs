//! A new log for a metanode that lost its own (R23, [decision 2](../../docs/internals/decisions/0002-membership.md)). The order is the promise:
//!
//! 1. the volume manager agrees that no replica which the node had is ever used again;
//! 2. `consensus`, the old log, gets the name `consensus-lost-1` (or 2, ...): nothing of it is deleted;
//! 3. a new log is made, and then the superblock names it.
//!
//! A death before the end leaves a node without its log, which begins again at 1. Its next start is assigned new replicas, which join as learners.

use crate::directory::{CONSENSUS_DIRECTORY, KIND};
use crate::server::{LostLog, StartError, with_log};
use holdfast_common::NodeId;
use holdfast_consensus::{ExpectedLog, examine_log, set_log_aside};
use holdfast_node::{NodeSuperblock, VolumeManager, claim, is_final};
use holdfast_proto::control::RenewRequest;
use holdfast_serving::task::spawn_blocking;
use holdfast_storage::DirectoryLock;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// Metanode that is to be brought back.
#[derive(Clone, Debug)]
pub struct RecoverConfig {
    /// Directory that was formatted for it and lost its log.
    pub directory: PathBuf,
    /// Volume managers, `HOST[:PORT][,HOST...]`.
    pub volmgr: String,
    /// Gives the old log up although some table has no majority without it.
    pub force: bool,
}

/// A metanode that may serve again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovered {
    /// Id that it keeps in the cluster.
    pub node: NodeId,
    /// Place of the old log; `None` if nothing was left of it.
    pub set_aside: Option<PathBuf>,
}

/// Reason why a metanode was not brought back.
#[derive(Debug, thiserror::Error)]
pub enum RecoverFailed {
    /// Its directory is not what it should be, or the volume manager refuses it for good.
    #[error(transparent)]
    Start(#[from] StartError),
    /// There is nothing to be brought back. Nothing was changed.
    #[error("the log of {} is intact: there is nothing to recover; start it with 'holdfast metanode serve'", .0.display())]
    Healthy(PathBuf),
    /// It never hosted a table. Nothing was changed.
    #[error("the metanode in {} never registered, so it has nothing to recover: remove the directory and format it again", .0.display())]
    Unregistered(PathBuf),
    /// Something has to happen elsewhere first. Nothing was changed here, and it is worth another try.
    #[error("{0}")]
    NotYet(String),
}

/// Tries once to give the metanode of a directory a new log for one that is gone, another or damaged. Must run inside a tokio runtime.
///
/// # Errors
/// [`RecoverFailed`].
pub async fn recover(config: RecoverConfig) -> Result<Recovered, RecoverFailed> {
    let RecoverConfig { directory, volmgr, force } = config;
    let security = holdfast_node::security::NodeSecurity::load(&directory).map_err(StartError::from)?;
    let volmgr = VolumeManager::remembered_in(&directory, &volmgr, security.keyring()).map_err(StartError::from)?;
    let home = directory.clone();
    let (identity, lock) = spawn_blocking(move || claim_lost(home, force)).await.map_err(StartError::from)??;
    let NodeSuperblock { cluster, node, generation, .. } = identity;
    match volmgr.renew(RenewRequest { cluster: cluster.to_string(), node: node.0, generation, force }).await {
        Ok(()) => {}
        Err(status) if is_final(&status) => return Err(StartError::Refused(status.message().to_owned()).into()),
        Err(status) => return Err(RecoverFailed::NotYet(status.message().to_owned())),
    }
    let renew = move || {
        let _lock = lock;
        let set_aside = set_log_aside(&directory.join(CONSENSUS_DIRECTORY)).map_err(StartError::io(&directory))?;
        // Of the two copies of a superblock the one with the higher generation counts.
        with_log(&directory, NodeSuperblock { generation: generation + 1, ..identity })?;
        Ok(Recovered { node, set_aside })
    };
    spawn_blocking(renew).await.map_err(StartError::from)?
}

/// Locks a directory whose log is lost. Blocks for as long as reading the log takes.
fn claim_lost(directory: PathBuf, force: bool) -> Result<(NodeSuperblock, DirectoryLock), RecoverFailed> {
    let (identity, lock) = claim::<LostLog>(&directory, KIND)?;
    if !identity.is_registered() {
        return Err(RecoverFailed::Unregistered(directory));
    }
    if !force && is_log_unmounted(&directory) {
        return Err(RecoverFailed::NotYet(format!(
            "{} seems to be on a file system that is not mounted; mount it, or run 'holdfast metanode recover --force' for a new log",
            directory.join(CONSENSUS_DIRECTORY).display()
        )));
    }
    let expected = identity.log.map_or(ExpectedLog::Any, ExpectedLog::Identity);
    match examine_log(&directory.join(CONSENSUS_DIRECTORY), expected) {
        Ok(()) => Err(RecoverFailed::Healthy(directory)),
        Err(error) if error.is_lost() => Ok((identity, lock)),
        Err(error) => Err(StartError::Open(error).into()),
    }
}

/// Whether the log's directory is a dangling link, or is empty and has another owner, as a bare mount point does.
fn is_log_unmounted(directory: &Path) -> bool {
    let log = directory.join(CONSENSUS_DIRECTORY);
    let Ok(found) = log.metadata() else { return log.is_symlink() };
    directory.metadata().is_ok_and(|home| home.uid() != found.uid())
        && log.read_dir().is_ok_and(|mut entries| entries.next().is_none())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unmounted_log_is_told_from_a_lost_one() {
        let temporary = tempfile::tempdir().unwrap();
        let (directory, target) = (temporary.path(), temporary.path().join("ssd"));
        assert!(!is_log_unmounted(directory));
        std::os::unix::fs::symlink(&target, directory.join(CONSENSUS_DIRECTORY)).unwrap();
        assert!(is_log_unmounted(directory));
        std::fs::create_dir(&target).unwrap();
        assert!(!is_log_unmounted(directory));
        std::os::unix::fs::chown(directory, Some(65534), None).unwrap();
        assert!(is_log_unmounted(directory));
    }
}
