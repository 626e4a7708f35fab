//! Executes checked requests on an open file.

use std::ops::Range;

use bytes::Bytes;
use holdfast_client::{Error, FallocateMode, FileHandle, FileSystem};

use crate::protocol::request::{Command, Extent, Outcome, Request};

/// The largest read or write that is passed to the client library, as on a mount.
const PIECE_BYTES: u32 = 1 << 20;

/// Splits a request into the offsets and lengths of its pieces.
pub(crate) fn pieces(length_bytes: u32) -> impl Iterator<Item = (u32, u32)> {
    (0..length_bytes).step_by(PIECE_BYTES as usize).map(move |at| (at, PIECE_BYTES.min(length_bytes - at)))
}

pub(crate) struct Disk {
    pub(crate) file_system: FileSystem,
    pub(crate) handle: FileHandle,
    pub(crate) block_bytes: u64,
}

impl Disk {
    pub(crate) async fn execute(
        &self,
        command: Command,
        request: Request,
        payload: Vec<Bytes>,
    ) -> Result<Outcome, Error> {
        let (start, end) = (request.offset, request.offset.saturating_add(request.length_bytes.into()));
        match command {
            Command::Read => return Box::pin(self.read(start, request.length_bytes)).await.map(Outcome::Data),
            Command::BlockStatus { extents_max } => {
                return self.extents(start..end, extents_max).await.map(Outcome::Extents);
            }
            Command::Write => self.write(start, payload).await?,
            Command::Trim => self.zero(start.next_multiple_of(self.block_bytes)..self.round_down(end), false).await?,
            Command::WriteZeroes { no_hole } => self.zero(start..end, no_hole).await?,
            Command::Flush => {}
        }
        if command == Command::Flush || request.is_fua() {
            self.file_system.fsync(self.handle).await?;
        }
        Ok(Outcome::Done)
    }

    fn round_down(&self, offset: u64) -> u64 {
        offset - offset % self.block_bytes
    }

    async fn read(&self, offset: u64, length_bytes: u32) -> Result<Vec<Bytes>, Error> {
        let mut data = Vec::new();
        for (at, piece_bytes) in pieces(length_bytes) {
            data.extend(self.file_system.read(self.handle, offset + u64::from(at), piece_bytes).await?);
        }
        if data.iter().map(Bytes::len).sum::<usize>() == length_bytes as usize { Ok(data) } else { Err(truncated()) }
    }

    async fn write(&self, mut offset: u64, payload: Vec<Bytes>) -> Result<(), Error> {
        for piece in payload {
            let length_bytes = piece.len() as u64;
            self.file_system.write(self.handle, offset, piece, true).await?;
            offset += length_bytes;
        }
        Ok(())
    }

    async fn zero(&self, range: Range<u64>, no_hole: bool) -> Result<(), Error> {
        if !range.is_empty() {
            let mode = if no_hole { FallocateMode::ZeroRange { keep_size: true } } else { FallocateMode::PunchHole };
            self.file_system.fallocate(self.handle, range.start, range.end - range.start, mode, true).await?;
        }
        Ok(())
    }

    /// A block with any data counts as data.
    async fn extents(&self, range: Range<u64>, extents_max: usize) -> Result<Vec<Extent>, Error> {
        let mut found = Extents { all: Vec::new(), rest: range.clone() };
        // The last extent may still grow, so one more is needed.
        while !found.rest.is_empty() && found.all.len() <= extents_max {
            let start = self.round_down(found.rest.start);
            for data in self.file_system.data_ranges(self.handle, start, PIECE_BYTES).await? {
                found.extend_to(self.round_down(data.start), true);
                found.extend_to(data.end.next_multiple_of(self.block_bytes), false);
            }
            found.extend_to(start + u64::from(PIECE_BYTES), true);
        }
        found.all.truncate(extents_max);
        if self.file_system.open_file(self.handle)?.1.size_bytes < range.end { Err(truncated()) } else { Ok(found.all) }
    }
}

/// The extents of a request up to `rest`. Neighbors differ in kind.
struct Extents {
    all: Vec<Extent>,
    rest: Range<u64>,
}

impl Extents {
    fn extend_to(&mut self, end: u64, is_hole: bool) {
        let end = end.clamp(self.rest.start, self.rest.end);
        let length_bytes = u32::try_from(end - self.rest.start).expect("within the request");
        self.rest.start = end;
        match self.all.last_mut() {
            Some(last) if last.is_hole == is_hole => last.length_bytes += length_bytes,
            _ if length_bytes > 0 => self.all.push(Extent { length_bytes, is_hole }),
            _ => {}
        }
    }
}

fn truncated() -> Error {
    Error::Unreadable("the image was truncated while it was exported".to_owned())
}
