//! Snapshot files (docs/internals/formats/log.md): a header that says whose state at which index, and a checksum over all.
//! A large state keeps most of its bytes in page files, which the snapshot file lists.

mod cleaning;
pub(crate) mod pages;
mod reader;
mod writer;

pub use reader::{Outgoing, PageReader};
pub use writer::PageWriter;

use std::io::{self, BufWriter, Read, Write};
use std::sync::Arc;

use bytes::{Buf, BufMut};
use holdfast_common::checksum::{append_crc32c, crc32c_append, strip_crc32c};
use holdfast_common::{LogIndex, RaftGroupId, ReplicaId, Term};

use crate::broken::Broken;
use crate::log::record::NUMBER_MAX;
use crate::members::Members;
use holdfast_storage::{Cursor, Directory, DiskFile};
use pages::PageFile;

/// Version that is written; newer ones are refused.
pub(crate) const SNAPSHOT_VERSION: u32 = 1;
const MAGIC: u32 = u32::from_le_bytes(*b"HFSN");
/// Feature of a header: members have changed, and it says more of them.
const CHANGED_MEMBERS: u32 = 1;
/// Feature of a header: the content ends with a list of page files.
const PAGED: u32 = 2;
/// Bytes of a header without its members and checksum.
const FIXED_BYTES: usize = 56;
pub(crate) const BUFFER_BYTES: usize = 256 << 10;
/// A snapshot is synced in steps of this size, because a sync of the log waits for whatever its disk is flushing.
pub(crate) const UNSYNCED_BYTES_MAX: usize = 4 << 20;

/// Raft group and time of a state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SnapshotHeader {
    pub(crate) group: RaftGroupId,
    pub(crate) index: LogIndex,
    pub(crate) term: Term,
    pub(crate) members: Members,
}

/// Reason why a file is no usable snapshot.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SnapshotError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the snapshot is damaged: {0}")]
    Damaged(&'static str),
    #[error("snapshot version {0} is not supported; upgrade holdfast on this host")]
    NewerVersion(u32),
    #[error("the state machine refused the snapshot: {0}")]
    Refused(Broken),
}

impl SnapshotError {
    /// Whether the stored bytes are lost. A bad sector gives EIO, and so does a flipped bit on a file system with checksums.
    pub(crate) fn is_damage(&self) -> bool {
        match self {
            Self::Damaged(_) => true,
            Self::Io(error) => matches!(error.raw_os_error(), Some(libc::EIO | libc::EBADMSG | libc::EUCLEAN)),
            Self::NewerVersion(_) | Self::Refused(_) => false,
        }
    }
}

impl From<SnapshotError> for io::Error {
    fn from(error: SnapshotError) -> Self {
        match error {
            SnapshotError::Io(error) => error,
            other => Self::other(other),
        }
    }
}

pub(crate) fn name(group: RaftGroupId, file: u64) -> String {
    format!("{:016x}-{file:016x}.snap", group.0)
}

/// Group and number of a file name.
pub(crate) fn parse_name(name: &str) -> Option<(RaftGroupId, u64)> {
    let (group, file) = name.strip_suffix(".snap")?.split_once('-')?;
    let file = u64::from_str_radix(file, 16).ok().filter(|file| *file <= NUMBER_MAX)?;
    Some((RaftGroupId(u64::from_str_radix(group, 16).ok()?), file))
}

impl SnapshotHeader {
    pub(crate) fn encode(&self, payload_bytes: u64, payload_crc: u32, is_paged: bool) -> Vec<u8> {
        let Members { voters, outgoing, learners, plan } = &self.members;
        let mut numbers: Vec<u64> = voters.iter().chain(learners).map(|replica| replica.0).collect();
        // Older versions refuse what they would misunderstand, and nothing else.
        let features = if (*plan, outgoing.is_empty()) == (0, true) { 0 } else { CHANGED_MEMBERS };
        if features & CHANGED_MEMBERS != 0 {
            numbers.extend(outgoing.iter().map(|replica| replica.0).chain([*plan]));
        }
        let length = FIXED_BYTES + 8 * numbers.len() + 4;
        let mut header = Vec::with_capacity(length);
        header.put_u32_le(MAGIC);
        header.put_u32_le(SNAPSHOT_VERSION);
        header.put_u32_le(features | if is_paged { PAGED } else { 0 });
        header.put_u32_le(u32::try_from(length).expect("a group has few members"));
        for number in [self.group.0, self.index.0, self.term.0, payload_bytes] {
            header.put_u64_le(number);
        }
        header.put_u32_le(payload_crc);
        for list in [voters, learners] {
            header.put_u16_le(u16::try_from(list.len()).expect("a group has few members"));
        }
        numbers.iter().for_each(|number| header.put_u64_le(*number));
        append_crc32c(&mut header);
        header
    }
}

