//! The gRPC services that the leader answers. All methods share one codec and one handler, because tonic's generated servers
//! compile their whole request path once for each method.

use std::sync::Arc;

use bytes::{Buf as _, BufMut as _, Bytes};
use futures::future::BoxFuture;
use holdfast_node::again;
use holdfast_proto::{ROSTER_WANTED, SecurityRequest};
use prost::{DecodeError, Message};
use tonic::body::Body;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::http;
use tonic::server::{Grpc, UnaryService};
use tonic::{Code, Request, Response, Status};

use super::issuing::Issuer;
use crate::manager::{Denial, DenialKind, VolmgrRequest, VolmgrResponse};
use crate::state::RefusalKind;

impl From<Denial> for Status {
    fn from(denial: Denial) -> Self {
        let code = match denial.kind {
            DenialKind::RosterWanted => {
                return Self::with_details(Code::Unavailable, denial.detail, ROSTER_WANTED.into());
            }
            DenialKind::Elsewhere => return again(denial.detail),
            DenialKind::Refused(RefusalKind::Invalid) => Code::InvalidArgument,
            DenialKind::Refused(RefusalKind::NotFound) => Code::NotFound,
            DenialKind::Refused(RefusalKind::Exists) => Code::AlreadyExists,
            DenialKind::Refused(RefusalKind::Forbidden) => Code::FailedPrecondition,
            DenialKind::Refused(RefusalKind::Busy) => Code::Unavailable,
            DenialKind::Unauthorized => Code::Unauthenticated,
            DenialKind::Stranger => Code::PermissionDenied,
            DenialKind::Deleted => Code::Aborted,
            DenialKind::Late => Code::DeadlineExceeded,
            DenialKind::Internal => Code::Internal,
        };
        Self::new(code, denial.detail)
    }
}

/// Answers a call whose message has at most `bytes_max`.
pub(super) async fn serve(issuer: Arc<Issuer>, request: http::Request<Body>, bytes_max: usize) -> http::Response<Body> {
    let Some(method) = method_at(request.uri().path()) else { return Status::unimplemented("").into_http() };
    let mut grpc = Grpc::new(method).max_decoding_message_size(bytes_max);
    Box::pin(grpc.unary(Leader(issuer), request)).await
}

struct Leader(Arc<Issuer>);

impl UnaryService<VolmgrRequest> for Leader {
    type Response = VolmgrResponse;
    type Future = BoxFuture<'static, Result<Response<VolmgrResponse>, Status>>;

    fn call(&mut self, request: Request<VolmgrRequest>) -> Self::Future {
        Box::pin(Arc::clone(&self.0).answer(request))
    }
}

/// The codec of one method.
#[derive(Clone, Copy)]
struct Method(fn(Bytes) -> Result<VolmgrRequest, DecodeError>);

