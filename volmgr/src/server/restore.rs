//! Makes a stopped volume manager the only member of a new group, from a backup or from its own log (decision 7).
//!
//! The superblock is written last. Until then the directory does not start, and the same command can be repeated.

use std::fs::Permissions;
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, lchown};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use holdfast_common::{ClusterId, NodeId};
use holdfast_consensus::{ExpectedLog, OpenError, read_groups, seed_log, set_log_aside};
use holdfast_node::security::{declare_open, enroll, is_declared_open};
use holdfast_node::superblock::{self, SuperblockError};
use holdfast_proto::cluster::VolmgrSuperblock;
use holdfast_proto::control::Role;
use holdfast_proto::recovery::Backup;
use holdfast_proto::security::NodeGrant;
use holdfast_proto::security::claims::Grant;
use holdfast_security::CredentialError;
use holdfast_security::now_ns;
use holdfast_storage::{DirectoryLock, LockError, create_directories, replace_file, sync_parent};

use super::{CONSENSUS_DIRECTORY, KIND, KeyStore, home, node_of};
use crate::backup::{BackupError, CheckedBackup};
use crate::machine::{ClusterMachine, Frozen};
use crate::state::{VOLMGR_GROUP, VOLMGR_NODE};

/// Holds the state while the log is being replaced.
const UNFINISHED_FILE: &str = "unfinished.backup";