/// Description of the bytes behind a header.
pub(crate) struct Payload {
    pub(crate) offset: u64,
    bytes: u64,
    crc: u32,
    /// The part of `bytes` that the state machine wrote.
    pub(crate) state_bytes: u64,
    pub(crate) files: Vec<PageFile>,
    /// The page files follow in the same file, as another node sent them.
    is_bundle: bool,
}

impl Payload {
    fn read(file: &dyn DiskFile, offset: u64, bytes: u64, crc: u32, is_paged: bool) -> Result<Self, SnapshotError> {
        let behind_bytes = file.length_bytes()?.checked_sub(offset.saturating_add(bytes));
        let behind_bytes = behind_bytes.ok_or(SnapshotError::Damaged("length"))?;
        let mut payload =
            Self { offset, bytes, crc, state_bytes: bytes, files: Vec::new(), is_bundle: behind_bytes > 0 };
        if is_paged {
            payload.read_list(file)?;
        }
        let is_whole = !payload.is_bundle || behind_bytes == pages::length_bytes(&payload.files);
        if is_whole { Ok(payload) } else { Err(SnapshotError::Damaged("length")) }
    }

    /// The list has its own checksum, because files are removed on the strength of it.
    fn read_list(&mut self, file: &dyn DiskFile) -> Result<(), SnapshotError> {
        let invalid = || SnapshotError::Damaged("invalid list of page files");
        let mut count = [0; 2];
        file.read_exact_at(self.end() - 2, &mut count)?;
        let mut list = vec![0; usize::from(u16::from_le_bytes(count)) * PageFile::ENCODED_BYTES + 4];
        self.state_bytes = self.bytes.checked_sub(list.len() as u64 + 2).ok_or_else(invalid)?;
        file.read_exact_at(self.offset + self.state_bytes, &mut list)?;
        self.files =
            strip_crc32c(&list).ok_or_else(invalid)?.chunks(PageFile::ENCODED_BYTES).map(PageFile::decode).collect();
        let is_valid = self.files.is_sorted_by(|a, b| a.number < b.number)
            && self.files.iter().all(|file| (1..=file.length_bytes).contains(&file.live_bytes));
        if is_valid { Ok(()) } else { Err(invalid()) }
    }

    pub(crate) fn end(&self) -> u64 {
        self.offset + self.bytes
    }

    pub(crate) fn separate_files(&self) -> &[PageFile] {
        if self.is_bundle { &[] } else { &self.files }
    }

    /// The page files, with the offsets that they have in a bundle.
    fn bundle(&self) -> impl Iterator<Item = (&PageFile, u64)> {
        self.files.iter().scan(self.end(), |next, file| {
            let offset = *next;
            *next += u64::from(file.length_bytes);
            Some((file, offset))
        })
    }
}

pub(crate) fn encode_list(files: &[PageFile]) -> io::Result<Vec<u8>> {
    let mut list = Vec::new();
    files.iter().for_each(|file| file.encode(&mut list));
    append_crc32c(&mut list);
    list.put_u16_le(files.len().try_into().map_err(io::Error::other)?);
    Ok(list)
}

