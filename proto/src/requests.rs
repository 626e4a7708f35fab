//! The requests of each server as one enum, so that authorization and dispatch must both decide every method.

use bytes::Bytes;

use crate::control::{
    AllocateGroupsRequest, CancelTaskRequest, ChangeStorageRequest, ChangeVolmgrsRequest, CreateVolumeRequest,
    DeleteVolumeRequest, DrainRequest, HeartbeatRequest, LabelDisksRequest, LabelNodeRequest, RegisterRequest,
    RemoveNodeRequest, RenewRequest, ReplaceMemberRequest, ReplaceMetanodeRequest, RequireLevelRequest,
    RestoreVolumeRequest, SetHealingRequest, SetReplicasRequest, SetVolumeRequest, ShowVolumeRequest,
};
use crate::{DecodeError, Wire, data, duty, meta, method, raft, recovery, security};

/// A request to the volume manager, of a node or of a person.
#[derive(Clone, Debug)]
#[allow(missing_docs)]
pub enum VolmgrRequest {
    Register(RegisterRequest),
    Heartbeat(HeartbeatRequest),
    Renew(RenewRequest),
    AllocateGroups(AllocateGroupsRequest),
    ReplaceMember(ReplaceMemberRequest),
    /// Answered when the volume can be mounted.
    CreateVolume(CreateVolumeRequest),
    ShowVolume(ShowVolumeRequest),
    SetVolume(SetVolumeRequest),
    ChangeStorage(ChangeStorageRequest),
    SetReplicas(SetReplicasRequest),
    DeleteVolume(DeleteVolumeRequest),
    RestoreVolume(RestoreVolumeRequest),
    AdoptVolume(recovery::AdoptRequest),
    Backup(recovery::BackupRequest),
    ListVolumes(crate::control::ListVolumesRequest),
    ShowCluster,
    SetHealing(SetHealingRequest),
    Shutdown(crate::control::ShutdownRequest),
    RemoveNode(RemoveNodeRequest),
    LabelNode(LabelNodeRequest),
    /// Answered by the cluster.
    LabelDisks(LabelDisksRequest),
    ReplaceMetanode(ReplaceMetanodeRequest),
    /// Answered when the change is over, by the cluster. It may safely be repeated.
    ChangeVolmgrs(ChangeVolmgrsRequest),
    Drain(DrainRequest),
    ListTasks,
    ListDuties(duty::ListDutiesRequest),
    ReportDuties(duty::ReportDutiesRequest),
    CancelTask(CancelTaskRequest),
    /// Answered by the cluster.
    RequireLevel(RequireLevelRequest),
    Security(SecurityRequest),
}

/// A request of the volume managers' service `Security`.
#[derive(Clone, Debug)]
#[allow(missing_docs)]
pub enum SecurityRequest {
    Enable(security::EnableRequest),
    Require(security::RequireRequest),
    Rotate(security::RotateRequest),
    CreateToken(security::CreateTokenRequest),
    Enroll(security::EnrollRequest),
    CreateCredential(security::CreateCredentialRequest),
    RenewCredential(security::RenewCredentialRequest),
    Delegate(security::DelegateRequest),
    RevokeCredential(security::RevokeCredentialRequest),
    ListCredentials(security::ListCredentialsRequest),
    ListAudit(security::ListAuditRequest),
    Report(security::ReportRequest),
    CreateKey(security::AccessKey),
    RevokeKey(security::RevokeKeyRequest),
    ListKeys(security::ListKeysRequest),
    Define(Box<security::Definition>),
    Undefine(security::UndefineRequest),
    DescribeLogin(security::DescribeLoginRequest),
    RelayLogin(security::RelayLoginRequest),
    LogIn(security::LogInRequest),
    GetVolumeKey(security::VolumeKeyRequest),
    GetStore(security::StoreRequest),
    ReloadMasterKeys(security::ReloadMasterKeysRequest),
    Rewrap(security::RewrapRequest),
}

macro_rules! framed_requests {
    ($(#[$doc:meta])* $name:ident { $($method:ident => $variant:ident($message:ty),)* }) => {
        $(#[$doc])*
        #[derive(Clone, Debug)]
        #[allow(missing_docs)]
        pub enum $name {
            $($variant($message),)*
        }

        impl $name {
            /// Decodes the header of a frame; `None` for a method of another server.
            pub fn decode(number: u16, header: Bytes) -> Option<Result<Self, DecodeError>> {
                match number {
                    $(method::$method => Some(<$message>::decode_shared(&header).map(Self::$variant)),)*
                    _ => None,
                }
            }
        }
    };
}

framed_requests! {
    /// A request to a metanode.
    MetaRequest {
        META_MUTATE => Mutate(meta::MutateRequest),
        META_READ => Read(meta::ReadRequest),
        META_EXPORT => Export(meta::ExportRequest),
        RAFT_MESSAGES => Raft(raft::RaftBatch),
        RAFT_SNAPSHOT => Snapshot(raft::SnapshotPiece),
    }
}

impl MetaRequest {
    /// The volume of a client's request, and the replicas that the client cannot reach.
    #[must_use]
    pub fn route(&self) -> Option<(u64, &[u64])> {
        match self {
            Self::Mutate(it) => Some((it.volume, &it.unreached_replicas)),
            Self::Read(it) => Some((it.volume, &it.unreached_replicas)),
            Self::Export(it) => Some((it.volume, &it.unreached_replicas)),
            Self::Raft(_) | Self::Snapshot(_) => None,
        }
    }
}

framed_requests! {
    /// A request to a datanode.
    DataRequest {
        DATA_PUT => Put(data::PutShardRequest),
        DATA_READ => Read(data::ReadShardsRequest),
        DATA_DELETE => Delete(data::DeleteShardsRequest),
        DATA_SET_FLOOR => SetFloor(data::SetFloorRequest),
        DATA_LIST => List(data::ListShardsRequest),
        DATA_DROP_VOLUME => DropVolume(data::DropVolumeRequest),
        DATA_RESERVE => Reserve(data::ReserveSpaceRequest),
        DATA_PROBE => Probe(data::ProbeRequest),
        DATA_REBUILD => Rebuild(data::RebuildShardsRequest),
        DATA_REPACK => Repack(data::RepackRequest),
        DATA_RECOVER_DISK => RecoverDisk(data::RecoverDiskRequest),
    }
}
