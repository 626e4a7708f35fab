//! Sends a volume's change feed to a file or a webhook. The cursor is stored only after its lines, so each arrives at least once.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use futures::future::BoxFuture;
use holdfast_client_fuse::{cluster_id, volume_id};
use holdfast_common::{Backoff, ClusterId, VolumeId};
use holdfast_control::{Duties, Outcome, Periodic};
use holdfast_outbound::Sink;
use holdfast_process::identity::MountIdentity;
use holdfast_proto::duties::Duty;
use holdfast_proto::volume::ChangeKind;
use holdfast_security::Keyring;
use holdfast_volume::Sessions;
use holdfast_volume::feed::{Cursor, Line, POLL_INTERVAL, Reader};
use serde_json::json;

use crate::config::AuditTrailConfig;
use crate::duties::publishing;
use crate::service::{Context, Service};

const AUDIT_TRAIL: Duty = Duty::new("audit_trail", "sending the audit trail").tolerating_ms(15_000);
const REMEDY: &str =
    "start the receiver, or correct 'holdfast audit-trail --to'; the volume keeps only its last 65,536 events";
/// Gateways store their position here after each delivery of events.
const DELIVERY: &str = ".s3/delivery";
/// A batch takes no further page beyond this.
const BATCH_BYTES_MAX: usize = 512 << 10;

/// The sender of one volume's audit trail.
pub struct AuditTrail {
    volmgr: String,
    volume: String,
    identity: MountIdentity,
    sink: Sink,
    cursor_file: PathBuf,
}

/// Lines that were read and not sent.
#[derive(Default)]
struct Batch {
    lines: String,
    /// The offset after each line, and its cursor.
    ends: Vec<(usize, Cursor)>,
}

pub(crate) fn identity_of(AuditTrailConfig { volume, credential, .. }: &AuditTrailConfig) -> MountIdentity {
    credential
        .as_deref()
        .map_or_else(|| MountIdentity::of_command(volume), |file| MountIdentity::find(Some(file), volume))
}

/// The volume of the mount on which a file is, or would be created. Blocks.
fn volume_of(file: &Path) -> Option<(ClusterId, VolumeId)> {
    let existing = file.ancestors().find(|it| it.exists())?;
    Some((cluster_id(existing)?, VolumeId(volume_id(existing)?)))
}

impl AuditTrail {
    /// Changes nothing, and does not contact the cluster.
    pub fn new(config: AuditTrailConfig, volmgr: String) -> Result<Self> {
        let identity = identity_of(&config);
        let sink = Sink::new(&config.to, config.header_file).map_err(|why| anyhow!("invalid destination: {why}"))?;
        let cursor_file = match (config.cursor_file, sink.file()) {
            (Some(file), _) => std::path::absolute(file)?,
            (None, Some(file)) if !file.starts_with("/dev/stdout") => file.with_added_extension("cursor"),
            (None, _) => bail!("{sink} needs a cursor file; see 'holdfast audit-trail --help'"),
        };
        ensure!(sink.file() != Some(cursor_file.as_path()), "the cursor needs a file of its own");
        Ok(Self { volmgr, volume: config.volume, identity, sink, cursor_file })
    }

    /// Fails for mistakes that no retry corrects. A host's service starts anyway, and reports them in `status`.
    pub async fn check(&self) -> Result<()> {
        self.sink.check().map_err(anyhow::Error::from_boxed)?;
        if self.written_files().all(|file| volume_of(file).is_none()) {
            return Ok(());
        }
        let sessions = Sessions::default();
        let opened = Box::pin(sessions.open(&self.volmgr, &self.volume, &self.identity)).await.map(|fs| fs.identity());
        Box::pin(sessions.close()).await;
        match opened {
            Ok(source) => self.require_outside(source).await,
            Err(_) => Ok(()),
        }
    }

    fn written_files(&self) -> impl Iterator<Item = &Path> {
        self.sink.file().into_iter().chain([self.cursor_file.as_path()])
    }

    /// In the source volume, each write of the sender would cause the next one. A mount can appear at any time.
    async fn require_outside(&self, source: (ClusterId, VolumeId)) -> Result<()> {
        let files: Vec<_> = self.written_files().map(Path::to_owned).collect();
        let find = move || files.into_iter().find(|file| volume_of(file) == Some(source));
        let Some(file) = tokio::task::spawn_blocking(find).await? else { return Ok(()) };
        bail!(
            "{} is in volume '{}', so the trail would log its own writes; keep it elsewhere",
            file.display(),
            self.volume
        )
    }

