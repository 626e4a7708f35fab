//! Destinations of events and logs.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use hyper::{Request, Uri};

use crate::{Connection, StdError, authority, parse_url};

const TIMEOUT: Duration = Duration::from_secs(10);

/// The URL of a webhook. It may contain a token, so it is never shown.
#[derive(Clone)]
pub struct Webhook(Uri);

impl FromStr for Webhook {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        parse_url(text).map(Self)
    }
}

impl Webhook {
    /// Succeeds if it answers with 2xx in time. Redirects are not followed.
    pub async fn post(&self, content_type: &str, body: String) -> Result<(), StdError> {
        let post = async {
            let mut connection = Connection::open(&self.0).await?;
            if connection.is_tls_1_2 {
                return Err("it does not support TLS 1.3".into());
            }
            let target = self.0.path_and_query().map_or("/".to_owned(), ToString::to_string);
            let request = Request::post(target).header("host", authority(&self.0)).header("content-type", content_type);
            let status = connection.sender.send_request(request.body(body.into())?).await?.status();
            if status.is_success() { Ok(()) } else { Err(format!("it answered {status}").into()) }
        };
        tokio::time::timeout(TIMEOUT, Box::pin(post)).await?
    }
}

/// A destination of JSON lines.
#[derive(Clone)]
pub enum Sink {
    /// It is opened for each batch, so that it can be rotated by renaming.
    File(PathBuf),
    /// It gets one request for each batch.
    Webhook(Webhook),
}

impl FromStr for Sink {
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
        match self {
            Self::File(path) => path.display().fmt(to),
            Self::Webhook(Webhook(url)) => write!(to, "the webhook at {}", authority(url)),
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
    /// Returns when the lines are durable, or the webhook has accepted them. After a failure, some may have arrived.
    pub async fn send(&self, lines: String) -> Result<(), StdError> {
        let sent = match self.clone() {
            Self::File(path) => tokio::task::spawn_blocking(move || append(&path, &lines)).await?.map_err(Into::into),
            Self::Webhook(webhook) => webhook.post("application/x-ndjson", lines).await,
        };
        sent.map_err(|error| format!("cannot write to {self}: {error}").into())
    }
}
