//! Operations on open files' data.

use super::names::create_request;
use super::sources::{Wanted, chunk_ranges};
use super::{FileHandle, FileSystem, attributes_of, missing};
use crate::chunk_reader::Effort;
use crate::core::effects::{Advice, Answer, Call, Input, PlanPiece, Reading};
use crate::kernel::Invalidation;
use crate::mount::Mounted;
use crate::{Attributes, Error, FallocateMode, NewMode, NewNode, OpenMode, Whence, WriteAt};
use bytes::Bytes;
use holdfast_common::limits::FILE_BYTES_MAX;
use holdfast_common::{FileOffset, InodeId, Owner};
use holdfast_proto::lease::LockAction;
use holdfast_proto::meta::{Code, CopyRange, CreateNode, Extent, Fallocate, FallocateMode as ProtoMode, mutation};
use std::ops::Range;
use std::time::Duration;

/// Times an overwrite at a full quota is tried while its file keeps being truncated.
const WRITE_ATTEMPTS_MAX: u32 = 8;
/// Times a read starts over because the map changed under it, or shards are damaged.
const READ_ATTEMPTS_MAX: u32 = 5;
/// From this one on, it reads page by page, which costs more and bypasses the disk cache.
const SALVAGE_ATTEMPT: u32 = 3;
/// Pause of a read that waits for disks.
const OUTAGE_PAUSE: Duration = Duration::from_millis(500);
/// Pause before the third time, when a fresh map alone did not help; each next one is four times as long.
const READ_PAUSE: Duration = Duration::from_millis(100);

/// All methods fail with what the table or the datanodes answer, or when no answer comes before the deadline.
#[allow(clippy::missing_errors_doc)]
impl FileSystem {
    /// Creates and opens a regular file. An existing file is opened as it is, unless `exclusive`.
    pub async fn create(
        &self,
        parent: InodeId,
        name: &[u8],
        mode: impl Into<NewMode>,
        owner: Owner,
        exclusive: bool,
        open: OpenMode,
    ) -> Result<(Attributes, FileHandle), Error> {
        self.check_writable()?;
        let mut request = create_request(parent, name, NewNode::File, mode.into(), owner);
        request.exclusive = exclusive;
        request.open = true;
        self.opened(Call::Create { request, mode: open }, open).await
    }

    /// O_TMPFILE: creates and opens a regular file without a name. It goes with its last handle, unless it is linked.
    pub async fn create_unnamed(
        &self,
        parent: InodeId,
        mode: NewMode,
        owner: Owner,
        open: OpenMode,
    ) -> Result<(Attributes, FileHandle), Error> {
        self.check_writable()?;
        let request =
            CreateNode { unnamed: true, open: true, ..create_request(parent, b"", NewNode::File, mode, owner) };
        match self.opened(Call::Create { request: request.clone(), mode: open }, open).await {
            // A new leader has reaped it before the answer came, and this mount could say that it is open.
            Err(Error::Refused { code: Code::Stale, .. }) => {
                self.opened(Call::Create { request, mode: open }, open).await
            }
            made => made,
        }
    }

    /// Opens a regular file.
    pub async fn open(&self, inode: InodeId, open: OpenMode) -> Result<FileHandle, Error> {
        if open.write {
            self.check_writable()?;
        }
        Ok(self.opened(Call::Open { inode, mode: open }, open).await?.1)
    }

    async fn opened(&self, call: Call, open: OpenMode) -> Result<(Attributes, FileHandle), Error> {
        let Answer::Opened(attr, handle) = self.run_paced(call).await? else { return Err(missing()) };
        let attributes = attributes_of(&attr)?;
        if open.write && !attributes.flags.allow_write(open.append) {
            self.release_unflushed(handle).await?;
            return Err(Error::Refused { code: Code::NotPermitted, detail: "immutable or append-only".to_owned() });
        }
        Ok((attributes, self.noted_as_use(handle)))
    }

    /// The mode of an open file, and its attributes as this mount knows them. Asks nobody.
    pub fn open_file(&self, handle: FileHandle) -> Result<(OpenMode, Attributes), Error> {
        let (mode, attr) = self.mounted.shell.with(|core, _| core.files.open_file(handle))?;
        Ok((mode, attributes_of(&attr)?))
    }