    fn stored_cursor(&self) -> Result<Option<Cursor>> {
        let read = match std::fs::read_to_string(&self.cursor_file) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            text => text.map_err(anyhow::Error::from).and_then(|it| it.trim().parse().map_err(anyhow::Error::msg)),
        };
        read.map(Some).with_context(|| format!("cannot read {}", self.cursor_file.display()))
    }

    async fn store(&self, cursor: Cursor) -> Result<()> {
        let path = self.cursor_file.clone();
        let stored = tokio::task::spawn_blocking(move || {
            holdfast_storage::replace_file(&path, format!("{cursor}\n").as_bytes())
        });
        stored.await?.with_context(|| format!("cannot write {}", self.cursor_file.display()))
    }

    fn add(&self, batch: &mut Batch, (cursor, line): (Cursor, Line)) {
        if matches!(&line, Line::Change { change, .. } if change.kind() == ChangeKind::Attributes && change.path == DELIVERY)
        {
            return;
        }
        let mut value = line.json(cursor);
        value["volume"] = self.volume.clone().into();
        batch.lines += &format!("{value}\n");
        batch.ends.push((batch.lines.len(), cursor));
    }

    /// Stores the cursor between requests, so that a receiver which accepts only a few in a row still gets all lines.
    async fn deliver(&self, Batch { lines, ends }: Batch) -> Result<()> {
        let mut sent_bytes = 0;
        while sent_bytes < lines.len() {
            if let Some(&(_, cursor)) = ends.iter().find(|(end, _)| *end == sent_bytes) {
                self.store(cursor).await?;
            }
            sent_bytes += self.sink.send(&lines[sent_bytes..]).await.map_err(anyhow::Error::from_boxed)?;
        }
        Ok(())
    }

    /// Returns only after a failure. `is_sent` is called after each batch.
    async fn send(&self, sessions: &Sessions, mut is_sent: impl FnMut()) -> Result<Outcome> {
        let fs = Box::pin(sessions.open(&self.volmgr, &self.volume, &self.identity)).await?;
        let (mut reader, mut stored) = (Reader::open(&fs, &self.volume).await?, self.stored_cursor()?);
        // A new trail, and that of a restored volume, begin with the oldest event that is kept.
        let oldest = Cursor { sequence: 0, ..reader.cursor };
        let first = reader.resume(stored.unwrap_or(oldest));
        if matches!(first, Line::Gap { .. }) {
            reader.resume(oldest);
        }
        let mut batch = Batch::default();
        self.add(&mut batch, (reader.cursor, first));
        loop {
            let before = reader.cursor;
            let page = reader.read().await;
            let is_more = reader.cursor != before;
            let failure = page.map(|lines| lines.into_iter().for_each(|line| self.add(&mut batch, line))).err();
            if is_more && batch.lines.len() < BATCH_BYTES_MAX {
                continue;
            }
            if !batch.lines.is_empty() || stored != Some(reader.cursor) {
                self.require_outside(fs.identity()).await?;
            }
            self.deliver(std::mem::take(&mut batch)).await?;
            if stored.replace(reader.cursor) != Some(reader.cursor) {
                self.store(reader.cursor).await?;
            }
            failure.map_or(Ok(()), Err)?;
            is_sent();
            if !is_more {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    }

    async fn repeat(&self, context: &Context, duties: &Duties) {
        let (key, mut is_first) = (AUDIT_TRAIL.on_volume(&self.volume), true);
        let mut is_sent = || {
            duties.succeeded(key.clone());
            if std::mem::take(&mut is_first) {
                context.ready("audit-trail", json!({ "volume": self.volume }), format!("sending the {}", self.title()));
            }
        };
        let mut periodic = Periodic::new(duties, Duration::ZERO).retrying(Backoff::BACKGROUND).until(&context.stop);
        while periodic.next_round().await {
            let sessions = Sessions::default();
            periodic.run(key.clone(), REMEDY, Box::pin(self.send(&sessions, &mut is_sent))).await;
            Box::pin(sessions.close()).await;
        }
    }
}

impl Service for AuditTrail {
    fn title(&self) -> String {
        format!("audit trail of '{}' to {}", self.volume, self.sink)
    }

    fn keyring(&self) -> Result<Keyring> {
        self.identity.keyring()
    }

    fn serve<'a>(&'a self, context: &'a Context) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            context.settle();
            let duties = Duties::default();
            publishing(&duties, self.title(), &self.volmgr, self, Box::pin(self.repeat(context, &duties))).await;
            Ok(())
        })
    }
}
