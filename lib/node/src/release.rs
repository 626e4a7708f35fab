//! The check that keeps a node from starting in a running cluster of an unsupported release (decision 9).
//!
//! Such volume managers tell a node neither their version nor their protocol level, so the node probes for a method that they lack.

use std::convert::Infallible;
use std::future::poll_fn;
use std::path::Path;
use std::time::Duration;

use holdfast_common::Backoff;
use holdfast_common::limits::OLDEST_PEER_RELEASE;
use holdfast_control::{Volmgrs, poll_until};
use tonic::body::Body;
use tonic::codegen::Service as _;
use tonic::codegen::http::Request;
use tonic::{Code, Status};

use crate::security::NodeSecurity;
use crate::start::blocking;
use crate::volmgr::remembered_addresses;

/// A method that is new in [`OLDEST_PEER_RELEASE`].
const PROBED_METHOD: &str = "/holdfast.security.Security/DescribeLogin";
/// Long enough for an election. Volume managers that stay silent for longer count as stopped.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The volume managers at these addresses run an unsupported release.
#[derive(Debug, thiserror::Error)]
#[error(
    "the cluster at {0} is running a release before {OLDEST_PEER_RELEASE}, and nothing was changed; upgrade it to {OLDEST_PEER_RELEASE} first, or unmount its volumes and stop all its nodes before you start this release"
)]
pub struct OlderCluster(String);

/// Probes the given volume managers, and those that the node in `home` remembers. Writes nothing.
///
/// # Errors
/// [`OlderCluster`]. An unusable directory or address is left for the start to report.
pub async fn check_release(home: &Path, given: Option<String>) -> Result<(), OlderCluster> {
    let Ok(Some(volmgrs)) = blocking(home, move |home| volmgrs_of(home, given)).await else { return Ok(()) };
    let probing = poll_until(
        Backoff::PROMPT,
        || async { Ok::<_, Infallible>(probe(&volmgrs).await) },
        |it| *it != Some(Code::Unavailable),
    );
    match tokio::time::timeout(TIMEOUT, probing).await {
        Ok(Ok(Some(Code::Unimplemented))) => Err(OlderCluster(volmgrs.to_string())),
        _ => Ok(()),
    }
}

fn volmgrs_of(home: &Path, given: Option<String>) -> Option<Volmgrs> {
    let addresses = Vec::from_iter(given.into_iter().chain(remembered_addresses(home)));
    let volmgrs: Volmgrs = addresses.join(",").parse().ok()?;
    Some(volmgrs.with_keyring(NodeSecurity::load(home).ok()?.keyring()))
}

/// The status of a request without a message, which is never executed or audited. `None` if no volume manager answers.
async fn probe(volmgrs: &Volmgrs) -> Option<Code> {
    let request = Request::get(PROBED_METHOD).body(Body::empty()).expect("the path is a valid URI");
    let mut channel = volmgrs.channel(TIMEOUT);
    poll_fn(|context| channel.poll_ready(context)).await.ok()?;
    let response = channel.call(request).await.ok()?;
    Status::from_header_map(response.headers()).map(|status| status.code())
}