    /// Whether this mount is the one that may map the file of a writable handle. It becomes so if no other has the file open for
    /// writing, as of the last open or request for attributes. Asks nobody. It is not part of the stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn take_mapping_right(&self, handle: FileHandle) -> bool {
        self.mounted.shell.with(|core, _| core.take_mapping_right(handle))
    }

    /// Whether the leader keeps the parts of an append together.
    #[doc(hidden)]
    #[must_use]
    pub fn joins_appends(&self) -> bool {
        self.mounted.shell.with(|core, _| core.joins_appends())
    }

    /// At most `length_bytes`, less only at the end of the file. Pieces in order.
    pub async fn read(&self, handle: FileHandle, offset: u64, length_bytes: u32) -> Result<Vec<Bytes>, Error> {
        self.read_as(Reading::Wanted, handle, offset, length_bytes).await
    }

    /// As [`Self::read`], for pages that the kernel lacks. It is not part of the stable API.
    #[doc(hidden)]
    pub async fn read_pages(&self, handle: FileHandle, offset: u64, length_bytes: u32) -> Result<Vec<Bytes>, Error> {
        self.read_as(Reading::Paged, handle, offset, length_bytes).await
    }

    /// As [`Self::read`], but fetches only the pages or frames of the range. It is not part of the stable API.
    #[doc(hidden)]
    pub async fn read_without_readahead(
        &self,
        handle: FileHandle,
        offset: u64,
        length_bytes: u32,
    ) -> Result<Vec<Bytes>, Error> {
        self.read_as(Reading::Layout, handle, offset, length_bytes).await
    }

    async fn read_as(
        &self,
        mut reading: Reading,
        handle: FileHandle,
        offset: u64,
        length_bytes: u32,
    ) -> Result<Vec<Bytes>, Error> {
        let _measurement = self.pace_read(handle, offset, length_bytes).await;
        self.mounted.count_transfer(length_bytes.into());
        let mut first_advice = Advice::default();
        let Mounted { shell, reader, .. } = &*self.mounted;
        let (begun, locks_pages, mut deadline, mut attempt) = (shell.now(), reading == Reading::Paged, None, 1);
        loop {
            let (pieces, advice) = self.plan(handle, FileOffset(offset), u64::from(length_bytes), reading).await?;
            let ranges = chunk_ranges(&pieces);
            let deadline = deadline.get_or_insert_with(|| reader.deadline(&ranges, begun));
            let wanted = Wanted { handle, deadline: *deadline, locks_pages };
            let attempted_at = if attempt == 1 { begun } else { shell.now() };
            if matches!(reading, Reading::Wanted | Reading::Paged) {
                first_advice = advice;
                self.read_ahead(handle, advice);
                if let ([only], 0, true) = (&ranges[..], offset, advice.is_small_file) {
                    self.read_neighbours(handle, only);
                }
            }
            let effort = Effort {
                is_retry: attempt > 1,
                is_salvage: attempt >= SALVAGE_ATTEMPT,
                ..Effort::of(self.uid, handle)
            };
            let reason = match self.mounted.read_ranges(wanted, &ranges, (first_advice, effort)).await {
                Err(Error::Unreadable(reason)) => reason,
                other => return Ok(put_together(pieces, other?)),
            };
            *deadline = *deadline + reader.excused(&ranges, attempted_at);
            // It holds a page's lock, for which a recall may wait (R20).
            let must_yield = attempt > 1 && shell.with(|core, now| core.is_holding_up_writer(handle, now));
            // A page that the available disks can supply does not wait for the others.
            let waits = (attempt >= SALVAGE_ATTEMPT).then(|| reader.awaits_disks(&ranges, *deadline)).flatten();
            if must_yield || !waits.unwrap_or(attempt < READ_ATTEMPTS_MAX) {
                return Err(Error::Unreadable(reason));
            }
            // The chunk may have been freed since its place was learnt (R5).
            tracing::debug!(?handle, reason, "a read starts over with a fresh map");
            shell.put_in(Input::DoubtGroups);
            if attempt > 1 {
                // Groups are being asked for, or a member comes back.
                shell.runtime.sleep(waits.map_or(READ_PAUSE * 4u32.pow(attempt - 2), |_| OUTAGE_PAUSE)).await;
            }
            (reading, attempt) = (Reading::Again, attempt + u32::from(waits.is_none()));
        }
    }

    pub(super) async fn plan(
        &self,
        handle: FileHandle,
        offset: FileOffset,
        length_bytes: u64,
        reading: Reading,
    ) -> Result<(Vec<PlanPiece>, Advice), Error> {
        match self.run(Call::Plan { handle, offset, length_bytes, reading }).await? {
            Answer::Plan(pieces, advice) => Ok((pieces, advice)),
            _ => Err(missing()),
        }
    }

    /// Takes all of `data` or fails. `at` is a [`WriteAt`], or an offset in bytes.
    pub async fn write(
        &self,
        handle: FileHandle,
        at: impl Into<WriteAt>,
        data: Bytes,
        kill_suid_sgid: bool,
    ) -> Result<(), Error> {
        self.write_as(handle, at.into(), data, kill_suid_sgid, false).await
    }

    /// fcntl(2) has set O_APPEND. It is not part of the stable API.
    #[doc(hidden)]
    pub fn start_appending(&self, handle: FileHandle) {
        self.mounted.shell.with(|core, _| core.files.start_appending(handle));
    }

    /// An append that the kernel has copied to its pages at `believed`. The caller drops them if it lands elsewhere. Other mounts'
    /// appends wait briefly for the one after an unfinished one. It is not part of the stable API.
    #[doc(hidden)]
    pub async fn append_pages(
        &self,
        handle: FileHandle,
        (believed, is_unfinished): (u64, bool),
        data: Bytes,
        kill_suid_sgid: bool,
    ) -> Result<(), Error> {
        self.mounted
            .shell
            .with(|core, _| core.files.opened(handle).map(|it| it.1.is_next_unfinished = is_unfinished))?;
        self.write_as(handle, WriteAt::End { believed }, data, kill_suid_sgid, true).await
    }

    async fn write_as(
        &self,
        handle: FileHandle,
        at: WriteAt,
        data: Bytes,
        kill_suid_sgid: bool,
        may_lock_page: bool,
    ) -> Result<(), Error> {
        let _measurement = self.pace_write(handle, data.len()).await;
        let mtime_ns = self.mounted.shell.runtime.wall_ns();
        self.mounted.count_transfer(data.len() as u64);
        let mut attempts_count = 1;
        let answer = loop {
            match self.run(Call::Write { handle, at, data: data.clone(), mtime_ns, kill_suid_sgid }).await {
                Ok(Answer::Undercharged) if attempts_count < WRITE_ATTEMPTS_MAX => attempts_count += 1,
                Ok(Answer::Undercharged) => break Err(Error::Quota),
                answer => break answer,
            }
        };
        match answer {
            Err(error) | Ok(Answer::Told(_, error)) => {
                self.mounted.shell.with(|core, _| _ = core.files.file(handle).map(|file| file.is_cut_short = true));
                Err(error)
            }
            Ok(Answer::WrittenThrough) => {
                let (mode, Attributes { inode, .. }) = self.open_file(handle)?;
                if mode.append && matches!(at, WriteAt::End { .. }) && !may_lock_page {
                    // It has landed where the kernel does not expect it.
                    self.mounted.shell.invalidate(Invalidation::Pages(inode)).await;
                } else {
                    // Not waited for: the write itself may hold the lock of a page.
                    self.mounted.shell.runtime.spawn(self.mounted.shell.invalidate(Invalidation::Overwritten(inode)));
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// close(2): commits the file, unless asynchronous directory operations defer that. Reports a lost write, and leaves it for
    /// fsync(2) to report again, because the result of a close is often ignored (R22).
    pub async fn flush(&self, handle: FileHandle) -> Result<(), Error> {
        let _measurement = self.measure_flush(handle);
        self.run(Call::Flush { handle, closing: true }).await.map(|_| ())
    }

    /// fsync(2) and fdatasync(2): what was written is durable, and so are its size and name. Tells of a lost write once, also of
    /// one that was lost before the handle was opened if no fsync has told it.
    pub async fn fsync(&self, handle: FileHandle) -> Result<(), Error> {
        let _measurement = self.measure_flush(handle);
        match self.run(Call::Flush { handle, closing: false }).await? {
            Answer::Told(_, error) => Err(error),
            _ => Ok(()),
        }
    }

    /// Closes a handle: [flushes](Self::flush) it if it allows writing, and gives it up with its locks, even if that fails.
    pub async fn release(&self, handle: FileHandle) -> Result<(), Error> {
        let flushed = self.flush_if_writable(handle).await;
        flushed.and(self.release_unflushed(handle).await)
    }

    /// A reader has nothing to flush, and must not be told of a write that another handle lost (R22).
    pub(crate) async fn flush_if_writable(&self, handle: FileHandle) -> Result<(), Error> {
        if self.open_file(handle)?.0.write { self.flush(handle).await } else { Ok(()) }
    }

    /// Gives up a handle and its locks, for a kernel that flushes at each close. Data may stay buffered, to be packed with other files.
    #[doc(hidden)]
    pub async fn release_unflushed(&self, handle: FileHandle) -> Result<(), Error> {
        let (mode, file) = self.open_file(handle)?;
        let unlocked = self.tell_of_handle(LockAction::Release, file.inode, handle).await;
        if mode.write
            && self.mounted.shell.with(|core, _| core.rules.current().raises_events)
            && let Err(error) = Box::pin(self.announce_close(handle)).await
        {
            tracing::warn!(inode = file.inode.0, %error, "cannot raise the S3 event of a closed file");
        }
        self.run(Call::Release { handle }).await.and(unlocked)
    }

    /// fallocate(2).
    pub async fn fallocate(
        &self,
        handle: FileHandle,
        offset: u64,
        length_bytes: u64,
        mode: FallocateMode,
        kill_suid_sgid: bool,
    ) -> Result<(), Error> {
        let inode = self.mounted.shell.with(|core, _| core.files.open_for_writing(handle))?;
        if offset.checked_add(length_bytes).is_none_or(|end| end > FILE_BYTES_MAX) {
            return Err(Error::FileTooLarge);
        }
        let (mode, keep_size) = match mode {
            FallocateMode::Allocate { keep_size } => (ProtoMode::Allocate, keep_size),
            FallocateMode::PunchHole => (ProtoMode::PunchHole, true),
            FallocateMode::ZeroRange { keep_size } => (ProtoMode::ZeroRange, keep_size),
        };
        if !keep_size && offset + length_bytes > self.open_file(handle)?.1.size_bytes {
            self.mounted.shell.with(|core, _| core.files.check_loss(handle, offset + length_bytes))?;
        }
        // The table bounds the work of one entry, and says how far it came; nothing said means all.
        let (mut at, end) = (offset, offset + length_bytes);
        loop {
            let (length_bytes, mode) = (end - at, mode.into());
            let op = Fallocate {
                inode: inode.0,
                offset: at,
                length_bytes,
                mode,
                keep_size,
                kill_suid_sgid,
                ..Fallocate::default()
            };
            let changed = self.change_after_writes(inode, mutation::Op::Fallocate(op)).await;
            if changed.is_err() && at > offset {
                // The kernel drops its pages only after a success.
                self.mounted.shell.runtime.spawn(self.mounted.shell.invalidate(Invalidation::Pages(inode)));
            }
            let covered_bytes = changed?.covered_bytes;
            if covered_bytes == 0 || covered_bytes >= length_bytes {
                return Ok(());
            }
            at += covered_bytes;
        }
    }

    /// copy_file_range(2) between open files, each with an offset: the target shares the source's chunks. Answers the bytes
    /// copied, which are durable; fewer at the source's end, or if it has many pieces.
    pub async fn copy_range(
        &self,
        from: (FileHandle, u64),
        to: (FileHandle, u64),
        length_bytes: u64,
        kill_suid_sgid: bool,
    ) -> Result<u64, Error> {
        let inode = self.mounted.shell.with(|core, _| core.files.open_for_writing(to.0))?;
        self.mounted.shell.with(|core, _| core.files.check_loss(to.0, to.1))?;
        let from_inode = self.open_file(from.0)?.1.inode.0;
        self.run(Call::Commit(InodeId(from_inode))).await?;
        self.flush(from.0).await?;
        let op = CopyRange {
            inode: inode.0,
            offset: to.1,
            from_inode,
            from_offset: from.1,
            length_bytes,
            kill_suid_sgid,
            ..CopyRange::default()
        };
        Ok(self.change_after_writes(inode, mutation::Op::CopyRange(op)).await?.covered_bytes)
    }

    /// The parts of a range that hold data, including unflushed writes, in order; they may be adjacent. Unlike [`Self::seek`] it uses the cached map.
    /// As for a read, the range should be a few MiB at most, so that its map fits the memory budget.
    pub async fn data_ranges(
        &self,
        handle: FileHandle,
        offset: u64,
        length_bytes: u32,
    ) -> Result<Vec<Range<u64>>, Error> {
        let extents = self.data_extents(handle, offset, length_bytes).await?;
        Ok(extents.into_iter().map(|it| it.file_offset..it.file_offset + it.length_bytes).collect())
    }

    /// The same with their places in chunks. Inline and unflushed data have chunk 0. It is not part of the stable API.
    #[doc(hidden)]
    pub async fn data_extents(
        &self,
        handle: FileHandle,
        mut offset: u64,
        length_bytes: u32,
    ) -> Result<Vec<Extent>, Error> {
        let (pieces, _) = self.plan(handle, FileOffset(offset), length_bytes.into(), Reading::Layout).await?;
        let mut extents = Vec::new();
        for piece in &pieces {
            let (length_bytes, place) = match piece {
                PlanPiece::Bytes(bytes) => (bytes.len() as u64, Some((0, 0))),
                PlanPiece::Chunk { chunk, offset, length_bytes, .. } => {
                    (*length_bytes, Some((chunk.chunk, u32::try_from(*offset).map_err(|_| missing())?)))
                }
                PlanPiece::Zeros(length_bytes) => (*length_bytes, None),
            };
            extents.extend(place.map(|(chunk, chunk_offset)| Extent {
                file_offset: offset,
                length_bytes,
                chunk,
                chunk_offset,
            }));
            offset += length_bytes;
        }
        Ok(extents)
    }

    /// lseek(2) for data and holes.
    pub async fn seek(&self, handle: FileHandle, offset: u64, whence: Whence) -> Result<u64, Error> {
        match self.run(Call::Seek { handle, offset: FileOffset(offset), whence }).await? {
            Answer::Offset(offset) => Ok(offset.0),
            _ => Err(missing()),
        }
    }
}

/// The bytes of all pieces in their order; `parts` are those of the chunks.
fn put_together(pieces: Vec<PlanPiece>, parts: Vec<Vec<Bytes>>) -> Vec<Bytes> {
    let mut out = Vec::new();
    let mut parts = parts.into_iter();
    for piece in pieces {
        match piece {
            PlanPiece::Bytes(bytes) => out.push(bytes),
            PlanPiece::Zeros(count) => push_zeros(&mut out, count),
            PlanPiece::Chunk { .. } => out.extend(parts.next().unwrap_or_default()),
        }
    }
    out
}

/// Zeros for holes: handed out by reference.
static ZEROS: [u8; 1 << 16] = [0; 1 << 16];

fn push_zeros(out: &mut Vec<Bytes>, mut count: u64) {
    while count > 0 {
        let part = count.min(ZEROS.len() as u64);
        out.push(Bytes::from_static(&ZEROS[..usize::try_from(part).expect("at most 64 KiB")]));
        count -= part;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_proto::meta::ChunkRecord;
    use std::sync::Arc;

    #[test]
    fn pieces_keep_their_order() {
        let chunk = || PlanPiece::Chunk {
            chunk: Arc::new(ChunkRecord::default()),
            offset: 0,
            length_bytes: 2,
            cacheable: 0..2,
        };
        let pieces = vec![PlanPiece::Zeros(2), chunk(), PlanPiece::Bytes(Bytes::from_static(b"x")), chunk()];
        let parts = vec![vec![Bytes::from_static(b"a"), Bytes::from_static(b"b")], vec![Bytes::from_static(b"cd")]];
        assert_eq!(put_together(pieces, parts).concat(), b"\0\0abxcd");
    }
}
