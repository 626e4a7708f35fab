//! Destinations of logs.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;

use hyper::StatusCode;
use parking_lot::Mutex;

use crate::StdError;
use crate::batches::{Limit, shortened};
use crate::webhook::{PostError, Webhook};

const CONTENT_TYPE: &str = "application/x-ndjson";

/// A destination of JSON lines.
#[derive(Clone)]
pub struct Sink {
    target: Target,
    limit: Arc<Mutex<Limit>>,
}

#[derive(Clone)]
enum Target {
    /// It is opened for each batch, so that it can be rotated by renaming.
    File(PathBuf),
    /// It gets one request for each batch.
    Webhook(Webhook),
}

impl FromStr for Target {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text.contains("://") {
            return text.parse().map(Self::Webhook);
        }
        if text == "-" || text.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok()) {
            return Err("expected a file such as /dev/stdout, or a URL that begins with http:// or https://");
        }
        std::path::absolute(text).map(Self::File).map_err(|_| "expected a file, or an http or https URL")
    }
}

impl std::fmt::Display for Sink {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.target {
            Target::File(path) => path.display().fmt(to),
            Target::Webhook(webhook) => write!(to, "the webhook at {}", webhook.server()),
        }
    }
}

fn append(path: &Path, lines: &str) -> io::Result<()> {
    let mut file = File::options().read(true).append(true).create(true).mode(0o600).open(path)?;
    if !file.metadata()?.is_file() {
        return file.write_all(lines.as_bytes());
    }
    let (size_bytes, mut last) = (file.metadata()?.len(), [b'\n']);
    file.read_at(&mut last, size_bytes.saturating_sub(1))?;
    // A crash or a full disk may have left a part of a line.
    file.write_all([if last == *b"\n" { "" } else { "\n" }, lines].concat().as_bytes())?;
    file.sync_data()?;
    if size_bytes == 0 { File::open(path.parent().unwrap_or(path))?.sync_all() } else { Ok(()) }
}

