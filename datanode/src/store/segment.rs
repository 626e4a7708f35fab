//! A segment file: two copies of its header, then records. The byte table is in `docs/internals/formats/shard-store.md`.
//!
//! Both copies are written one after the other with a sync between, so that a torn write or one bad sector leaves a
//! valid copy; the higher generation counts.

use std::io;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use bytes::BufMut as _;
use holdfast_common::DiskId;
use holdfast_common::checksum::{append_crc32c, strip_crc32c};
use parking_lot::RwLock;

use super::fields::Fields as _;
use super::record::{Place, SEQUENCE_MAX};
use holdfast_storage::{BLOCK_BYTES, DiskFile, SECTOR_BYTES};

pub(crate) const SEGMENT_MAGIC: [u8; 4] = *b"HFsg";
pub(crate) const SEGMENT_VERSION: u16 = 1;
/// Feature bits this code understands.
pub(crate) const SEGMENT_FEATURES_KNOWN: u32 = 0;
/// Bytes of a header copy: one sector, written whole or not at all.
pub(crate) const SEGMENT_HEADER_BYTES: usize = 512;
/// Offset of the first record: behind the two header copies, each in a block of its own.
pub(crate) const DATA_START: u64 = 2 * BLOCK_BYTES;

/// Longest segments of small shards, which a start may have to read whole.
pub(crate) const SMALL_SEGMENT_BYTES_MAX: u64 = 64 << 20;
/// Longest segments of larger shards.
pub(crate) const BULK_SEGMENT_BYTES_MAX: u64 = 1 << 30;
/// Numbers of segments stay below: a disk has written 2^53 bytes by then.
pub(crate) const SEGMENT_NUMBER_MAX: u32 = 1 << 31;

pub(super) const COPIES_AT: [u64; 2] = [0, BLOCK_BYTES];

/// Whether the disk cannot read a place, rather than the machine any.
pub(super) fn is_unreadable(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EIO | libc::EBADMSG | libc::EILSEQ))
}

/// Kind of shards in a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SegmentKind {
    /// Shards below 64 KiB and tombstones; written with zeros ahead, reclaimed whole.
    Small,
    /// Larger shards; sparse, punched.
    Bulk,
}

impl SegmentKind {
    #[must_use]
    pub(crate) fn alignment_bytes(self) -> u64 {
        if self == Self::Bulk { BLOCK_BYTES } else { SECTOR_BYTES }
    }

    /// Whether a segment of this kind can have this length.
    #[must_use]
    pub(crate) fn allows(self, size_bytes: u64) -> bool {
        let bytes_max = if self == Self::Small { SMALL_SEGMENT_BYTES_MAX } else { BULK_SEGMENT_BYTES_MAX };
        (DATA_START..=bytes_max).contains(&size_bytes) && size_bytes.is_multiple_of(BLOCK_BYTES)
    }
}

/// Contents of a segment's header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentHeader {
    /// Its number on this disk, which is in its file name too.
    pub(crate) number: u32,
    pub(crate) kind: SegmentKind,
    /// Life of the file; no two lives on a disk share one.
    pub(crate) generation: u64,
    /// Disk it was made for: a file that was copied to another is left alone.
    pub(crate) disk: DiskId,
    pub(crate) size_bytes: u64,
}

impl SegmentHeader {
    #[must_use]
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(SEGMENT_HEADER_BYTES);
        out.extend_from_slice(&SEGMENT_MAGIC);
        out.put_u16_le(SEGMENT_VERSION);
        out.extend_from_slice(&[if self.kind == SegmentKind::Small { 1 } else { 2 }, 0]);
        out.put_u32_le(0);
        out.put_u32_le(self.number);
        out.put_u64_le(self.generation);
        out.put_u64_le(self.disk.0);
        out.put_u64_le(self.size_bytes);
        out.resize(SEGMENT_HEADER_BYTES - 4, 0);
        append_crc32c(&mut out);
        out
    }

    fn decode(sector: &[u8]) -> Result<Self, HeaderError> {
        if sector.iter().all(|b| *b == 0) {
            return Err(HeaderError::Blank);
        }
        let fields = strip_crc32c(sector).and_then(|fields| fields.strip_prefix(&SEGMENT_MAGIC));
        fields.and_then(Self::decode_fields).ok_or(HeaderError::Damaged)?
    }

    fn decode_fields(mut fields: &[u8]) -> Option<Result<Self, HeaderError>> {
        let version = fields.u16()?;
        let kind = fields.u8()?;
        let _reserved = fields.u8()?;
        let features = fields.u32()?;
        if version != SEGMENT_VERSION || features & !SEGMENT_FEATURES_KNOWN != 0 {
            return Some(Err(HeaderError::Unsupported));
        }
        let kind = match kind {
            1 => SegmentKind::Small,
            2 => SegmentKind::Bulk,
            _ => return None,
        };
        let number = fields.u32()?;
        let (generation, disk, size_bytes) = (fields.u64()?, DiskId(fields.u64()?), fields.u64()?);
        let is_possible = kind.allows(size_bytes) && generation <= SEQUENCE_MAX;
        is_possible.then_some(Ok(Self { number, kind, generation, disk, size_bytes }))
    }
}

