//! Facts of volumes that a disk must remember beyond their shards: floors (R4), assignments to slots and drops. A small file,
//! replaced as a whole.

use holdfast_common::ChunkId;
use std::collections::BTreeMap;
use std::io;

use bytes::BufMut as _;
use holdfast_common::checksum::{append_crc32c, strip_crc32c};

use super::fields::{Fields as _, put_volume};
use super::types::{Request, VolumeKey};
use holdfast_storage::Directory;

pub(crate) const VOLUMES_FILE: &str = "volumes";
/// Its second copy: without the file a disk is of no use, and one flipped bit would take it.
pub(crate) const VOLUMES_COPY: &str = "volumes-copy";
pub(crate) const VOLUMES_MAGIC: [u8; 4] = *b"HFvo";
/// Version of a file without assignments, which former builds read.
const VERSION: u16 = 1;
/// Version of a file whose entries have them.
const VERSION_OF_ASSIGNED: u16 = 2;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct VolumeState {
    /// Puts below are refused.
    pub(crate) floor: ChunkId,
    /// Orphans that were looked up before this count of changes of the table's groups are not deleted.
    pub(crate) assigned: u64,
    /// Its life is over: everything of it is garbage.
    pub(crate) dropped: bool,
}

impl VolumeState {
    /// What a request says about a volume. `None` for a request that appends records instead.
    pub(crate) fn set_by(request: &Request) -> Option<(VolumeKey, Self)> {
        match *request {
            Request::SetFloor { volume, floor } => Some((volume, Self { floor, ..Self::default() })),
            Request::SetAssigned { volume, assigned } => Some((volume, Self { assigned, ..Self::default() })),
            Request::DropVolume { volume } => Some((volume, Self { dropped: true, ..Self::default() })),
            Request::Put(_) | Request::Delete { .. } => None,
        }
    }
}

/// Floors, assignments and drops of a disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Volumes(pub(crate) BTreeMap<VolumeKey, VolumeState>);

/// Reason why the file could not be used.
#[derive(Debug, thiserror::Error)]
pub enum VolumesError {
    /// The system says so.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// Its checksum or content is wrong.
    #[error("it is damaged")]
    Damaged,
    /// Of another version.
    #[error("it was written by a newer version of Holdfast")]
    Unsupported,
}

impl Volumes {
    #[must_use]
    pub(crate) fn get(&self, volume: &VolumeKey) -> VolumeState {
        self.0.get(volume).copied().unwrap_or_default()
    }

    /// Raises a floor or an assignment, or drops a volume; true if that says more than was known.
    pub(crate) fn learn(&mut self, key: VolumeKey, state: VolumeState) -> bool {
        let known = self.get(&key);
        let next = if known.dropped || state.dropped {
            VolumeState { dropped: true, ..VolumeState::default() }
        } else {
            let (floor, assigned) = (known.floor.max(state.floor), known.assigned.max(state.assigned));
            VolumeState { floor, assigned, dropped: false }
        };
        let more = next != known;
        if more {
            self.0.insert(key, next);
        }
        more
    }

    #[must_use]
    pub(crate) fn encode(&self) -> Vec<u8> {
        let has_assigned = self.0.values().any(|state| state.assigned > 0);
        let mut out = Vec::with_capacity(20 + self.0.len() * 33);
        out.extend_from_slice(&VOLUMES_MAGIC);
        out.put_u16_le(if has_assigned { VERSION_OF_ASSIGNED } else { VERSION });
        out.put_u16_le(0);
        out.put_u64_le(self.0.len() as u64);
        for (key, state) in &self.0 {
            put_volume(&mut out, key);
            out.put_u64_le(state.floor.0);
            out.push(u8::from(state.dropped));
            if has_assigned {
                out.put_u64_le(state.assigned);
            }
        }
        append_crc32c(&mut out);
        out
    }

    /// Reads the file's bytes.
    ///
    /// # Errors
    /// [`VolumesError::Damaged`] or [`VolumesError::Unsupported`].
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, VolumesError> {
        let damaged = || VolumesError::Damaged;
        let mut fields = strip_crc32c(bytes).ok_or_else(damaged)?;
        if fields.take(4) != Some(&VOLUMES_MAGIC) {
            return Err(VolumesError::Damaged);
        }
        let has_assigned = match (fields.u16(), fields.u16()) {
            (Some(VERSION), Some(0)) => false,
            (Some(VERSION_OF_ASSIGNED), Some(0)) => true,
            _ => return Err(VolumesError::Unsupported),
        };
        Self::decode_entries(&mut fields, has_assigned).filter(|_| fields.is_empty()).ok_or_else(damaged)
    }

    fn decode_entries(fields: &mut &[u8], has_assigned: bool) -> Option<Self> {
        let mut volumes = Self::default();
        for _ in 0..fields.u64()? {
            let key = fields.volume()?;
            let (floor, dropped) = (ChunkId(fields.u64()?), fields.u8()? != 0);
            let assigned = if has_assigned { fields.u64()? } else { 0 };
            let state = VolumeState { floor, assigned, dropped };
            volumes.0.insert(key, state);
        }
        Some(volumes)
    }

    /// Reads the disk's file, or its copy if that one is damaged. A copy may say more than was acknowledged, never less.
    ///
    /// # Errors
    /// See [`VolumesError`]; a missing file is an I/O error, because a formatted disk has one.
    pub(crate) fn load(directory: &dyn Directory) -> Result<Self, VolumesError> {
        let read = |name| Self::decode(&directory.read(name)?);
        match read(VOLUMES_FILE) {
            Err(error @ (VolumesError::Damaged | VolumesError::Io(_))) => match read(VOLUMES_COPY) {
                Ok(copy) => {
                    let path = directory.path(VOLUMES_FILE);
                    tracing::error!(path = %path.display(), %error, "using the backup copy of this file; check the disk");
                    Ok(copy)
                }
                Err(_) => Err(error),
            },
            read => read,
        }
    }

    /// Replaces the disk's file, its copy first; durable when it returns.
    ///
    /// # Errors
    /// Any I/O error; the old content then stands.
    pub(crate) fn store(&self, directory: &dyn Directory) -> io::Result<()> {
        let bytes = self.encode();
        directory.replace(VOLUMES_COPY, &bytes)?;
        directory.replace(VOLUMES_FILE, &bytes)
    }
}