fn read_header(file: &dyn DiskFile) -> Result<(SnapshotHeader, Payload), SnapshotError> {
    let mut fixed = [0; FIXED_BYTES];
    let n = file.read_at(0, &mut fixed)?;
    let mut from = &fixed[..];
    if n < FIXED_BYTES || from.get_u32_le() != MAGIC {
        return Err(SnapshotError::Damaged("no header"));
    }
    let (version, features, length) = (from.get_u32_le(), from.get_u32_le(), from.get_u32_le() as usize);
    let (group, index, term) = (RaftGroupId(from.get_u64_le()), LogIndex(from.get_u64_le()), Term(from.get_u64_le()));
    let bytes = from.get_u64_le();
    let (crc, voters, learners) = (from.get_u32_le(), from.get_u16_le(), from.get_u16_le());
    // Behind their ids, if members ever changed: those of former voters, and the number of the plan.
    let (named, is_changed) = (usize::from(voters) + usize::from(learners), features & CHANGED_MEMBERS != 0);
    let numbers = length.checked_sub(FIXED_BYTES + 4).filter(|bytes| bytes % 8 == 0).map(|bytes| bytes / 8);
    let outgoing = numbers.and_then(|numbers| numbers.checked_sub(named + usize::from(is_changed)));
    let outgoing = outgoing.filter(|outgoing| *outgoing <= usize::from(if is_changed { u16::MAX } else { 0 }));
    let outgoing = outgoing.ok_or(SnapshotError::Damaged("invalid header length"))?;
    let mut header = vec![0; length];
    if file.read_at(0, &mut header)? < length {
        return Err(SnapshotError::Damaged("short header"));
    }
    let body = strip_crc32c(&header).ok_or(SnapshotError::Damaged("header checksum mismatch"))?;
    if version > SNAPSHOT_VERSION || features & !(CHANGED_MEMBERS | PAGED) != 0 {
        return Err(SnapshotError::NewerVersion(version.max(SNAPSHOT_VERSION + 1)));
    }
    let mut ids = &body[FIXED_BYTES..];
    let mut take = |count: usize| (0..count).map(|_| ReplicaId(ids.get_u64_le())).collect::<Vec<_>>();
    let (voters, learners, outgoing) = (take(voters.into()), take(learners.into()), take(outgoing));
    let plan = if is_changed { ids.get_u64_le() } else { 0 };
    let members = Members { voters, outgoing, learners, plan };
    let payload = Payload::read(file, length as u64, bytes, crc, features & PAGED != 0)?;
    Ok((SnapshotHeader { group, index, term, members }, payload))
}

/// Appends to a file, sums up the bytes, and syncs it after each [`UNSYNCED_BYTES_MAX`].
pub(crate) struct Syncing {
    pub(crate) file: Arc<dyn DiskFile>,
    pub(crate) end: u64,
    pub(crate) crc: u32,
    unsynced_bytes: usize,
}

impl Syncing {
    pub(crate) fn buffered(file: Arc<dyn DiskFile>, offset: u64) -> BufWriter<Self> {
        BufWriter::with_capacity(BUFFER_BYTES, Self { file, end: offset, crc: 0, unsynced_bytes: 0 })
    }
}

impl Write for Syncing {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.unsynced_bytes == UNSYNCED_BYTES_MAX {
            self.file.sync_data()?;
            self.unsynced_bytes = 0;
        }
        let bytes = &bytes[..bytes.len().min(UNSYNCED_BYTES_MAX - self.unsynced_bytes)];
        self.file.write_at(self.end, bytes)?;
        self.crc = crc32c_append(self.crc, bytes);
        self.end += bytes.len() as u64;
        self.unsynced_bytes += bytes.len();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Checks every byte of a snapshot file, but not its separate page files.
pub(crate) fn verify(file: &dyn DiskFile) -> Result<(SnapshotHeader, Payload), SnapshotError> {
    let (header, payload) = read_header(file)?;
    verify_range(file, payload.offset, payload.bytes, payload.crc)?;
    for (listed, offset) in payload.bundle().filter(|_| payload.is_bundle) {
        verify_range(file, offset, listed.length_bytes.into(), listed.crc)?;
    }
    Ok((header, payload))
}

fn verify_range(file: &dyn DiskFile, offset: u64, length_bytes: u64, expected: u32) -> Result<(), SnapshotError> {
    let mut from = Cursor::new(file, offset).take(length_bytes);
    let mut buffer = vec![0; BUFFER_BYTES];
    let mut crc = 0;
    loop {
        let n = from.read(&mut buffer)?;
        if n == 0 {
            break;
        }
        crc = crc32c_append(crc, &buffer[..n]);
    }
    if crc == expected { Ok(()) } else { Err(SnapshotError::Damaged("content checksum mismatch")) }
}

pub(crate) fn open_named(disk: &dyn Directory, name: &str) -> Result<Arc<dyn DiskFile>, SnapshotError> {
    disk.open(name).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => SnapshotError::Damaged("its file is missing"),
        _ => error.into(),
    })
}
