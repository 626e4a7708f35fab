//! Writes a snapshot, or its changes since another one, as an archive.
//!
//! Three stages run at once, joined by bounded queues that keep the order: `walk` finds the inodes and starts to read their
//! attributes, `assemble` makes records and starts to read their data, and a thread hashes and writes. Every read is a task
//! of its own, so that none reaches its deadline while the output is blocked.

mod assemble;
mod content;
mod part;
mod source;
mod walk;

use self::assemble::Assembler;
use self::part::Part;
use self::source::Source;
use crate::archive::{Identity, Node, Place, Record, STAGING, Start, VERSION};
use crate::error::{Error, Result};
use crate::files::Destination;
use crate::inspect::describe;
use crate::progress::Progress;
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{LocalBoxFuture, try_join};
use holdfast_client::FileSystem;
use holdfast_mirror::names::{find, join};
use holdfast_mirror::{hold, hold_lasting, holds, release, settings, snapshots};
use holdfast_proto::volume::Snapshot;
use std::sync::Arc;
use tokio::sync::mpsc;

/// Inodes whose attributes are read ahead.
const ENTRIES_AHEAD_MAX: usize = 64;

/// A backup to create.
pub struct Backup<'a> {
    /// The volume.
    pub fs: &'a FileSystem,
    /// `VOLUME[/PATH]`, for people.
    pub source: String,
    /// The state to save.
    pub snapshot: &'a Snapshot,
    /// The directory to save, from that of the snapshot.
    pub path: Bytes,
    /// An older snapshot of the same directory, for an incremental backup.
    pub base: Option<&'a Snapshot>,
    /// The volume's setting, which its table does not have.
    pub async_dirs: bool,
}

impl<'a> Backup<'a> {
    /// After a failure, the archive lacks its last record.
    pub fn write(self, destination: Destination, progress: Progress) -> LocalBoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let source = Arc::new(self.source().boxed_local().await?);
            let start = self.start(&source).boxed_local().await?;
            let (wanted, counter) = (start.clone(), progress.clone());
            let Some(output) = tokio::task::spawn_blocking(move || destination.open(&wanted, &counter)).await?? else {
                return Ok(());
            };
            let top = describe(self.fs, &source.target.attributes(self.fs).await?, Place::default()).await?;
            let (assembler, writer) = Assembler::start(Arc::clone(&source), output, top.clone(), progress);
            let produced = produce(&source, start, top, assembler).boxed_local().await;
            // If the writer has failed, that is the cause.
            writer.await?.and(produced)
        })
    }

    async fn part(&self, snapshot: &Snapshot) -> Result<Part> {
        hold(self.fs, snapshot, "backup create").await?;
        let part = Part::of(self.fs, snapshot, &self.path).await?;
        if find(self.fs, snapshot.root(), &join(&self.path, STAGING)).await?.is_some() {
            Err(Error::PartialSource)
        } else {
            Ok(part)
        }
    }

    async fn source(&self) -> Result<Source> {
        let mut source = Source { fs: self.fs.clone(), target: self.part(self.snapshot).await?, base: None };
        let Some(base) = self.base else { return Ok(source) };
        if base.order() >= self.snapshot.order() {
            return Err(Error::BaseNotOlder);
        }
        if !source.target.can_follow(self.fs, source.base.insert(self.part(base).await?)).await? {
            return Err(Error::OtherDirectory);
        }
        Ok(source)
    }

    async fn start(&self, source: &Source) -> Result<Box<Start>> {
        let Self { fs, snapshot, base, async_dirs, .. } = *self;
        Ok(Box::new(Start {
            version: VERSION,
            identity: identity_of(fs, &source.target),
            base: source.base.as_ref().map(|base| identity_of(fs, base)),
            source: self.source.clone(),
            name: snapshot.name.clone(),
            base_name: base.map(|base| base.name.clone()).unwrap_or_default(),
            settings: settings::within(Box::pin(settings::read_with_inherited(fs, snapshot)).await?, &self.path),
            storage: fs.refresh_storage().await?,
            async_dirs,
            has_store: source.target.has_store(fs).await?,
        }))
    }
}

async fn produce(source: &Arc<Source>, start: Box<Start>, top: Box<Node>, mut assembler: Assembler) -> Result<()> {
    assembler.put(Record::Start(start)).await?;
    let (sender, receiver) = mpsc::channel(ENTRIES_AHEAD_MAX);
    try_join(walk::run(source, sender).boxed_local(), assembler.run(receiver).boxed_local()).await?;
    assembler.put(Record::End(top)).await.map(drop)
}

fn identity_of(fs: &FileSystem, part @ Part { snapshot, .. }: &Part) -> Identity {
    let ((cluster, volume), mut source) = (fs.identity(), [0; 8]);
    let hash = blake3::hash(&[format!("{cluster}/{}/", volume.0).into_bytes(), part.name()].concat());
    source.copy_from_slice(&hash.as_bytes()[..8]);
    Identity { source: u64::from_le_bytes(source), snapshot: snapshot.order(), created_ns: snapshot.created_ns }
}

/// Keeps schedules from deleting a snapshot that was backed up, and releases the directory's older ones from this tag.
/// The base stays held too, because the program that receives the archive may still fail.
pub async fn keep_as_base(fs: &FileSystem, snapshot: &Snapshot, base: Option<&Snapshot>, tag: &str) -> Result<()> {
    if snapshot.is_scheduled() {
        hold_lasting(fs, snapshot, tag).await?;
    }
    let held = holds(fs).await?;
    for other in snapshots(fs).await? {
        let is_held = held.iter().any(|it| it.is_lasting && it.snapshot == other.id && it.name == tag);
        let is_needed = other.order() >= snapshot.order() || base.is_some_and(|base| base.id == other.id);
        if is_held && !is_needed && other.directory == snapshot.directory {
            release(fs, &other, tag).await?;
        }
    }
    Ok(())
}
