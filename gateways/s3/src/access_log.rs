//! The access log: a JSON line for each request. Requests never wait for it; lines that find no space are counted as a gap.

use std::sync::Arc;
use std::time::Duration;

use holdfast_control::{Duties, Outcome, Periodic};
use holdfast_outbound::{Sink, StdError};
use holdfast_proto::duties::Duty;
use holdfast_security::now_ns;
use hyper::http::Extensions;
use hyper::{Method, Response, Uri};
use parking_lot::Mutex;
use s3s::Body;
use s3s::access::S3AccessContext;
use serde::Serialize;
use serde_json::json;

use crate::guard::{header, parameter};
use crate::iam::Principal;
use crate::payload::Slot;
use crate::webhook::{Origin, request_id};

const ACCESS_LOG: Duty = Duty::new("s3_access_log", "writing the access log").tolerating_ms(15_000);
const REMEDY: &str = "start the receiver, or correct 'holdfast s3 serve --access-log'";
const INTERVAL: Duration = Duration::from_millis(250);
/// About 30,000 lines.
const PENDING_BYTES_MAX: usize = 8 << 20;
/// The objects of a DeleteObjects beyond this continue in a further line, which then fits into a batch too.
const OBJECTS_BYTES_MAX: usize = 256 << 10;
/// The status of a request that got no response, as nginx logs it.
const ABANDONED: u16 = 499;

/// The part of a line that is known once a request is authenticated and routed.
#[derive(Clone, Default, Serialize)]
pub(crate) struct Access {
    /// Empty for an anonymous request.
    pub(crate) identity: Option<String>,
    /// The key or session that the signature names, if that exists.
    pub(crate) access_key_id: Option<String>,
    /// The access key ID of the session that STS has issued.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) session: Option<String>,
    /// The role that STS was asked for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) role: Option<String>,
    pub(crate) operation: Option<String>,
    pub(crate) bucket: Option<String>,
    pub(crate) key: Option<String>,
    pub(crate) version: Option<String>,
    /// The object that a copy reads.
    pub(crate) source: Option<String>,
    /// The objects that a DeleteObjects names, with their versions.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) objects: Vec<(String, Option<String>)>,
    /// The error code of each of these, if any has failed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) errors: Vec<Option<String>>,
}

impl Access {
    pub(crate) fn describe(&mut self, request: &S3AccessContext<'_>, principal: &Principal) {
        self.identity = Some(principal.id.clone());
        self.operation = Some(request.s3_op().name().to_owned());
        self.bucket = request.s3_path().get_bucket_name().map(str::to_owned);
        self.key = request.s3_path().get_object_key().map(str::to_owned);
        self.version = parameter(request.uri(), "versionId");
        self.source = header(request.headers(), "x-amz-copy-source").map(str::to_owned);
    }

    /// Moves the objects that exceed one line to a copy.
    fn split_off(&mut self) -> Option<Self> {
        let mut size_bytes = 0;
        let exceeds = |object: &(String, Option<String>)| {
            size_bytes += json!(object).to_string().len();
            size_bytes > OBJECTS_BYTES_MAX
        };
        let count = Some(self.objects.iter().position(exceeds)?.max(1)).filter(|it| *it < self.objects.len())?;
        let (objects, errors) = (self.objects.split_off(count), self.errors.split_off(count.min(self.errors.len())));
        Some(Self { objects, errors, ..self.clone() })
    }
}

/// Changes the line of a request, if there is a log.
pub(crate) fn note(extensions: &Extensions, change: impl FnOnce(&mut Access)) {
    if let Some(slot) = extensions.get::<Slot<Access>>() {
        slot.update(change);
    }
}

/// A request in progress. It is logged when this is dropped, because one whose client has left may still have taken effect.
pub(crate) struct Entry<'a> {
    log: &'a AccessLog,
    origin: Origin,
    method: &'a Method,
    uri: &'a Uri,
    access: Slot<Access>,
    status: u16,
}

impl Entry<'_> {
    pub(crate) fn finish(mut self, response: &Response<Body>) {
        let version = header(response.headers(), "x-amz-version-id").map(str::to_owned);
        self.access.update(|access| access.version = access.version.take().or(version));
        self.status = response.status().as_u16();
    }
}