/// Reason why a file is no segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum HeaderError {
    /// Both copies are zeros or missing, after a crash during its creation or through damage.
    Blank,
    /// Neither copy verifies.
    Damaged,
    /// Made by a newer version.
    Unsupported,
}

/// An open segment.
pub(crate) struct Segment {
    pub(crate) header: SegmentHeader,
    pub(crate) file: Arc<dyn DiskFile>,
    /// Held shared by readers. Taken exclusively, and at once released, it says that every reader that may have
    /// found a location before has finished (R5).
    pub(crate) readers: RwLock<()>,
    /// `header` comes from the checkpoint, and the scrub has yet to read the file's.
    pub(super) is_header_unread: AtomicBool,
}

impl Segment {
    #[must_use]
    pub(crate) fn new(header: SegmentHeader, file: Arc<dyn DiskFile>) -> Arc<Self> {
        file.expect_random_reads();
        Arc::new(Self { header, file, readers: RwLock::new(()), is_header_unread: AtomicBool::new(false) })
    }

    /// The seed for the checksum of a record at `offset`.
    #[must_use]
    pub(crate) fn place(&self, offset: u64) -> Place {
        Place { disk: self.header.disk, segment: self.header.number, generation: self.header.generation, offset }
    }

    /// Waits until readers that found their location before now have finished.
    pub(crate) fn drain_readers(&self) {
        drop(self.readers.write());
    }
}

/// Holds a segment's `readers` lock (R5). Unlike the lock's own guard, it owns the segment and may change threads.
pub(super) struct PinnedSegment(Arc<Segment>);

impl PinnedSegment {
    pub(super) fn try_new(segment: &Arc<Segment>) -> Option<Self> {
        std::mem::forget(segment.readers.try_read()?);
        Some(Self(segment.clone()))
    }
}

impl Deref for PinnedSegment {
    type Target = Segment;

    fn deref(&self) -> &Segment {
        &self.0
    }
}

impl Drop for PinnedSegment {
    fn drop(&mut self) {
        // SAFETY: `try_new` forgot one read guard for this value. A shared lock of parking_lot is a count, without an owning thread.
        unsafe { self.0.readers.force_unlock_read() };
    }
}

#[must_use]
pub(crate) fn file_name(kind: SegmentKind, number: u32) -> String {
    match kind {
        SegmentKind::Small => format!("small-{number:010}.seg"),
        SegmentKind::Bulk => format!("bulk-{number:010}.seg"),
    }
}

/// Whether a file is named like a segment, and of which number.
#[must_use]
pub(crate) fn parse_file_name(name: &str) -> Option<(SegmentKind, u32)> {
    let stem = name.strip_suffix(".seg")?;
    let (kind, digits) = match stem.strip_prefix("small-") {
        Some(digits) => (SegmentKind::Small, digits),
        None => (SegmentKind::Bulk, stem.strip_prefix("bulk-")?),
    };
    let number = digits.parse().ok().filter(|number| *number <= SEGMENT_NUMBER_MAX)?;
    (file_name(kind, number) == name).then_some((kind, number))
}

/// Writes both copies of the header, durable one after the other.
///
/// # Errors
/// Any I/O error.
pub(crate) fn write_header(file: &dyn DiskFile, header: &SegmentHeader) -> io::Result<()> {
    let sector = header.encode();
    for at in COPIES_AT {
        file.write_at(at, &sector)?;
        file.sync_data()?;
    }
    Ok(())
}

/// Reads the header: the valid copy of the higher generation.
///
/// # Errors
/// I/O errors outside, what is wrong with the content inside.
pub(crate) fn read_header(file: &dyn DiskFile) -> io::Result<Result<SegmentHeader, HeaderError>> {
    Ok(match read_copies(file)? {
        [Ok(a), Ok(b)] => Ok(if b.generation > a.generation { b } else { a }),
        [_, Err(HeaderError::Unsupported)] | [Err(HeaderError::Unsupported), _] => Err(HeaderError::Unsupported),
        [Ok(a), Err(_)] | [Err(_), Ok(a)] => Ok(a),
        [Err(a), Err(b)] => Err(a.max(b)),
    })
}

/// Reads the copies of the header at [`COPIES_AT`].
pub(super) fn read_copies(file: &dyn DiskFile) -> io::Result<[Result<SegmentHeader, HeaderError>; 2]> {
    let length = file.length_bytes()?;
    let read = |at: u64| {
        let mut sector = [0; SEGMENT_HEADER_BYTES];
        if at + SEGMENT_HEADER_BYTES as u64 > length {
            return Ok(Err(HeaderError::Blank));
        }
        match file.read_exact_at(at, &mut sector) {
            Err(error) if is_unreadable(&error) => Ok(Err(HeaderError::Damaged)),
            other => other.map(|()| SegmentHeader::decode(&sector)),
        }
    };
    Ok([read(COPIES_AT[0])?, read(COPIES_AT[1])?])
}
