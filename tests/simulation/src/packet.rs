//! Packets: calls with their answers, and Raft's one-way messages.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use bytes::Bytes;
use holdfast_client::CallFailed;
use holdfast_common::NodeId;
use holdfast_consensus::GroupMessage;
use holdfast_proto::control::{
    AllocateGroupsRequest, AllocateGroupsResponse, ChangeStorageRequest, ChangeVolmgrsRequest, Cluster,
    CreateVolumeRequest, HeartbeatRequest, HeartbeatResponse, RegisterRequest, RegisterResponse, RenewRequest,
    ReplaceMemberRequest, ReplaceMemberResponse, RestoreVolumeRequest, RestoreVolumeResponse, SetHealingRequest, Task,
    Volume,
};
use holdfast_proto::data::{
    DeleteShardsRequest, DeleteShardsResponse, DropVolumeRequest, ListShardsRequest, ListShardsResponse, ProbeResponse,
    PutShardRequest, PutShardResponse, ReadShardsRequest, ReadShardsResponse, RebuildShardsRequest,
    RebuildShardsResponse, RepackRequest, RepackResponse, ReserveSpaceRequest, ReserveSpaceResponse, SetFloorRequest,
    SetFloorResponse,
};
use holdfast_proto::meta::{MutateRequest, MutateResponse, ReadRequest, ReadResponse};
use prost::Message;

/// Every node listens on this port.
const PORT: u16 = 7000;
/// Size on the wire of a packet without a payload.
const HEADER_BYTES: u64 = 120;
const ECHO_BYTES: usize = 16 << 10;
/// Packets of at least this size use the second connection.
const BULK_BYTES: u64 = 64 << 10;

/// The address of a machine.
pub(crate) fn address_of(node: NodeId) -> SocketAddr {
    let [.., high, low] = node.0.to_be_bytes();
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 0, high, low)), PORT)
}

/// The machine of an address.
pub(crate) fn node_at(address: SocketAddr) -> NodeId {
    match address.ip() {
        IpAddr::V4(ip) => {
            let [_, _, high, low] = ip.octets();
            NodeId(u64::from(u16::from_be_bytes([high, low])))
        }
        IpAddr::V6(_) => NodeId(0),
    }
}

/// A question of one process to another.
#[derive(Clone, Debug)]
pub(crate) enum Request {
    Mutate(MutateRequest),
    Read(ReadRequest),
    Put(PutShardRequest, Bytes),
    Fetch(ReadShardsRequest),
    Reserve(ReserveSpaceRequest),
    Delete(DeleteShardsRequest),
    SetFloor(SetFloorRequest),
    List(ListShardsRequest),
    DropVolume(DropVolumeRequest),
    Rebuild(RebuildShardsRequest),
    Repack(RepackRequest),
    Probe,
    /// A client's test of a path, with a large body. Every process answers it.
    Echo,
    Register(RegisterRequest),
    Heartbeat(HeartbeatRequest),
    AllocateGroups(AllocateGroupsRequest),
    ReplaceMember(ReplaceMemberRequest),
    SetHealing(SetHealingRequest),
    CreateVolume(CreateVolumeRequest),
    ChangeStorage(ChangeStorageRequest),
    ShowVolume(String),
    ShowCluster,
    DeleteVolume(String),
    Drain(NodeId),
    /// For so many milliseconds; 0 ends it.
    Maintain(NodeId, u64),
    /// Others take its tables.
    ReplaceMetanode(NodeId),
    /// A metanode that was to have no tables may get some.
    AdmitMetanode(NodeId),
    ChangeVolmgrs(ChangeVolmgrsRequest),
    ListTasks,
    CancelTask(u64),
    /// Of a metanode that lost its log.
    Renew(RenewRequest),
    RestoreVolume(RestoreVolumeRequest),
    /// A snapshot of a start of a metanode or volume manager, whole.
    Snapshot {
        generation: u64,
        message: GroupMessage,
        bytes: Bytes,
    },
}

/// Answer to a [`Request`].
#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "each is in one packet, and then gone")]
pub(crate) enum Response {
    Mutated(MutateResponse),
    Read(ReadResponse),
    Put(PutShardResponse),
    Fetched(ReadShardsResponse, Bytes),
    Reserved(ReserveSpaceResponse),
    Deleted(DeleteShardsResponse),
    FloorSet(SetFloorResponse),
    Listed(ListShardsResponse),
    /// Whether it was, only the datanode's own checks ask.
    Dropped,
    Rebuilt(RebuildShardsResponse),
    Repacked(RepackResponse),
    Probed(ProbeResponse),
    Echoed,
    Registered(RegisterResponse),
    Heartbeat(HeartbeatResponse),
    Groups(AllocateGroupsResponse),
    MemberReplaced(ReplaceMemberResponse),
    Done,
    Volume(Volume),
    VolumeDeleted,
    Task(Task),
    Tasks(Vec<Task>),
    Cluster(Cluster),
    /// The volume manager has understood and will not change its mind, and why.
    Denied(String),
    Restoring(RestoreVolumeResponse),
    /// Whether it was accepted.
    SnapshotTaken(bool),
}

