//! Reads a checkpoint with its page files: by page for a state machine, or as one byte string for another node.

use std::io;
use std::path::Path;
use std::sync::Arc;

use holdfast_common::RaftGroupId;
use holdfast_storage::{Directory, DiskFile, RealDirectory};

use super::{Payload, SnapshotError, open_named, read_header};

/// A range of an open file.
struct Part {
    file: Arc<dyn DiskFile>,
    offset: u64,
    length_bytes: u64,
}

/// Supplies the pages for [`crate::StateMachine::restore_paged`]. They are not verified.
pub struct PageReader {
    /// Ascending by number.
    parts: Vec<(u32, Part)>,
    checkpoint: Option<u64>,
}

impl PageReader {
    pub(crate) fn open(
        disk: &dyn Directory,
        (group, checkpoint): (RaftGroupId, u64),
        main: &Arc<dyn DiskFile>,
        payload: &Payload,
    ) -> Result<Self, SnapshotError> {
        let mut parts = Vec::new();
        for (listed, offset) in payload.bundle() {
            let length_bytes = listed.length_bytes.into();
            let part = match payload.is_bundle {
                true => Part { file: Arc::clone(main), offset, length_bytes },
                false => Part { file: open_named(disk, &listed.name(group))?, offset: 0, length_bytes },
            };
            if part.file.length_bytes()? < length_bytes {
                return Err(SnapshotError::Damaged("a page file is too short"));
            }
            parts.push((listed.number, part));
        }
        Ok(Self { parts, checkpoint: (!payload.is_bundle).then_some(checkpoint) })
    }

    /// The base for [`crate::PageWriter::begin`]. A checkpoint that came from another node cannot be one.
    #[must_use]
    pub fn checkpoint(&self) -> Option<u64> {
        self.checkpoint
    }

    /// Fills `into` from a page file.
    ///
    /// # Errors
    /// The checkpoint has no such range, or any I/O error.
    pub fn read(&self, file: u32, offset: u32, into: &mut [u8]) -> io::Result<()> {
        let index = self.parts.binary_search_by_key(&file, |(number, _)| *number);
        let part = index.ok().map(|index| &self.parts[index].1);
        let part = part.filter(|part| u64::from(offset) + into.len() as u64 <= part.length_bytes);
        let part = part.ok_or(io::ErrorKind::UnexpectedEof)?;
        part.file.read_exact_at(part.offset + u64::from(offset), into)
    }
}

/// A checkpoint as the single file that another node receives. It stays readable when the checkpoint is removed.
pub struct Outgoing {
    /// Each with its length.
    files: Vec<(Arc<dyn DiskFile>, u64)>,
}

impl Outgoing {
    /// Opens the checkpoint that [`crate::Outbox::send_snapshot`] names. A file without a valid header is sent as it is.
    ///
    /// # Errors
    /// The checkpoint has been removed, or any I/O error.
    pub fn open(path: &Path) -> io::Result<Self> {
        let name = path.file_name().and_then(|name| name.to_str());
        let (directory, name) = path.parent().zip(name).ok_or(io::ErrorKind::InvalidInput)?;
        Self::open_in(&RealDirectory::new(directory), name)
    }

    pub(crate) fn open_in(disk: &dyn Directory, name: &str) -> io::Result<Self> {
        let main = disk.open(name)?;
        let mut files = vec![(Arc::clone(&main), main.length_bytes()?)];
        match read_header(&*main) {
            Ok((header, payload)) => {
                for file in payload.separate_files() {
                    files.push((disk.open(&file.name(header.group))?, file.length_bytes.into()));
                }
            }
            Err(SnapshotError::Io(error)) => return Err(error),
            Err(_) => {}
        }
        Ok(Self { files })
    }

    /// In bytes.
    #[must_use]
    pub fn length(&self) -> u64 {
        self.files.iter().map(|(_, length_bytes)| length_bytes).sum()
    }

    /// Fills `into`.
    ///
    /// # Errors
    /// `UnexpectedEof` past the end, or any I/O error.
    pub fn read_exact_at(&self, mut into: &mut [u8], mut offset: u64) -> io::Result<()> {
        for (file, length_bytes) in &self.files {
            let count = usize::try_from(length_bytes.saturating_sub(offset)).unwrap_or(usize::MAX).min(into.len());
            let (piece, rest) = std::mem::take(&mut into).split_at_mut(count);
            if count > 0 {
                file.read_exact_at(offset, piece)?;
            }
            (into, offset) = (rest, offset.saturating_sub(*length_bytes));
        }
        if into.is_empty() { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
    }

    pub(crate) fn into_bytes(self) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; usize::try_from(self.length()).map_err(io::Error::other)?];
        self.read_exact_at(&mut bytes, 0).map(|()| bytes)
    }
}
