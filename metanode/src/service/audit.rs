//! The administrative requests that go to a metanode, as the audit log describes them.

use crate::hosted::Context;
use crate::platform::real::RealPlatform;
use crate::table::Table;
use holdfast_common::VolumeId;
use holdfast_proto::MetaRequest;
use holdfast_proto::meta::change_hold::Change;
use holdfast_proto::meta::mutation::Op;

/// `None` for a request that is not recorded. The volume managers record the beginning of an import.
pub(super) fn action_of(context: &Context<RealPlatform>, request: &MetaRequest) -> Option<String> {
    let describe = |volume: u64, verb: &dyn Fn(&Table) -> Option<String>| {
        context
            .hosted(VolumeId(volume))?
            .table(|table| Some(format!("{} of volume '{}'", verb(table)?, table.configuration()?.name)))
    };
    match request {
        MetaRequest::Export(export) if export.transfer == 0 => {
            describe(export.volume, &|_| Some("request an export".to_owned()))
        }
        MetaRequest::Mutate(request) => match request.mutation.as_ref()?.op.as_ref()? {
            // A mount names the session that it may replace; an eviction does not.
            Op::OpenSession(open) if open.fences_below.is_none() => {
                describe(request.volume, &|table| Some(format!("evict client {}", table.session_of(&open.client_key)?)))
            }
            Op::ChangeHold(hold) if matches!(hold.change, Some(Change::Release(_))) => {
                describe(request.volume, &|_| Some(format!("release hold {:016x}", hold.hold)))
            }
            _ => None,
        },
        _ => None,
    }
}