/// An answer, or why there is none.
pub(crate) type Answer = Result<Response, CallFailed>;

macro_rules! picks {
    ($($name:ident: $variant:ident -> $kind:ty;)*) => {
        impl Response {
            $(pub(crate) fn $name(self) -> Option<$kind> {
                match self {
                    Self::$variant(response) => Some(response),
                    _ => None,
                }
            })*
        }
    };
}

picks! {
    mutated: Mutated -> MutateResponse;
    read: Read -> ReadResponse;
    put: Put -> PutShardResponse;
    reserved: Reserved -> ReserveSpaceResponse;
    registered: Registered -> RegisterResponse;
    heartbeat: Heartbeat -> HeartbeatResponse;
    groups: Groups -> AllocateGroupsResponse;
    volume: Volume -> Volume;
}

impl Response {
    pub(crate) fn fetched(self) -> Option<(ReadShardsResponse, Bytes)> {
        match self {
            Self::Fetched(response, body) => Some((response, body)),
            _ => None,
        }
    }
}

/// One thing on its way.
#[derive(Clone, Debug)]
pub(crate) enum Packet {
    /// A question, under the number that its answer will have.
    Call(u64, Box<Request>),
    Answer(u64, Box<Answer>),
    /// Messages of a start of a metanode or volume manager.
    Raft(u64, Vec<GroupMessage>),
}

impl Packet {
    /// Whether it has a datanode pack chunks that have shards. A spill is none of these.
    pub(crate) fn orders_packing(&self) -> bool {
        matches!(self, Self::Call(_, request) if matches!(&**request, Request::Repack(order) if order.inline_parts.is_empty()))
    }

    /// Whether it asks the volume manager to choose a disk for a slot.
    pub(crate) fn asks_for_disk(&self) -> bool {
        matches!(self, Self::Call(_, request) if matches!(&**request, Request::ReplaceMember(ask) if ask.taken.is_none()))
    }

    /// Bytes of shards that it carries.
    pub(crate) fn shard_bytes(&self) -> u64 {
        match self {
            Self::Call(_, request) if let Request::Put(_, payload) = &**request => payload.len() as u64,
            Self::Answer(_, answer) if let Ok(Response::Fetched(_, body)) = &**answer => body.len() as u64,
            _ => 0,
        }
    }

    /// Approximate size on the wire.
    pub(crate) fn wire_bytes(&self) -> u64 {
        let payload_bytes = match self {
            Self::Call(_, request) => match &**request {
                Request::Mutate(request) => request.encoded_len(),
                Request::Repack(request) => request.encoded_len(),
                Request::Snapshot { bytes, .. } => bytes.len(),
                Request::Echo => ECHO_BYTES,
                _ => 0,
            },
            Self::Answer(_, answer) => match &**answer {
                Ok(Response::Read(response)) => response.encoded_len(),
                Ok(Response::Echoed) => ECHO_BYTES,
                _ => 0,
            },
            Self::Raft(_, messages) => messages.iter().map(|message| message.bytes.len()).sum(),
        };
        HEADER_BYTES + self.shard_bytes() + payload_bytes as u64
    }

    /// Whether it takes the second connection between two machines.
    pub(crate) fn is_bulk(&self) -> bool {
        match self {
            Self::Call(_, request) if matches!(**request, Request::Echo) => true,
            Self::Answer(_, answer) if matches!(**answer, Ok(Response::Echoed)) => true,
            _ => self.wire_bytes() >= BULK_BYTES,
        }
    }

    /// About how large it is, for the trace.
    pub(crate) fn size(&self) -> u64 {
        match self {
            Self::Call(call, _) => *call << 8 | 1,
            Self::Answer(call, answer) => *call << 8 | 2 | u64::from(answer.is_ok()) << 2,
            Self::Raft(_, messages) => messages.iter().map(|message| message.bytes.len() as u64).sum::<u64>() << 8 | 3,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_machine_has_an_address_of_its_own() {
        for node in [1, 2, 255, 256, 1001].map(NodeId) {
            assert_eq!(node_at(address_of(node)), node);
        }
    }
}
