//! Reasons for which the cluster refuses a command. The text is what a person reads; the kind is what a program decides
//! by.

use holdfast_common::{DiskId, Epoch, GroupId, NodeId, VolumeId};
use holdfast_erasure::{CodeMode, CodeModeError};

/// A refused command; the state is as it was.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the sentences name the fields")]
pub enum Refusal {
    #[error(transparent)]
    Security(#[from] SecurityRefusal),
    /// A node of this id never registered.
    #[error("node {0} is not known to this cluster")]
    UnknownNode(NodeId),
    /// The node registered with another role before.
    #[error("node {0} is already registered in another role")]
    OtherRole(NodeId),
    /// It was declared gone, and is not.
    #[error("node {0} was removed from the cluster; restart it to rejoin")]
    Removed(NodeId),
    /// A metanode is removed when nobody needs it any more.
    #[error("metanode {0} still holds volume metadata; move it first with 'holdfast metanode replace {0}'")]
    HasTables(NodeId),
    /// Somebody else moved the table since this was planned, or one that is to take it is just dropping what it had of it.
    #[error("the metadata table of volume '{0}' was moved concurrently; try again")]
    MovedMeanwhile(String),
    /// Neither volume manager, metanode nor datanode.
    #[error("a node must register as a volume manager, a metanode or a datanode")]
    NoRole,
    /// A cluster has one volume manager, three or five.
    #[error("a cluster must have one, three or five volume managers, not {0}; nothing was changed")]
    VolmgrsCount(usize),
    /// No volume manager of this id, or it was removed.
    #[error("node {0} is not a volume manager of this cluster; see 'holdfast volmgr list'")]
    NoVolmgr(NodeId),
    /// Somebody else changed them since this was planned.
    #[error("the set of volume managers was changed concurrently; try again")]
    VolmgrsChanged,
    /// A volume manager is removed by a change of them.
    #[error("node {0} is an active volume manager; remove it with 'holdfast volmgr remove {0}'")]
    IsVolmgr(NodeId),
    /// The node registered with a higher generation before: a copy or an old state of it (R28).
    #[error(
        "node {node} started as generation {got}, but generation {known} has already registered: this is an old copy of its directory"
    )]
    OlderGeneration {
        node: NodeId,
        /// Generation that registered.
        known: u64,
        /// Generation that asks.
        got: u64,
    },
    /// Another process of the same node is alive (R28).
    #[error("node {node} is already running at {address}: two processes cannot be the same node")]
    LivingElsewhere {
        node: NodeId,
        /// Address of the living one.
        address: String,
    },
    /// The disk is none of this node's.
    #[error("disk {disk} does not belong to node {node}")]
    UnknownDisk {
        disk: DiskId,
        /// Node that named it.
        node: NodeId,
    },
    /// No disk of this id was ever registered.
    #[error("no disk {0} in this cluster")]
    NoSuchDisk(DiskId),
    /// Another task empties some of these disks.
    #[error("task {task} is draining or has drained some of these disks; see 'holdfast task show {task}'")]
    Leaving { task: u64 },
    /// No task of this id, or it is forgotten.
    #[error("no task {0}; see 'holdfast task list'")]
    NoSuchTask(u64),
    /// Not a name a volume can have.
    #[error(
        "invalid volume name '{0}': use 1 to 63 characters from a-z, 0-9, '.', '_' and '-', starting with a letter or a digit"
    )]
    BadName(String),
    /// Not a text that says where a node stands.
    #[error("invalid label '{0}': use up to 64 characters from a-z, A-Z, 0-9, '.', '_' and '-'")]
    BadLabel(String),
    /// Not a code mode.
    #[error(transparent)]
    BadCode(#[from] CodeModeError),
    /// They contradict themselves, or the volume's earlier settings.
    #[error("the storage settings are not valid for this volume")]
    BadStorage,
    /// Another change was applied since this one was planned.
    #[error("the storage settings of volume '{0}' were changed concurrently; try again")]
    StorageChanged(String),
    /// The volume has no layout of this number.
    #[error("the volume has no layout {0}")]
    NoSuchLayout(u32),
    /// A volume of this name is there.
    #[error("volume '{0}' already exists")]
    NameTaken(String),
    /// The code mode wants more disks than there are.
    #[error("code {code} needs {} disks, the cluster has {have}", code.width())]
    TooFewDisks {
        code: CodeMode,
        /// Disks in service.
        have: usize,
    },
    /// No metanodes to put the table on, or fewer than were chosen.
    #[error("a volume needs a metanode, but the cluster has none")]
    NoMetanodes,
    /// The proposal's replicas are no odd number of distinct metanodes.
    #[error("the replicas chosen for the table are not an odd number of distinct metanodes")]
    BadReplicas,
    /// Its metanodes have lost their copy, or have not been reported yet.
    #[error("no online metanode has a usable record of this volume; start all metanodes, and try again")]
    NoSavedRecord,
    /// The state was restored, and may be older than the volume's table.
    #[error(
        "the metanodes of volume '{0}' have not reported since the volume manager was restored; see 'holdfast status'"
    )]
    Unconfirmed(String),
    /// No volume of this name.
    #[error("no volume '{0}' in this cluster")]
    NoSuchVolume(String),
    /// The volume of this client credential is gone.
    #[error("credential '{0}' is for a deleted volume; a new volume needs a new credential, even under the same name")]
    VolumeOfCredentialDeleted(String),
    /// No volume of this id and incarnation, or it is being deleted.
    #[error("no volume with id {0} in this incarnation")]
    NoSuchVolumeId(VolumeId),
    /// The proposed group does not follow the last one.
    #[error("block group {0} does not follow the volume's last block group")]
    GroupGap(GroupId),
    /// The proposed members are no distinct known disks, or not as many as the code mode has shards.
    #[error("the members chosen for block group {0} are not distinct disks of the cluster, one for each shard")]
    BadMembers(GroupId),
    /// No block group of this id was given to the volume.
    #[error("the volume has no block group {0}")]
    NoSuchGroup(GroupId),
    /// A member was replaced since by a table that was further: this question comes late.
    #[error("a member of block group {group} was replaced in epoch {known}, but this request is from epoch {got}")]
    OlderEpoch {
        group: GroupId,
        /// Epoch of the last replacement.
        known: Epoch,
        /// Epoch of the question.
        got: Epoch,
    },
}