/// The reason why a volume manager was not restored.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs)]
pub enum RestoreFailed {
    #[error(transparent)]
    Superblock(#[from] SuperblockError),
    #[error("{0}; stop the volume manager first")]
    Lock(LockError),
    #[error(transparent)]
    Log(#[from] OpenError),
    #[error(transparent)]
    Backup(#[from] BackupError),
    #[error(transparent)]
    Credential(#[from] CredentialError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the backup belongs to cluster {0}, and the directory to another; nothing was changed")]
    OtherCluster(ClusterId),
    #[error("the directory is neither empty nor that of a volume manager; nothing was changed")]
    NotEmpty,
}

/// The result of a restore.
#[derive(Debug)]
pub struct Restored {
    /// The id of the only member.
    pub node: NodeId,
    /// The volume managers that may no longer take part.
    pub fenced: Vec<NodeId>,
    /// Where the former log is kept.
    pub set_aside: Option<PathBuf>,
}

/// The locked directory of a volume manager that does not run. Every method blocks.
pub struct StoppedVolmgr {
    directory: PathBuf,
    record: VolmgrSuperblock,
    /// The user and group who run it.
    owner: (u32, u32),
    _lock: DirectoryLock,
}

impl StoppedVolmgr {
    /// Locks a directory. With `may_be_new`, it may be missing, empty, or have a damaged superblock.
    pub fn open(directory: &Path, may_be_new: bool) -> Result<Self, RestoreFailed> {
        let record = match home::read(directory) {
            Err(SuperblockError::NotFormatted { .. }) if may_be_new && !is_usable(directory) => {
                return Err(RestoreFailed::NotEmpty);
            }
            Err(SuperblockError::NotFormatted { .. } | SuperblockError::Damaged { .. }) if may_be_new => {
                VolmgrSuperblock::default()
            }
            read => read?,
        };
        let nearest = std::path::absolute(directory)?.ancestors().find_map(|path| path.metadata().ok());
        let owner = nearest.map_or((0, 0), |it| (it.uid(), it.gid()));
        create_directories(directory)?;
        let _lock = DirectoryLock::acquire(directory).map_err(RestoreFailed::Lock)?;
        give_tree(directory, owner)?;
        Ok(Self { directory: directory.to_owned(), record, owner, _lock })
    }

    /// The state at the end of its log. Entries that it does not know to be committed count, because they may have been acknowledged.
    pub fn read_state(&self) -> Result<CheckedBackup, RestoreFailed> {
        let expected = self.record.log[..].try_into().map_or(ExpectedLog::Any, ExpectedLog::Identity);
        let groups = match read_groups(&self.directory.join(CONSENSUS_DIRECTORY), expected) {
            Ok(groups) => groups,
            Err(error) => {
                let unfinished = std::fs::read(self.directory.join(UNFINISHED_FILE)).map_err(|_| error)?;
                return Ok(CheckedBackup::decode(&unfinished)?);
            }
        };
        let group = groups.first().ok_or(BackupError::Empty)?;
        let rebuilt = group.replay(group.last_index(), ClusterMachine::default)?;
        if let Some(failure) = &rebuilt.failure {
            tracing::warn!(%failure, "the log is used only up to entry {}", rebuilt.index);
        }
        let (state, ca_keys) = (rebuilt.state.state().to_snapshot().into(), KeyStore::new(&self.directory).all()?);
        let is_declared_open = is_declared_open(&self.directory);
        Ok(CheckedBackup::new(Backup { state, time_ns: now_ns(), ca_keys, is_declared_open })?)
    }

    /// Replaces the directory's state. `address` is where it will listen, if that is known.
    pub fn restore(self, backup: &CheckedBackup, address: Option<&str>) -> Result<Restored, RestoreFailed> {
        if !self.record.cluster.is_empty() && self.record.cluster[..] != backup.cluster().0 {
            return Err(RestoreFailed::OtherCluster(backup.cluster()));
        }
        let own = backup.volmgrs().find(|(id, _)| !self.record.cluster.is_empty() && *id == node_of(&self.record));
        let chosen =
            own.or_else(|| backup.volmgrs().find(|(_, at)| Some(*at) == address)).or_else(|| backup.volmgrs().next());
        let node = chosen.map_or(VOLMGR_NODE, |(id, _)| id);
        let replaced = self.replace(backup, node);
        give_tree(&self.directory, self.owner)?;
        let fenced = backup.volmgrs().map(|(id, _)| id).filter(|id| *id != node).collect();
        Ok(Restored { node, fenced, set_aside: replaced? })
    }

    fn replace(&self, backup: &CheckedBackup, node: NodeId) -> Result<Option<PathBuf>, RestoreFailed> {
        let (directory, time_ns, mut state) = (&self.directory, now_ns(), backup.state.clone());
        // The clock orders restores that know nothing of each other. If one has erred, the first start passes the later epoch.
        let last = state.history().position().epoch.max(self.record.epoch).max(self.record.fenced_by);
        let epoch = last.saturating_add(1).max(u64::try_from(time_ns).unwrap_or(0));
        state.refound(node, epoch, time_ns);
        let grant = NodeGrant { role: Role::Volmgr.into(), node: node.0 };
        let credential = backup.issue(&grant.name(), Grant::Node(grant))?;

        let (unfinished, consensus) = (directory.join(UNFINISHED_FILE), directory.join(CONSENSUS_DIRECTORY));
        std::fs::set_permissions(directory, Permissions::from_mode(0o700))?;
        replace_file(&unfinished, &backup.encode())?;
        let set_aside = set_log_aside(&consensus)?;
        if let Some(credential) = credential {
            KeyStore::new(directory).update(backup.record.ca_keys.clone(), 0)?;
            enroll(directory, &credential, &state.security().policy)?;
        } else if backup.record.is_declared_open {
            declare_open(directory)?;
        }
        let registered = state.nodes().get(&node).map_or(0, |known| known.generation);
        let log = seed_log(&consensus, VOLMGR_GROUP, state.volmgrs().plan(), &Frozen(Arc::new(state)))?;
        let generation = registered.max(self.record.generation).saturating_add(1);
        let record = VolmgrSuperblock {
            cluster: backup.cluster().0.to_vec().into(),
            generation,
            restored_generation: generation,
            log: log.to_vec().into(),
            node: node.0,
            epoch,
            ..VolmgrSuperblock::default()
        };
        superblock::write(directory, KIND, &record)?;
        std::fs::remove_file(&unfinished)?;
        sync_parent(&unfinished)?;
        Ok(set_aside)
    }
}

/// Whether a directory without a superblock holds nothing but the remains of a volume manager.
fn is_usable(directory: &Path) -> bool {
    let mut entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    [UNFINISHED_FILE, CONSENSUS_DIRECTORY].iter().any(|name| directory.join(name).exists())
        || entries.all(|entry| ["lock", "lost+found", "unfinished.tmp"].iter().any(|name| entry.file_name() == *name))
}

/// Gives the files that root has written to the user who runs the volume manager.
fn give_tree(path: &Path, owner @ (user, group): (u32, u32)) -> io::Result<()> {
    if user == 0 || !nix::unistd::geteuid().is_root() {
        return Ok(());
    }
    let metadata = path.symlink_metadata()?;
    if metadata.is_dir() {
        std::fs::read_dir(path)?.try_for_each(|entry| give_tree(&entry?.path(), owner))?;
    }
    let is_ours = metadata.uid() == 0 && (metadata.is_dir() || metadata.nlink() == 1);
    if is_ours { lchown(path, Some(user), Some(group)) } else { Ok(()) }
}
