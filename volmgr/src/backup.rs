//! The backup file (docs/internals/formats/superblocks.md).

use holdfast_common::{ClusterId, NodeId};
use holdfast_node::superblock::{self, Kind, Problem};
use holdfast_proto::control::{Role, VolumeState};
use holdfast_proto::recovery::Backup;
use holdfast_proto::security::claims::Grant;
use holdfast_proto::security::{Authority, Mode};
use holdfast_security::authority::{CERTIFICATE_LIFETIME_S, Signer};
use holdfast_security::{Credential, CredentialError};

use crate::state::ClusterState;

const FORMAT: Kind = Kind::file("backup", *b"HFBACKUP", 3 << 30, "a volume manager backup");

/// The reason why a backup cannot be used.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs)]
pub enum BackupError {
    #[error("it is not a volume manager backup")]
    OtherKind,
    #[error("it has format version {0}; use a newer version of holdfast")]
    Newer(u32),
    #[error("it is damaged or incomplete")]
    Damaged,
    #[error(transparent)]
    State(Box<dyn std::error::Error + Send + Sync>),
    #[error("it has no cluster state yet")]
    Empty,
    #[error("it lacks the key of the current CA")]
    NoCaKey,
}

/// A backup from which a volume manager can be restored.
pub struct CheckedBackup {
    pub(crate) record: Backup,
    pub(crate) state: ClusterState,
    cluster: ClusterId,
    signer: Option<Signer>,
}

impl CheckedBackup {
    /// Checks the state, and in a secure cluster the CA key.
    pub fn new(record: Backup) -> Result<Self, BackupError> {
        let state = ClusterState::from_snapshot(&record.state).map_err(|error| BackupError::State(error.into()))?;
        let cluster = state.cluster().ok_or(BackupError::Empty)?;
        let signer_of = |authority: &Authority| {
            Signer::load(record.ca_keys.iter().find(|key| key.authority.as_ref() == Some(authority))?).ok()
        };
        let signer = state.security().policy.authorities.last().and_then(signer_of);
        if signer.is_none() && state.security().mode() != Mode::Open {
            return Err(BackupError::NoCaKey);
        }
        Ok(Self { record, state, cluster, signer })
    }

    /// Reads the contents of a backup file.
    pub fn decode(bytes: &[u8]) -> Result<Self, BackupError> {
        Self::new(superblock::decode(bytes, FORMAT).map_err(|problem| match problem {
            Problem::OtherKind => BackupError::OtherKind,
            Problem::Newer(version) => BackupError::Newer(version),
            Problem::Damaged => BackupError::Damaged,
        })?)
    }

    /// The contents of its file.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        superblock::encode(FORMAT, &self.record)
    }

    /// The cluster that it belongs to.
    #[must_use]
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// When it was taken, in nanoseconds since the Unix epoch.
    #[must_use]
    pub fn time_ns(&self) -> i64 {
        self.record.time_ns
    }

    /// The numbers of its volumes and its nodes.
    #[must_use]
    pub fn counts(&self) -> (u64, u64) {
        let volumes = self.state.volumes().values().filter(|info| info.state != VolumeState::Deleting);
        (volumes.count() as u64, self.state.nodes().values().filter(|node| !node.removed).count() as u64)
    }

    /// Its volume managers, including spare ones, with their addresses.
    pub fn volmgrs(&self) -> impl Iterator<Item = (NodeId, &str)> {
        self.state
            .nodes_of(Role::Volmgr)
            .filter(|(_, node)| !node.removed)
            .map(|(id, node)| (id, node.address.as_str()))
    }

    /// Signs a credential with its CA key; `None` for an open cluster.
    pub fn issue(&self, name: &str, grant: Grant) -> Result<Option<Credential>, CredentialError> {
        let authorities = &self.state.security().policy.authorities;
        self.signer.as_ref().map(|signer| signer.issue(name, grant, CERTIFICATE_LIFETIME_S, authorities)).transpose()
    }
}
