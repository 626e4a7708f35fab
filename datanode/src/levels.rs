//! Answers to clients below the cluster's minimum protocol level, in forms that every build understands.

use holdfast_proto::data::{ReadShardsRequest, ReserveSpaceRequest, ReserveSpaceResponse, Status};
use holdfast_proto::method;
use holdfast_transport::{Call, Refusal, Reply};

use crate::protocol::{self, Denied, READ_RANGES_MAX};

/// Refuses a request with this reason.
pub(crate) fn refuse(mut call: Call, reason: String) -> Result<Reply, Refusal> {
    let denied = Denied(Status::Forbidden, reason);
    match call.method {
        method::DATA_PUT => Ok(Reply::message(&protocol::put_answer(Err(denied)))),
        method::DATA_READ => {
            let ranges = call.message::<ReadShardsRequest>()?.ranges;
            let results = ranges.iter().take(READ_RANGES_MAX).map(|_| Some(Err(denied.clone()))).collect();
            Ok(Reply::message(&protocol::read_answer(results, false).0))
        }
        method::DATA_RESERVE => {
            let disks = call.message::<ReserveSpaceRequest>()?.disks;
            let grants = disks.iter().map(|wanted| protocol::grant(wanted.disk, Err(denied.clone()))).collect();
            Ok(Reply::message(&ReserveSpaceResponse { grants }))
        }
        // No mount sends the others, and a command has been refused by a metanode before it gets here.
        _ => Err(Refusal::UnknownMethod),
    }
}
