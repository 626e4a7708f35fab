//! The origin of a request, as `holdfast top` shows it.

use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_client::Caller;
use holdfast_proto::activity::Source;
use holdfast_proto::loads::{parent_of, shortened};
use s3s::access::S3AccessContext;

use crate::guard::{header, parameter};
use crate::iam::Principal;

const NAME_BYTES_MAX: usize = 80;

pub(super) fn of(request: &S3AccessContext<'_>, principal: &Principal, address: IpAddr) -> Arc<Caller> {
    let cut = |text: &str| text[..text.floor_char_boundary(NAME_BYTES_MAX)].to_owned();
    let agent = header(request.headers(), "user-agent").unwrap_or_default();
    let key = request.s3_path().get_object_key().map(str::to_owned).or_else(|| parameter(request.uri(), "prefix"));
    let source = Source {
        host: address.to_string(),
        uid: None,
        principal: cut(if principal.is_anonymous() { "anonymous" } else { &principal.name }),
        program: cut(agent.split(['/', ' ']).next().unwrap_or_default()),
    };
    let directory = Bytes::copy_from_slice(shortened(parent_of(key.unwrap_or_default().as_bytes())));
    Arc::new(Caller { source, directory: Some(directory) })
}
