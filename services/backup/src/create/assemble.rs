//! Turns entries into records, reads their data ahead, and passes both to the writing thread.

use super::content::{Content, append, length_within};
use super::source::{Entry, Source};
use crate::archive::{Link, Node, Place, Record, Writer};
use crate::error::{Error, Result};
use crate::files::{Output, Prefix};
use crate::progress::{Progress, Totals};
use bytes::Bytes;
use holdfast_common::InodeId;
use holdfast_proto::backup::Checkpoint;
use holdfast_proto::meta::Kind;
use holdfast_proto::volume::Span;
use holdfast_spill::{Map, Queue, Store};
use std::io::{BufWriter, ErrorKind, Write};
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::mpsc::{self, Receiver, Sender};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinHandle;

const READ_BYTES_MAX: u32 = 1 << 20;
/// The limits of what is read ahead, across files.
const AHEAD_BYTES_MAX: usize = 16 << 20;
const AHEAD_PIECES_MAX: usize = 128;
/// Larger pieces are written without a copy.
const BUFFER_BYTES: usize = 64 << 10;
/// Changed ranges after which a file continues in another record.
const UPDATE_SPANS_MAX: usize = 1024;

enum Piece {
    Record(Record),
    Data(u64, JoinHandle<Result<Vec<Bytes>>>, OwnedSemaphorePermit),
}

/// A name of a socket.
#[derive(prost::Message)]
struct Socket {
    #[prost(message, required, tag = "1")]
    node: Node,
    #[prost(uint64, optional, tag = "2")]
    linked: Option<u64>,
}

pub(super) struct Assembler {
    source: Arc<Source>,
    pieces: Sender<Piece>,
    budget: Arc<Semaphore>,
    /// The two parts of a place, for each inode with several names.
    first_places: Map<InodeId, (Bytes, Bytes)>,
    /// They come last. Tar sees the top directory for each, and would take the directories below it for complete.
    sockets: Queue<Socket>,
    /// The records that the output has, and those of them that have been passed.
    kept: Prefix,
    passed: Prefix,
}

impl Assembler {
    /// The thread ends when it fails, or after the assembler is dropped.
    pub(super) fn start(
        source: Arc<Source>,
        output: Output,
        top: Box<Node>,
        progress: Progress,
    ) -> (Self, JoinHandle<Result<()>>) {
        let (Output { sink, position, kept, checkpoints }, (pieces, receiver)) =
            (output, mpsc::channel(AHEAD_PIECES_MAX));
        let (resumed, sender) = checkpoints.map(|it| (it.resumed, it.sender)).unzip();
        let writer = Writer::resume(BufWriter::with_capacity(BUFFER_BYTES, sink), position, source.base.is_some());
        let (writer, marker) = (writer.with_top(top).with_checkpoint(resumed.flatten()), sender.map(|it| (it, kept)));
        let thread = tokio::task::spawn_blocking(move || write(writer, receiver, marker, &progress));
        let (budget, store) = (Arc::new(Semaphore::new(AHEAD_BYTES_MAX)), Store::default());
        let (first_places, sockets) = (store.map(), store.queue());
        (Self { source, pieces, budget, first_places, sockets, kept, passed: Prefix::default() }, thread)
    }

    pub(super) async fn run(&mut self, mut entries: Receiver<JoinHandle<Result<Entry>>>) -> Result<()> {
        while let Some(task) = entries.recv().await {
            match task.await?? {
                Entry::Complete(record) => _ = self.put(record).await?,
                Entry::New { node, linked, .. } if node.kind() == Kind::Socket => {
                    self.sockets.push(&Socket { node: *node, linked: linked.map(|it| it.0) })?;
                }
                Entry::New { node, content, linked } => self.add(node, content, linked).await?,
                Entry::Changed { mut node, content, mut page, mut cursor } => {
                    while let Some(spans) = page {
                        for span in spans {
                            self.add_change(&mut node, &content, span).await?;
                        }
                        page = self.source.next_ranges(content.inode, &mut cursor).await?;
                    }
                    self.put_file(node, &content).await?;
                }
            }
        }
        while let Some(Socket { node, linked }) = self.sockets.pop()? {
            self.add(node.into(), None, linked.map(InodeId)).await?;
        }
        Ok(())
    }