fn method_at(path: &str) -> Option<Method> {
    use {SecurityRequest as S, VolmgrRequest as V};
    Some(Method(match path.strip_prefix("/holdfast.")? {
        "control.Nodes/Register" => |it| Message::decode(it).map(V::Register),
        "control.Nodes/Heartbeat" => |it| Message::decode(it).map(V::Heartbeat),
        "control.Nodes/Renew" => |it| Message::decode(it).map(V::Renew),
        "control.Nodes/AllocateGroups" => |it| Message::decode(it).map(V::AllocateGroups),
        "control.Nodes/ReplaceMember" => |it| Message::decode(it).map(V::ReplaceMember),
        "control.Admin/CreateVolume" => |it| Message::decode(it).map(V::CreateVolume),
        "control.Admin/ListVolumes" => |it| Message::decode(it).map(V::ListVolumes),
        "control.Admin/ShowVolume" => |it| Message::decode(it).map(V::ShowVolume),
        "control.Admin/SetVolume" => |it| Message::decode(it).map(V::SetVolume),
        "control.Admin/CreateVolumeWithOptions" => |it| Message::decode(it).map(V::CreateVolume),
        "control.Admin/ChangeStorage" => |it| Message::decode(it).map(V::ChangeStorage),
        "control.Admin/SetReplicas" => |it| Message::decode(it).map(V::SetReplicas),
        "control.Admin/LabelDisks" => |it| Message::decode(it).map(V::LabelDisks),
        "control.Admin/DeleteVolume" => |it| Message::decode(it).map(V::DeleteVolume),
        "control.Admin/RestoreVolume" => |it| Message::decode(it).map(V::RestoreVolume),
        "control.Admin/ShowCluster" => |it| Message::decode(it).map(|()| V::ShowCluster),
        "control.Admin/SetHealing" => |it| Message::decode(it).map(V::SetHealing),
        "control.Admin/ReplaceMetanode" => |it| Message::decode(it).map(V::ReplaceMetanode),
        "control.Admin/ChangeVolmgrs" => |it| Message::decode(it).map(V::ChangeVolmgrs),
        "control.Admin/RequireLevel" => |it| Message::decode(it).map(V::RequireLevel),
        "control.Admin/Shutdown" => |it| Message::decode(it).map(V::Shutdown),
        "control.Admin/RemoveNode" => |it| Message::decode(it).map(V::RemoveNode),
        "control.Admin/LabelNode" => |it| Message::decode(it).map(V::LabelNode),
        "control.Admin/Drain" => |it| Message::decode(it).map(V::Drain),
        "control.Admin/ListTasks" => |it| Message::decode(it).map(|()| V::ListTasks),
        "control.Admin/ListDuties" => |it| Message::decode(it).map(V::ListDuties),
        "control.Admin/ReportDuties" => |it| Message::decode(it).map(V::ReportDuties),
        "control.Admin/CancelTask" => |it| Message::decode(it).map(V::CancelTask),
        "recovery.Recovery/TakeBackup" => |it| Message::decode(it).map(V::Backup),
        "recovery.Recovery/Adopt" => |it| Message::decode(it).map(V::AdoptVolume),
        "security.Security/Enable" => |it| Message::decode(it).map(S::Enable).map(V::Security),
        "security.Security/Require" => |it| Message::decode(it).map(S::Require).map(V::Security),
        "security.Security/Rotate" => |it| Message::decode(it).map(S::Rotate).map(V::Security),
        "security.Security/CreateToken" => |it| Message::decode(it).map(S::CreateToken).map(V::Security),
        "security.Security/Enroll" => |it| Message::decode(it).map(S::Enroll).map(V::Security),
        "security.Security/CreateCredential" => |it| Message::decode(it).map(S::CreateCredential).map(V::Security),
        "security.Security/RenewCredential" => |it| Message::decode(it).map(S::RenewCredential).map(V::Security),
        "security.Security/Delegate" => |it| Message::decode(it).map(S::Delegate).map(V::Security),
        "security.Security/RevokeCredential" => |it| Message::decode(it).map(S::RevokeCredential).map(V::Security),
        "security.Security/ListCredentials" => |it| Message::decode(it).map(S::ListCredentials).map(V::Security),
        "security.Security/ListAudit" => |it| Message::decode(it).map(S::ListAudit).map(V::Security),
        "security.Security/Report" => |it| Message::decode(it).map(S::Report).map(V::Security),
        "security.Security/CreateKey" => |it| Message::decode(it).map(S::CreateKey).map(V::Security),
        "security.Security/RevokeKey" => |it| Message::decode(it).map(S::RevokeKey).map(V::Security),
        "security.Security/ListKeys" => |it| Message::decode(it).map(S::ListKeys).map(V::Security),
        "security.Security/Define" => |it| Message::decode(it).map(S::Define).map(V::Security),
        "security.Security/Undefine" => |it| Message::decode(it).map(S::Undefine).map(V::Security),
        "security.Security/DescribeLogin" => |it| Message::decode(it).map(S::DescribeLogin).map(V::Security),
        "security.Security/RelayLogin" => |it| Message::decode(it).map(S::RelayLogin).map(V::Security),
        "security.Security/LogIn" => |it| Message::decode(it).map(S::LogIn).map(V::Security),
        "security.Security/GetVolumeKey" => |it| Message::decode(it).map(S::GetVolumeKey).map(V::Security),
        "security.Security/GetStore" => |it| Message::decode(it).map(S::GetStore).map(V::Security),
        "security.Security/ReloadMasterKeys" => |it| Message::decode(it).map(S::ReloadMasterKeys).map(V::Security),
        "security.Security/Rewrap" => |it| Message::decode(it).map(S::Rewrap).map(V::Security),
        _ => return None,
    }))
}

impl Codec for Method {
    type Encode = VolmgrResponse;
    type Decode = VolmgrRequest;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        *self
    }

    fn decoder(&mut self) -> Self {
        *self
    }
}

impl Encoder for Method {
    type Item = VolmgrResponse;
    type Error = Status;

    fn encode(&mut self, response: VolmgrResponse, to: &mut EncodeBuf<'_>) -> Result<(), Status> {
        to.put_slice(&response.encode());
        Ok(())
    }
}

impl Decoder for Method {
    type Item = VolmgrRequest;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<VolmgrRequest>, Status> {
        (self.0)(from.copy_to_bytes(from.remaining())).map(Some).map_err(|error| Status::internal(error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_method_of_the_schemas_decodes_its_own_message() {
        let control = include_str!("../../../proto/schema/control.proto");
        let recovery = include_str!("../../../proto/schema/recovery.proto");
        let security = include_str!("../../../proto/schema/security.proto");
        let services = [
            (control, "control", "Admin"),
            (control, "control", "Nodes"),
            (recovery, "recovery", "Recovery"),
            (security, "security", "Security"),
        ];
        for (schema, package, service) in services {
            let (_, rest) = schema.split_once(&format!("service {service} {{")).unwrap();
            let (methods, _) = rest.split_once("\n}").unwrap();
            for declaration in methods.split(" rpc ").skip(1) {
                let parts: Vec<_> = declaration.split(['(', ')']).collect();
                let (name, message) = (parts[0], parts[1].rsplit('.').next().unwrap());
                let Method(decode) = method_at(&format!("/holdfast.{package}.{service}/{name}")).expect(name);
                let request = format!("{:?}", decode(Bytes::new()).unwrap());
                assert!(request.contains(message) || request.contains(name), "{name}: {request}");
                assert!(decode(Bytes::from_static(&[0xff])).is_err(), "{name}");
            }
        }
        assert!(method_at("/holdfast.control.Admin/Heartbeat").is_none());
    }
}
