//! Raft snapshots on their way from node to node, in pieces: read from a file at one end, put together again at the other.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use backon::Retryable;
use bytes::Bytes;
use holdfast_common::checksum::crc32c;
use holdfast_common::{Backoff, NodeId, RaftGroupId};
use holdfast_consensus::{GroupMessage, Node, Outgoing, Shortfall, SpaceClaim, StateMachine};
use holdfast_proto::raft::{SnapshotPiece, SnapshotPieceAnswer};
use holdfast_storage::is_no_space;
use parking_lot::Mutex;
use tokio::task::{JoinError, spawn_blocking};

/// Bytes of a snapshot in one call.
pub const PIECE_BYTES: usize = 1 << 20;
/// Longest wait for the answer to a piece. An earlier release syncs the whole file with the last one, so this is far above what a slow
/// link or disk takes. A dead peer is found sooner, by the connection's pings.
pub const PIECE_TIMEOUT: Duration = Duration::from_secs(600);
/// An interrupted transfer waits for its peer as long as it has run, but at least this long, and at most [`PIECE_TIMEOUT`].
const PATIENCE_MIN: Duration = Duration::from_secs(30);
/// Snapshots coming in at once; the one with the oldest last piece gives way to a further one.
const TRANSFERS_MAX: usize = 16;
/// A snapshot is synced in steps of this size, because a sync of the log waits for whatever its disk is flushing.
const UNSYNCED_BYTES_MAX: u64 = 8 * PIECE_BYTES as u64;