/// A refused change of credentials or of the security policy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SecurityRefusal {
    #[error("security is not enabled in this cluster; see 'holdfast security enable --help'")]
    NotEnabled,
    #[error("security was already enabled on another volume manager; enroll this host with 'holdfast security join'")]
    AlreadyEnabled,
    #[error("credential '{0}' already exists; renew it, or revoke it first: see 'holdfast credential --help'")]
    NameTaken(String),
    #[error("no credential '{0}', or it was revoked; see 'holdfast credential list'")]
    NoSuchCredential(String),
    #[error("S3 key '{0}' already exists; revoke it, or choose another name")]
    KeyTaken(String),
    #[error("{0} does not exist; see 'holdfast iam list'")]
    Undefined(String),
    #[error("{0} is used by {1}; change or delete that first")]
    DefinitionInUse(String, String),
    #[error("volume '{0}' uses this store; see 'holdfast store drain --help'")]
    StoreInUse(String),
    #[error("{0} has another claim, or another name for this claim; see 'holdfast store list'")]
    OtherStore(String),
    #[error("this role does not exist, or gives no credentials; see 'holdfast iam set role --help'")]
    NoLoginRole,
    #[error("the role or its issuer was changed concurrently; try again")]
    RoleChanged,
    #[error("a cluster can have at most {1} {0}")]
    TooMany(&'static str, usize),
    #[error("the join token is not known to this cluster; create one with 'holdfast security token'")]
    UnknownToken,
    #[error("the join token has expired; create another with 'holdfast security token'")]
    ExpiredToken,
    #[error("the join token was already used; create another with 'holdfast security token'")]
    UsedToken,
    #[error("the join token does not allow a {0}; see --roles in 'holdfast security token --help'")]
    RoleNotAllowed(&'static str),
    #[error("{0} is not a node of this cluster, or was named twice")]
    NoSuchNode(String),
    #[error("the master key was rotated concurrently; try again")]
    MasterKeyChanged,
}

/// Kind of a [`Refusal`], by which programs decide; its numbers are answered by apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum RefusalKind {
    /// An argument does not make sense, whatever the state.
    Invalid = 1,
    /// What was named is not there.
    NotFound = 2,
    /// What should be made is there.
    Exists = 3,
    /// The state does not allow it, and a retry will not help by itself.
    Forbidden = 4,
    /// Not now; a retry may help.
    Busy = 5,
}

impl RefusalKind {
    /// The kind of a reply's `refusal`; `None` for 0 and for what is unknown.
    #[must_use]
    pub fn from_number(number: u32) -> Option<Self> {
        [Self::Invalid, Self::NotFound, Self::Exists, Self::Forbidden, Self::Busy]
            .into_iter()
            .find(|kind| *kind as u32 == number)
    }
}

impl Refusal {
    #[must_use]
    pub fn kind(&self) -> RefusalKind {
        match self {
            Self::Security(SecurityRefusal::NameTaken(_)) => RefusalKind::Exists,
            Self::Security(SecurityRefusal::NoSuchCredential(_) | SecurityRefusal::Undefined(_)) => {
                RefusalKind::NotFound
            }
            Self::Security(SecurityRefusal::MasterKeyChanged | SecurityRefusal::RoleChanged) => RefusalKind::Busy,
            Self::Security(_) => RefusalKind::Forbidden,
            Self::NoRole
            | Self::VolmgrsCount(_)
            | Self::BadName(_)
            | Self::BadLabel(_)
            | Self::BadCode(_)
            | Self::BadStorage => RefusalKind::Invalid,
            Self::UnknownNode(_)
            | Self::NoSuchVolume(_)
            | Self::VolumeOfCredentialDeleted(_)
            | Self::NoSuchVolumeId(_)
            | Self::NoSuchGroup(_)
            | Self::NoSuchLayout(_)
            | Self::NoSuchDisk(_)
            | Self::NoVolmgr(_)
            | Self::NoSuchTask(_) => RefusalKind::NotFound,
            Self::NameTaken(_) | Self::Leaving { .. } => RefusalKind::Exists,
            Self::OtherRole(_)
            | Self::HasTables(_)
            | Self::IsVolmgr(_)
            | Self::Removed(_)
            | Self::NoSavedRecord
            | Self::OlderGeneration { .. }
            | Self::UnknownDisk { .. }
            | Self::TooFewDisks { .. }
            | Self::NoMetanodes => RefusalKind::Forbidden,
            Self::LivingElsewhere { .. }
            | Self::BadReplicas
            | Self::Unconfirmed(_)
            | Self::MovedMeanwhile(_)
            | Self::VolmgrsChanged
            | Self::StorageChanged(_)
            | Self::GroupGap(_)
            | Self::BadMembers(_)
            | Self::OlderEpoch { .. } => RefusalKind::Busy,
        }
    }
}
