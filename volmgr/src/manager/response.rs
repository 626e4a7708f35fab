//! The responses of the volume manager.

use holdfast_proto::control::{
    AllocateGroupsResponse, Cluster, DeleteVolumeResponse, Healing, HeartbeatResponse, ListTasksResponse,
    ListVolumesResponse, Node, RegisterResponse, RenewResponse, ReplaceMemberResponse, ReplaceMetanodeResponse,
    RestoreVolumeResponse, Task, Volume,
};
use holdfast_proto::duty::{ListDutiesResponse, ReportDutiesResponse};
use holdfast_proto::recovery::{AdoptResponse, Backup};
use holdfast_proto::security::{AuditList, CredentialList, Issued, KeyList, OidcIssuer, Overview, ReportResponse};
use holdfast_proto::storage::Secret;

macro_rules! responses {
    ($($(#[$doc:meta])* $variant:ident($message:ty),)*) => {
        /// Answer to the request of the same name; a volume to those that make or show one, a task to those that begin or end one.
        #[derive(Clone, Debug, PartialEq)]
        #[allow(missing_docs)]
        pub enum VolmgrResponse {
            $($(#[$doc])* $variant($message),)*
        }

        impl VolmgrResponse {
            pub(crate) fn encode(&self) -> Vec<u8> {
                match self {
                    $(Self::$variant(message) => prost::Message::encode_to_vec(message),)*
                }
            }
        }
    };
}

responses! {
    Register(RegisterResponse),
    Heartbeat(HeartbeatResponse),
    Renew(RenewResponse),
    AllocateGroups(AllocateGroupsResponse),
    ReplaceMember(ReplaceMemberResponse),
    Volume(Volume),
    DeleteVolume(DeleteVolumeResponse),
    RestoreVolume(RestoreVolumeResponse),
    Adopted(AdoptResponse),
    /// Without the CA keys.
    Backup(Backup),
    ListVolumes(ListVolumesResponse),
    ShowCluster(Cluster),
    SetHealing(Healing),
    Shutdown(holdfast_proto::control::ShutdownProgress),
    /// Also to one that labels a node.
    Node(Node),
    ReplaceMetanode(ReplaceMetanodeResponse),
    Task(Task),
    ListTasks(ListTasksResponse),
    ListDuties(ListDutiesResponse),
    ReportDuties(ReportDutiesResponse),
    Security(Overview),
    /// The certificates are not signed yet.
    Issued(Issued),
    Credentials(CredentialList),
    Audit(AuditList),
    Report(ReportResponse),
    Keys(KeyList),
    Login(OidcIssuer),
    /// Empty: the server then asks the issuer.
    Relayed(holdfast_proto::security::RelayLoginResponse),
    VolumeKey(Secret),
    Store(holdfast_proto::store::Store),
}