    async fn add(&mut self, mut node: Box<Node>, content: Option<Arc<Content>>, linked: Option<InodeId>) -> Result<()> {
        if let Some(inode) = linked
            && let Place { anchor, below } = node.place.clone()
            && let Some((anchor, below)) = self.first_places.insert_if_absent(&inode, &(anchor, below))?
        {
            let Node { place, kind, mode, uid, gid, mtime_ns, .. } = *node;
            let attributes = Some(Box::new(Node { mode, uid, gid, mtime_ns, ..Node::default() }));
            let link = Link { place, source: Place { anchor, below }, kind, attributes };
            return self.put(Record::Link(link)).await.map(drop);
        }
        let Some(content) = content else { return self.put(Record::Node(node)).await.map(drop) };
        node.data = content.map().await?;
        self.put_file(node, &content).await
    }

    /// Divides a changed range into data and holes.
    async fn add_change(&mut self, node: &mut Node, content: &Arc<Content>, mut rest: Span) -> Result<()> {
        rest.end = rest.end.min(node.size_bytes);
        while rest.start < rest.end {
            let mut start = rest.start;
            for span in content.next_data(&mut rest).await? {
                append(&mut node.holes, Span { start, end: span.start }, 0);
                append(&mut node.data, span, 0);
                start = span.end;
            }
            append(&mut node.holes, Span { start, end: rest.start }, 0);
            if node.data.len() + node.holes.len() >= UPDATE_SPANS_MAX {
                let (data, holes) = (std::mem::take(&mut node.data), std::mem::take(&mut node.holes));
                self.put_file(Box::new(Node { data, holes, is_partial: true, ..node.clone() }), content).await?;
            }
        }
        Ok(())
    }

    async fn put_file(&mut self, node: Box<Node>, content: &Arc<Content>) -> Result<()> {
        let spans = node.data.clone();
        if !self.put(Record::Node(node)).await? {
            return Ok(());
        }
        for mut rest in spans {
            while rest.start < rest.end {
                let length = length_within(rest, READ_BYTES_MAX);
                let permit = Arc::clone(&self.budget).acquire_many_owned(length).await.map_err(|_| Error::Stopped)?;
                let read = tokio::spawn(Arc::clone(content).read(rest.start, length));
                self.pieces.send(Piece::Data(rest.start, read, permit)).await.map_err(|_| Error::Stopped)?;
                rest.start += u64::from(length);
            }
        }
        Ok(())
    }

    /// False if the output has the record and its data already.
    pub(super) async fn put(&mut self, record: Record) -> Result<bool> {
        if self.passed.records_count < self.kept.records_count && !matches!(record, Record::End(_)) {
            self.passed.add(&record);
            return Ok(false);
        }
        // Deleting a snapshot between the base and the target reorders the changes.
        if self.passed != self.kept {
            return Err(Error::NotResumable);
        }
        self.pieces.send(Piece::Record(record)).await.map(|()| true).map_err(|_| Error::Stopped)
    }
}

/// The receiver of checkpoints, and the records so far.
type Marker = Option<(std::sync::mpsc::Sender<Checkpoint>, Prefix)>;

fn write(
    mut writer: Writer<impl Write>,
    mut pieces: Receiver<Piece>,
    mut marker: Marker,
    progress: &Progress,
) -> Result<()> {
    let runtime = Handle::current();
    while let Some(piece) = pieces.blocking_recv() {
        match piece {
            Piece::Record(record) => {
                writer.record(&record).map_err(|error| match error.kind() {
                    ErrorKind::InvalidData => Error::NotResumable,
                    _ => Error::Write(error),
                })?;
                if let Some((sender, written)) = &mut marker {
                    // The first record has the volume's present settings, so it cannot be repeated.
                    if written.records_count > 0 {
                        let Totals { files_count, data_bytes } = progress.totals();
                        drop(sender.send(written.added_to(Checkpoint {
                            files_count,
                            data_bytes,
                            ..writer.checkpoint()
                        })));
                    }
                    written.add(&record);
                }
                progress.count_record(&record);
            }
            Piece::Data(mut offset, read, _permit) => {
                for bytes in runtime.block_on(read)?? {
                    writer.data(offset, &bytes).map_err(Error::Write)?;
                    offset += bytes.len() as u64;
                    progress.count_data(bytes.len() as u64);
                    progress.pace(bytes.len());
                }
            }
        }
    }
    Ok(())
}
