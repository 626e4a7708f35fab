//! The access log: a JSON line for each request. Requests never wait for it; lines that find no space are counted as a gap.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_control::{Duties, Outcome, Periodic};
use holdfast_outbound::{Sink, StdError};
use holdfast_proto::duties::Duty;
use holdfast_security::now_ns;
use hyper::{Method, StatusCode, Uri};
use parking_lot::Mutex;
use s3s::access::S3AccessContext;
use serde::Serialize;
use serde_json::json;

use crate::guard::{header, parameter};
use crate::iam::Principal;

const ACCESS_LOG: Duty = Duty::new("s3_access_log", "writing the access log").tolerating_ms(15_000);
const REMEDY: &str = "start the receiver, or correct 'holdfast s3 serve --access-log'";
const INTERVAL: Duration = Duration::from_millis(250);
/// About 30,000 lines.
const PENDING_BYTES_MAX: usize = 8 << 20;

/// The part of a line that is known once a request is authenticated and routed.
#[derive(Default, Serialize)]
pub(crate) struct Access {
    /// Empty for an anonymous request.
    pub(crate) identity: Option<String>,
    pub(crate) operation: Option<String>,
    pub(crate) bucket: Option<String>,
    pub(crate) key: Option<String>,
    pub(crate) version: Option<String>,
    /// The object that a copy reads.
    pub(crate) source: Option<String>,
    /// The objects that a DeleteObjects names, with their versions.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) objects: Vec<(String, Option<String>)>,
}

impl Access {
    pub(crate) fn of(request: &S3AccessContext<'_>, principal: &Principal) -> Self {
        Self {
            identity: Some(principal.id.clone()),
            operation: Some(request.s3_op().name().to_owned()),
            bucket: request.s3_path().get_bucket_name().map(str::to_owned),
            key: request.s3_path().get_object_key().map(str::to_owned),
            version: parameter(request.uri(), "versionId"),
            source: header(request.headers(), "x-amz-copy-source").map(str::to_owned),
            objects: Vec::new(),
        }
    }
}

#[derive(Serialize)]
struct Line<'a> {
    event: &'static str,
    time_ns: i64,
    request_id: &'a str,
    address: std::net::IpAddr,
    method: &'a str,
    path: &'a str,
    status: u16,
    #[serde(flatten)]
    access: Access,
}

#[derive(Default)]
struct Pending {
    lines: String,
    /// Requests after those lines that have none.
    lost_count: u64,
}

pub(crate) struct AccessLog {
    sink: Sink,
    pending: Mutex<Pending>,
    sending: tokio::sync::Mutex<()>,
}

impl AccessLog {
    /// A `start` that follows no `stop` tells a reader that the last lines before it may be lost.
    pub(crate) fn new(sink: Sink) -> Self {
        let log = Self { sink, pending: Mutex::default(), sending: tokio::sync::Mutex::default() };
        log.mark("start");
        log
    }

    pub(crate) fn mark(&self, event: &str) {
        self.pending.lock().lines += &format!("{}\n", json!({ "event": event, "time_ns": now_ns() }));
    }

    /// The query is left out, because a presigned URL is a secret.
    pub(crate) fn record(
        &self,
        (request_id, peer): (&str, SocketAddr),
        (method, uri): (&Method, &Uri),
        status: StatusCode,
        access: Access,
    ) {
        let (address, method, path, status) = (peer.ip().to_canonical(), method.as_str(), uri.path(), status.as_u16());
        let line = Line { event: "request", time_ns: now_ns(), request_id, address, method, path, status, access };
        let (text, mut pending) = (serde_json::to_string(&line).expect("it has no map"), self.pending.lock());
        if pending.lost_count == 0 && pending.lines.len() + text.len() < PENDING_BYTES_MAX {
            pending.lines.extend([&text, "\n"]);
        } else {
            pending.lost_count += 1;
        }
    }

    /// Lines stay until the sink has accepted them. A cancelled call continues, or the next one would repeat its lines.
    pub(crate) async fn flush(self: &Arc<Self>) -> Result<Outcome, StdError> {
        let log = Arc::clone(self);
        tokio::spawn(async move { log.send().await }).await?
    }

    async fn send(&self) -> Result<Outcome, StdError> {
        let _only = self.sending.lock().await;
        let lines = self.pending.lock().lines.clone();
        let sent_bytes = lines.len();
        if sent_bytes == 0 {
            return Ok(Outcome::Idle);
        }
        self.sink.send(lines).await?;
        let mut pending = self.pending.lock();
        pending.lines.drain(..sent_bytes);
        if let lost_count @ 1.. = std::mem::take(&mut pending.lost_count) {
            pending.lines += &format!("{}\n", json!({ "event": "gap", "time_ns": now_ns(), "lost_count": lost_count }));
        }
        Ok(Outcome::Done)
    }

    pub(crate) async fn follow(self: &Arc<Self>, duties: &Duties) {
        let mut periodic = Periodic::new(duties, INTERVAL);
        while periodic.next_round().await {
            periodic.run(ACCESS_LOG, REMEDY, Box::pin(self.flush())).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_cancelled_flush_repeats_no_line() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let log = Arc::new(AccessLog::new(Sink::File(file.path().to_owned())));
        drop(futures::FutureExt::now_or_never(log.flush()));
        log.flush().await.unwrap();
        assert_eq!(std::fs::read_to_string(file).unwrap().lines().count(), 1);
    }

    #[tokio::test]
    async fn lines_wait_for_a_sink_that_fails_and_those_without_space_become_one_gap() {
        let root = tempfile::tempdir().unwrap();
        let (path, uri) = (root.path().join("later/log"), format!("/{}?secret", "a".repeat(50_000)).parse().unwrap());
        let log = Arc::new(AccessLog::new(Sink::File(path.clone())));
        let record =
            || log.record(("id", ([127, 0, 0, 1], 1).into()), (&Method::GET, &uri), StatusCode::OK, Access::default());
        (0..200).for_each(|_| record());
        assert!(log.flush().await.is_err());
        std::fs::create_dir(path.parent().unwrap()).unwrap();
        log.flush().await.unwrap();
        record();
        log.flush().await.unwrap();
        let text = std::fs::read_to_string(path).unwrap();
        let lines = Vec::from_iter(text.lines().map(|it| serde_json::from_str::<serde_json::Value>(it).unwrap()));
        let [start, kept @ .., gap, last] = &lines[..] else { panic!("too few lines") };
        assert_eq!([&start["event"], &gap["event"], &last["event"]], ["start", "gap", "request"]);
        assert_eq!((&gap["lost_count"], text.contains("secret")), (&json!(200 - kept.len()), false));
    }
}