impl Sink {
    /// `to` is a file or a URL. See [`Webhook::set_header_file`].
    pub fn new(to: &str, header_file: Option<PathBuf>) -> Result<Self, &'static str> {
        let mut target: Target = to.parse()?;
        match (&mut target, header_file) {
            (Target::Webhook(webhook), Some(file)) => webhook.set_header_file(file),
            (Target::File(_), Some(_)) => return Err("a header file needs a URL as the destination"),
            (_, None) => {}
        }
        Ok(Self { target, limit: Arc::default() })
    }

    /// Its absolute path, unless it is a webhook.
    #[must_use]
    pub fn file(&self) -> Option<&Path> {
        if let Target::File(path) = &self.target { Some(path) } else { None }
    }

    /// See [`Webhook::check`].
    pub fn check(&self) -> Result<(), StdError> {
        if let Target::Webhook(webhook) = &self.target { webhook.check() } else { Ok(()) }
    }

    /// The first lines that one call of [`Self::send`] takes at most.
    #[must_use]
    pub fn batch_of<'a>(&self, lines: &'a str) -> &'a str {
        if self.file().is_some() { lines } else { self.limit.lock().batch_of(lines) }
    }

    /// Sends the first lines, at least one, and returns their length when they are durable or the webhook has accepted them.
    /// After a failure, some may have arrived.
    pub async fn send(&self, lines: &str) -> Result<usize, StdError> {
        let sent = match &self.target {
            Target::File(path) => {
                let (path, text) = (path.clone(), lines.to_owned());
                let appended = tokio::task::spawn_blocking(move || append(&path, &text)).await?;
                appended.map(|()| lines.len()).map_err(|error| error.to_string())
            }
            Target::Webhook(webhook) => self.post(webhook, lines).await.map_err(|error| error.to_string()),
        };
        sent.map_err(|error| format!("cannot write to {self}: {error}").into())
    }

    async fn post(&self, webhook: &Webhook, lines: &str) -> Result<usize, PostError> {
        let mut batch = self.batch_of(lines);
        loop {
            let posted = webhook.post(CONTENT_TYPE, batch.to_owned()).await;
            match &posted {
                Ok(()) => self.limit.lock().note_accepted(batch.len()),
                Err(PostError::Unanswered(_)) => self.limit.lock().note_unanswered(batch.len()),
                Err(PostError::Refused(StatusCode::PAYLOAD_TOO_LARGE)) => {
                    self.limit.lock().note_too_large(batch.len());
                    let smaller = self.batch_of(batch);
                    if smaller.len() < batch.len() {
                        batch = smaller;
                        continue;
                    }
                    // One line must not hold up all others for ever.
                    if let Some(short) = shortened(batch) {
                        return webhook.post(CONTENT_TYPE, short).await.map(|()| batch.len());
                    }
                }
                Err(PostError::Refused(_) | PostError::Unsent(_)) => {}
            }
            return posted.map(|()| batch.len());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use http_body_util::{BodyExt as _, Empty};
    use hyper::body::{Bytes, Incoming};
    use hyper::server::conn::http1::Builder;
    use hyper::{Request, Response};
    use hyper_util::rt::TokioIo;
    use serde_json::json;

    use super::*;

    /// A webhook that requires the token `right`, and keeps the bodies that it accepts.
    async fn receiver(bytes_max: usize) -> (String, Arc<Mutex<Vec<String>>>) {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, bodies) = (listener.local_addr().unwrap(), Arc::new(Mutex::new(Vec::new())));
        let kept = Arc::clone(&bodies);
        let service = hyper::service::service_fn(move |request: Request<Incoming>| {
            let kept = Arc::clone(&kept);
            async move {
                let is_known = request.headers().get_all("authorization").iter().eq(["Bearer right"].iter());
                let body = request.into_body().collect().await.unwrap().to_bytes();
                let status: u16 = match (is_known, body.len() <= bytes_max) {
                    (false, _) => 401,
                    (true, false) => 413,
                    (true, true) => 204,
                };
                kept.lock().extend((status == 204).then(|| String::from_utf8(body.to_vec()).unwrap()));
                Ok::<_, Infallible>(Response::builder().status(status).body(Empty::<Bytes>::new()).unwrap())
            }
        });
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                tokio::spawn(Builder::new().serve_connection(TokioIo::new(socket), service.clone()));
            }
        });
        (format!("http://user:secret@{address}/?secret"), bodies)
    }

    #[tokio::test]
    async fn a_backlog_arrives_in_batches_that_the_receiver_accepts_once_the_token_is_right() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let line = |number: u32| format!("{}\n", json!({ "number": number, "path": "a".repeat(1000) }));
        let lines: String = (0..700).map(line).collect();
        let long = format!("{}\n", json!({ "identity": "ann", "path": "a".repeat(200_000) }));
        let short = format!("{}\n", json!({ "identity": "ann", "omitted": ["path"] }));
        for (bytes_max, expected) in [(usize::MAX, &long), (100_000, &short)] {
            let (url, bodies) = receiver(bytes_max).await;
            let (sink, backlog) =
                (Sink::new(&url, Some(file.path().to_owned())).unwrap(), [&*lines, &long, &lines].concat());
            std::fs::write(&file, "Authorization: Bearer secret").unwrap();
            let error = sink.send(&backlog).await.unwrap_err().to_string();
            assert!(error.contains("401") && !error.contains("secret"), "{error}");
            std::fs::write(&file, "Authorization: Bearer right").unwrap();
            let mut sent_bytes = 0;
            while sent_bytes < backlog.len() {
                sent_bytes += sink.send(&backlog[sent_bytes..]).await.unwrap();
            }
            assert!(bodies.lock().iter().all(|body| body.len() <= 512 << 10 && body.ends_with('\n')));
            assert!(bodies.lock().concat() == [&*lines, expected, &lines].concat());
        }
    }
}