/// Reason why a snapshot was not delivered. `E` is of the call.
#[derive(Debug, thiserror::Error)]
pub enum ShipFailed<E> {
    /// It could not be read.
    #[error(transparent)]
    File(#[from] io::Error),
    /// The process ends.
    #[error(transparent)]
    Task(#[from] JoinError),
    /// The receiver cannot be called.
    #[error("its address is not known")]
    UnknownAddress,
    /// The call failed.
    #[error("{0}")]
    Call(E),
    /// The other node's words.
    #[error("{0}")]
    Refused(String),
}

/// Sends a snapshot, even if its files are removed meanwhile, and resumes after a failed call. `head` says whose it is; its `message` goes with the last
/// piece. `send` is one call.
///
/// # Errors
/// [`ShipFailed`].
pub async fn ship<E, F: Future<Output = Result<SnapshotPieceAnswer, E>>>(
    file: PathBuf,
    head: SnapshotPiece,
    send: impl Fn(SnapshotPiece, Bytes) -> F,
) -> Result<(), ShipFailed<E>> {
    static TRANSFERS: AtomicU64 = AtomicU64::new(1);
    let transfer = TRANSFERS.fetch_add(1, Ordering::Relaxed);
    let open = move || Outgoing::open(&file).map(|file| (file.length(), Arc::new(file)));
    let (length, file) = spawn_blocking(open).await??;
    let (started, mut offset) = (Instant::now(), 0);
    loop {
        let mut bytes = vec![0; usize::try_from(length - offset).unwrap_or(usize::MAX).min(PIECE_BYTES)];
        let (file, last) = (Arc::clone(&file), offset + bytes.len() as u64 == length);
        let bytes =
            spawn_blocking(move || file.read_exact_at(&mut bytes, offset).map(|()| Bytes::from(bytes))).await??;
        let message = if last { head.message.clone() } else { Bytes::new() };
        let piece = SnapshotPiece {
            transfer,
            offset,
            crc: crc32c(&bytes),
            last,
            message,
            length_bytes: length,
            ..head.clone()
        };
        offset += bytes.len() as u64;
        let attempt = || send(piece.clone(), bytes.clone());
        let mut answer = attempt().await;
        // At the first piece there is nothing to resume, and other transfers may be waiting.
        if answer.is_err() && piece.offset > 0 {
            answer = attempt.retry(Backoff::PROMPT.within(started.elapsed().clamp(PATIENCE_MIN, PIECE_TIMEOUT))).await;
        }
        let answer = answer.map_err(ShipFailed::Call)?;
        if !answer.accepted {
            return Err(ShipFailed::Refused(answer.detail));
        }
        if last {
            return Ok(());
        }
    }
}

/// Answer to a piece that was taken, or was not.
#[must_use]
pub fn answer_of<E: std::fmt::Display>(taken: Result<(), E>) -> SnapshotPieceAnswer {
    let detail = taken.err().map(|why| why.to_string());
    SnapshotPieceAnswer { accepted: detail.is_none(), detail: detail.unwrap_or_default() }
}

/// Claims the space for a whole snapshot, if anybody keeps account of it.
pub type Admit<'a> = &'a dyn Fn() -> Result<Option<SpaceClaim>, Shortfall>;

/// Snapshots of which not all pieces have come.
#[derive(Default)]
pub struct Arrivals(Mutex<Transfers>);

/// Reason why a piece of a snapshot was not taken.
#[derive(Debug, thiserror::Error)]
pub enum PieceRefused {
    /// Its checksum is of something else.
    #[error("the snapshot piece is damaged")]
    Damaged,
    /// One before it is missing.
    #[error("the snapshot piece is out of sequence")]
    Gap,
    /// The whole snapshot would not fit.
    #[error(transparent)]
    NoRoom(#[from] Shortfall),
    /// It could not be written.
    #[error(transparent)]
    Io(#[from] io::Error),
}

#[derive(Default)]
struct Transfers {
    /// The latest of each group, with the count at its last piece. A finished one stays, because its last piece may come again.
    by_group: BTreeMap<u64, (u64, Arc<Mutex<Transfer>>)>,
    pieces_count: u64,
}

struct Transfer {
    /// The sender, its generation, and its number for the transfer.
    source: [u64; 3],
    written_bytes: u64,
    /// `None` once it is finished.
    file: Option<File>,
    path: PathBuf,
    /// Likewise.
    claim: Option<SpaceClaim>,
    last_piece_at: Instant,
}

impl Drop for Transfer {
    fn drop(&mut self) {
        match self.claim.take().zip(self.path.file_name()) {
            Some((claim, name)) => claim.abandon(name.to_string_lossy().into_owned()),
            // A finished one was renamed away and has nothing here. What cannot be removed is removed at the next start.
            None => _ = std::fs::remove_file(&self.path),
        }
    }
}

impl Arrivals {
    /// Takes a piece, and gives the snapshot to `node` if it was the last one. Blocks. After an error the sender must start over.
    pub fn deliver<S: StateMachine>(
        &self,
        node: &Node<S>,
        piece: &SnapshotPiece,
        body: &[u8],
    ) -> Result<(), PieceRefused> {
        let group = RaftGroupId(piece.group);
        let admit = || node.admit_snapshot(group, piece.length_bytes).map(Some);
        let whole = self.put(&node.snapshot_directory(), piece, body, &admit).inspect_err(|refused| {
            if matches!(refused, PieceRefused::Io(error) if is_no_space(error)) {
                node.note_no_space(group, piece.length_bytes, piece.offset);
            }
        })?;
        if let Some(file) = whole {
            node.deliver_snapshot(NodeId(piece.from), GroupMessage { group, bytes: piece.message.clone() }, file);
        }
        Ok(())
    }

    /// Frees the space of transfers that their senders have given up. Returns the thread that removes their files, if there are any.
    pub fn expire(&self, now: Instant) -> Option<JoinHandle<()>> {
        let is_abandoned = |it: &Transfer| now.saturating_duration_since(it.last_piece_at) > PIECE_TIMEOUT;
        let mut transfers = self.0.try_lock()?;
        let abandoned =
            transfers.by_group.extract_if(.., |_, (_, it)| it.try_lock().is_some_and(|it| is_abandoned(&it)));
        let abandoned = Some(Vec::from_iter(abandoned)).filter(|it| !it.is_empty())?;
        std::thread::Builder::new().spawn(move || drop(abandoned)).ok()
    }

    /// Takes a piece; the path of the whole file if it was the last one. `admit` is asked at the first one. Blocks.
    ///
    /// # Errors
    /// [`PieceRefused`]: the sender must start over.
    pub fn put(
        &self,
        directory: &Path,
        piece: &SnapshotPiece,
        body: &[u8],
        admit: Admit<'_>,
    ) -> Result<Option<PathBuf>, PieceRefused> {
        if body.len() > PIECE_BYTES || crc32c(body) != piece.crc {
            return Err(PieceRefused::Damaged);
        }
        let transfer = self.0.lock().find(directory, piece, admit)?;
        let taken = transfer.lock().put(piece, body);
        if let Err(PieceRefused::Io(_)) = &taken {
            self.0.lock().by_group.retain(|_, (_, other)| !Arc::ptr_eq(other, &transfer));
        }
        taken
    }
}

impl Transfers {
    /// The transfer of a piece's group. A first piece replaces it.
    fn find(
        &mut self,
        directory: &Path,
        piece: &SnapshotPiece,
        admit: Admit<'_>,
    ) -> Result<Arc<Mutex<Transfer>>, PieceRefused> {
        self.pieces_count += 1;
        if piece.offset == 0 {
            self.by_group.remove(&piece.group);
            let oldest = self.by_group.iter().min_by_key(|(_, (used, _))| *used).map(|(group, _)| *group);
            if let Some(oldest) = oldest.filter(|_| self.by_group.len() >= TRANSFERS_MAX) {
                self.by_group.remove(&oldest);
            }
            let transfer = Transfer::begin(directory, piece, self.pieces_count, admit()?)?;
            self.by_group.insert(piece.group, (0, Arc::new(Mutex::new(transfer))));
        }
        let (used, transfer) = self.by_group.get_mut(&piece.group).ok_or(PieceRefused::Gap)?;
        // Finished ones give way first.
        *used = if piece.last { 0 } else { self.pieces_count };
        Ok(Arc::clone(transfer))
    }
}

impl Transfer {
    fn begin(directory: &Path, piece: &SnapshotPiece, serial: u64, claim: Option<SpaceClaim>) -> io::Result<Self> {
        let path = directory.join(format!("incoming-{}-{}-{serial}.part", piece.from, piece.group));
        let file = File::options().write(true).create(true).truncate(true).mode(0o600).open(&path)?;
        Ok(Self {
            source: [piece.from, piece.generation, piece.transfer],
            written_bytes: 0,
            file: Some(file),
            path,
            claim,
            last_piece_at: Instant::now(),
        })
    }

    fn put(&mut self, piece: &SnapshotPiece, body: &[u8]) -> Result<Option<PathBuf>, PieceRefused> {
        if self.source != [piece.from, piece.generation, piece.transfer] || piece.offset > self.written_bytes {
            return Err(PieceRefused::Gap);
        }
        self.last_piece_at = Instant::now();
        if piece.offset < self.written_bytes {
            // Its answer was lost.
            return Ok(None);
        }
        // After an error the file stays taken, so that nothing follows a partial write.
        let mut file = self.file.take().ok_or(PieceRefused::Gap)?;
        file.write_all(body)?;
        let end = self.written_bytes + body.len() as u64;
        if piece.last || end.is_multiple_of(UNSYNCED_BYTES_MAX) {
            file.sync_data()?;
        }
        // With this suffix, too, it is removed at the next start.
        let whole = piece.last.then(|| self.path.with_extension("whole.part"));
        match &whole {
            Some(whole) => std::fs::rename(&self.path, whole)?,
            None => self.file = Some(file),
        }
        self.claim.take_if(|_| piece.last);
        self.claim.iter_mut().for_each(|claim| claim.spend(body.len() as u64));
        self.written_bytes = end;
        Ok(whole)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn piece(transfer: u64, offset: u64, body: &[u8], last: bool) -> SnapshotPiece {
        let message = Bytes::new();
        SnapshotPiece {
            from: 2,
            generation: 1,
            group: 7,
            transfer,
            offset,
            crc: crc32c(body),
            last,
            message,
            length_bytes: 0,
        }
    }

    #[test]
    fn pieces_in_order_make_the_file_and_others_start_over() {
        let directory = tempfile::tempdir().unwrap();
        let arrivals = Arrivals::default();
        let put = |transfer, offset, body: &[u8], last| {
            arrivals.put(directory.path(), &piece(transfer, offset, body, last), body, &|| Ok(None))
        };
        assert_eq!(put(1, 0, b"abc", false).unwrap(), None);
        assert!(put(1, 4, b"x", true).is_err(), "a gap");
        let restarted = SnapshotPiece { generation: 2, ..piece(1, 3, b"def", true) };
        assert!(
            arrivals.put(directory.path(), &restarted, b"def", &|| Ok(None)).is_err(),
            "the number of another start"
        );
        assert_eq!(put(2, 0, b"abc", false).unwrap(), None);
        assert_eq!(put(3, 0, b"123", false).unwrap(), None, "a new transfer replaces the former");
        assert!(put(2, 3, b"def", true).is_err());
        assert_eq!(put(4, 0, b"abc", false).unwrap(), None);
        let whole = put(4, 3, b"def", true).unwrap().unwrap();
        assert_eq!(std::fs::read(whole).unwrap(), b"abcdef");
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 1, "nothing else is left");
    }

    #[tokio::test]
    async fn a_transfer_resumes_after_lost_pieces_and_answers_though_its_file_is_removed() {
        let (directory, arrivals) = (tempfile::tempdir().unwrap(), Arrivals::default());
        let (file, content) = (directory.path().join("snapshot"), [1, 2, 3].map(|it| vec![it; PIECE_BYTES]).concat());
        std::fs::write(&file, &content).unwrap();
        let (calls_count, wholes) = (AtomicU64::new(0), Mutex::new(Vec::new()));
        let send = |piece: SnapshotPiece, body: Bytes| {
            let _ = std::fs::remove_file(&file);
            assert_eq!(piece.length_bytes, content.len() as u64);
            let call = calls_count.fetch_add(1, Ordering::Relaxed);
            if call != 1 {
                wholes.lock().extend(arrivals.put(directory.path(), &piece, &body, &|| Ok(None)).unwrap());
            }
            std::future::ready(if [1, 2, 4].contains(&call) { Err("lost") } else { Ok(answer_of::<&str>(Ok(()))) })
        };
        ship(file.clone(), SnapshotPiece::default(), send).await.unwrap();
        assert_eq!((calls_count.into_inner(), wholes.lock().len()), (6, 1));
        assert!(std::fs::read(&wholes.lock()[0]).unwrap() == content);
    }

    #[test]
    fn an_abandoned_transfer_gives_its_space_back() {
        let (directory, arrivals) = (tempfile::tempdir().unwrap(), Arrivals::default());
        arrivals.put(directory.path(), &piece(1, 0, b"abc", false), b"abc", &|| Ok(None)).unwrap();
        let left = [Duration::ZERO, 2 * PIECE_TIMEOUT].map(|later| {
            arrivals.expire(Instant::now() + later).into_iter().for_each(|removal| removal.join().unwrap());
            std::fs::read_dir(directory.path()).unwrap().count()
        });
        assert_eq!(left, [1, 0]);
    }

    #[test]
    fn a_damaged_piece_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let wrong = SnapshotPiece { crc: 1, ..piece(1, 0, b"abc", true) };
        assert!(Arrivals::default().put(directory.path(), &wrong, b"abc", &|| Ok(None)).is_err());
    }
}