impl Drop for Entry<'_> {
    /// The query is left out, because a presigned URL is a secret.
    fn drop(&mut self) {
        let (id, address, status) = (request_id(self.origin.id), self.origin.address, self.status);
        let (method, path, mut next) =
            (self.method.as_str(), self.uri.path(), Some(self.access.take().unwrap_or_default()));
        while let Some(mut access) = next {
            next = access.split_off();
            self.log.record(&Line {
                event: "request",
                time_ns: now_ns(),
                request_id: &id,
                address,
                method,
                path,
                status,
                access,
            });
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

impl Pending {
    fn end_gap(&mut self) {
        if let lost_count @ 1.. = std::mem::take(&mut self.lost_count) {
            self.lines += &format!("{}\n", json!({ "event": "gap", "time_ns": now_ns(), "lost_count": lost_count }));
        }
    }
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
        let mut pending = self.pending.lock();
        pending.end_gap();
        pending.lines += &format!("{}\n", json!({ "event": event, "time_ns": now_ns() }));
    }

    /// Gives a request a line of its own, which its handlers reach through its `extensions`.
    pub(crate) fn begin<'a>(&'a self, (method, uri): (&'a Method, &'a Uri), extensions: &mut Extensions) -> Entry<'a> {
        let (origin, access) = (*extensions.get::<Origin>().expect("the front sets it"), Slot::<Access>::default());
        extensions.insert(access.clone());
        Entry { log: self, origin, method, uri, access, status: ABANDONED }
    }

    fn record(&self, line: &Line<'_>) {
        let (text, mut pending) = (serde_json::to_string(line).expect("it has no map"), self.pending.lock());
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
        let mut left_bytes = self.pending.lock().lines.len();
        if left_bytes == 0 {
            return Ok(Outcome::Idle);
        }
        while left_bytes > 0 {
            let batch = self.sink.batch_of(&self.pending.lock().lines).to_owned();
            let sent_bytes = self.sink.send(&batch).await?;
            left_bytes = left_bytes.saturating_sub(sent_bytes);
            let mut pending = self.pending.lock();
            pending.lines.drain(..sent_bytes);
            pending.end_gap();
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

    fn log_to(path: &std::path::Path) -> Arc<AccessLog> {
        Arc::new(AccessLog::new(Sink::new(path.to_str().unwrap(), None).unwrap()))
    }

    fn abandon(log: &AccessLog, uri: &Uri, access: Access) {
        let (method, mut extensions) = (Method::POST, Extensions::new());
        extensions.insert(Origin { address: [127, 0, 0, 1].into(), id: 1 });
        let _entry = log.begin((&method, uri), &mut extensions);
        note(&extensions, |it| *it = access);
    }

    #[tokio::test]
    async fn an_abandoned_request_is_logged_with_all_its_objects_in_bounded_lines() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let objects = Vec::from_iter((0..1000).map(|number| (format!("{number:01024}"), None::<String>)));
        let errors = Vec::from_iter((0..1000).map(|number| Some(number.to_string())));
        let (log, expected) = (log_to(file.path()), [("objects", json!(objects)), ("errors", json!(errors))]);
        abandon(&log, &Uri::default(), Access { identity: Some("ann".into()), objects, errors, ..Access::default() });
        log.flush().await.unwrap();
        let text = std::fs::read_to_string(file).unwrap();
        assert!(text.lines().all(|line| line.len() < 2 * OBJECTS_BYTES_MAX));
        let lines =
            Vec::from_iter(text.lines().skip(1).map(|it| serde_json::from_str::<serde_json::Value>(it).unwrap()));
        assert!(lines.iter().all(|line| line["identity"] == "ann" && line["status"] == ABANDONED));
        for (field, all) in expected {
            assert!(lines.iter().flat_map(|line| line[field].as_array().unwrap()).eq(all.as_array().unwrap()));
        }
    }

    #[tokio::test]
    async fn a_cancelled_flush_repeats_no_line() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let log = log_to(file.path());
        drop(futures::FutureExt::now_or_never(log.flush()));
        log.flush().await.unwrap();
        assert_eq!(std::fs::read_to_string(file).unwrap().lines().count(), 1);
    }

    #[tokio::test]
    async fn lines_wait_for_a_sink_that_fails_and_those_without_space_become_one_gap() {
        let root = tempfile::tempdir().unwrap();
        let (path, uri) = (root.path().join("later/log"), format!("/{}?secret", "a".repeat(50_000)).parse().unwrap());
        let log = log_to(&path);
        let record = || abandon(&log, &uri, Access::default());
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
