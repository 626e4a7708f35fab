//! Blobs: immutable data that is found by its [`Location`], in one of several volumes or clusters.
//!
//! A blob is a file in the directory `.blobs` of its volume. It gets its name after it is complete, so a failed put leaves nothing.

use crate::Error;
use crate::tree::{File, Tree, random_name};
use bytes::{Bytes, BytesMut};
use hex::FromHex as _;
use holdfast_common::{ClusterId, VolumeId};
use holdfast_proto::meta::Code;
use md5::{Digest as _, Md5};
use std::{fmt, io, str::FromStr};
use tokio::io::{AsyncRead, AsyncReadExt as _};

const DIRECTORY: &str = ".blobs";
/// Includes the version of the format.
const PREFIX: &str = "hfb1";

/// Names a blob, its volume and its cluster. Its text has at most 91 characters. It grants no access.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Location {
    cluster: ClusterId,
    volume: VolumeId,
    name: [u8; 16],
}

impl Location {
    fn path(&self) -> String {
        format!("{DIRECTORY}/{}", hex::encode(self.name))
    }
}

impl fmt::Display for Location {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(to, "{PREFIX}-{}-{}-{}", hex::encode(self.cluster.0), self.volume.0, hex::encode(self.name))
    }
}

impl FromStr for Location {
    type Err = BlobError;

    fn from_str(text: &str) -> Result<Self, BlobError> {
        let parse = || {
            let [PREFIX, cluster, volume, name] = text.splitn(4, '-').collect::<Vec<_>>()[..] else { return None };
            let [cluster, name] = [cluster, name].map(|digits| <[u8; 16]>::from_hex(digits).ok());
            Some(Self { cluster: ClusterId(cluster?), volume: VolumeId(volume.parse().ok()?), name: name? })
        };
        parse().ok_or(BlobError::InvalidLocation)
    }
}

/// Failure of a blob operation.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum BlobError {
    #[error("invalid blob location: expected hfb1-CLUSTER-VOLUME-NAME")]
    InvalidLocation,
    #[error("the blob is in volume {} of cluster {}, which is not among the volumes in use", .0.volume, .0.cluster)]
    Elsewhere(Location),
    #[error("no blob volume has enough free space or quota")]
    NoSpace,
    #[error("there is no such blob")]
    NotFound,
    #[error("the offset is beyond the end of the blob")]
    InvalidRange,
    #[error("the data does not have the stated size")]
    WrongSize,
    #[error("the data does not have the stated MD5")]
    WrongDigest,
    #[error("cannot read the data: {0}")]
    Body(#[from] io::Error),
    #[error(transparent)]
    Volume(#[from] Error),
}

/// The volumes that hold blobs.
#[derive(Clone, Debug)]
pub struct Blobs(Vec<Tree>);

impl FromIterator<Tree> for Blobs {
    fn from_iter<I: IntoIterator<Item = Tree>>(volumes: I) -> Self {
        Self(volumes.into_iter().collect())
    }
}

impl Blobs {
    /// The volume with the most free space. Those whose cluster has stopped answering are asked only if there is no other.
    async fn emptiest(&self, size_bytes: u64) -> Result<&Tree, BlobError> {
        let is_live = |tree: &Tree| tree.file_system().session_lease().is_some();
        let (mut best, mut error) = (None, BlobError::NoSpace);
        for tree in self.0.iter().filter(|tree| is_live(tree) || !self.0.iter().any(is_live)) {
            match tree.file_system().stat_file_system().await {
                _ if tree.file_system().is_read_only() => error = Error::ReadOnly.into(),
                Ok(stat) if stat.available_bytes >= best.map_or(size_bytes, |(bytes, _)| bytes) => {
                    best = Some((stat.available_bytes, tree))
                }
                Ok(_) => {}
                Err(failure) => error = failure.into(),
            }
        }
        best.map(|(_, tree)| tree).ok_or(error)
    }

    fn volume_of(&self, location: &Location) -> Result<&Tree, BlobError> {
        self.0
            .iter()
            .find(|tree| tree.file_system().identity() == (location.cluster, location.volume))
            .ok_or(BlobError::Elsewhere(*location))
    }

    /// Stores a blob in the volume with the most free space. It is durable when this returns.
    pub async fn put(
        &self,
        size_bytes: u64,
        body: impl AsyncRead + Unpin,
        md5: Option<[u8; 16]>,
    ) -> Result<Location, BlobError> {
        let tree = self.emptiest(size_bytes).await?;
        tree.create_dir_all(DIRECTORY).await?;
        let file = tree.create_unnamed(DIRECTORY).await?;
        let (mut body, mut hasher, mut offset) = (body.take(size_bytes.saturating_add(1)), md5.map(|_| Md5::new()), 0);
        loop {
            let mut piece = BytesMut::with_capacity(piece_bytes(body.limit()) as usize);
            while piece.len() < piece.capacity() && body.read_buf(&mut piece).await? > 0 {}
            let length = piece.len() as u64;
            if length == 0 {
                break;
            }
            hasher.iter_mut().for_each(|hasher| hasher.update(&piece));
            file.write_at(offset, piece).await?;
            offset += length;
        }
        if offset != size_bytes {
            return Err(BlobError::WrongSize);
        }
        if hasher.map(|hasher| hasher.finalize().into()) != md5 {
            return Err(BlobError::WrongDigest);
        }
        let (cluster, volume) = tree.file_system().identity();
        let location = Location { cluster, volume, name: random_name()? };
        tree.link(&file, location.path()).await?;
        Ok(location)
    }

    /// Opens a range of a blob. The range is cut at the blob's end, so `u64::MAX` means all the rest.
    pub async fn get(&self, location: &Location, offset: u64, length_bytes: u64) -> Result<BlobReader, BlobError> {
        let file = match self.volume_of(location)?.open(location.path(), File::READ).await {
            Err(Error::Refused { code: Code::NotFound | Code::Stale, .. }) => return Err(BlobError::NotFound),
            opened => opened?,
        };
        let rest_bytes = file.metadata().await?.size_bytes.checked_sub(offset).ok_or(BlobError::InvalidRange)?;
        Ok(BlobReader { file, offset, remaining_bytes: rest_bytes.min(length_bytes) })
    }

    /// Deletes a blob, if it exists.
    pub async fn delete(&self, location: &Location) -> Result<(), BlobError> {
        let tree = self.volume_of(location)?;
        match tree.remove_file(location.path()).await {
            Ok(()) => Ok(tree.file_system().sync_directory(tree.file_system().root().0).await?),
            Err(Error::Refused { code: Code::NotFound, .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

fn piece_bytes(remaining_bytes: u64) -> u32 {
    u32::try_from(remaining_bytes).unwrap_or(u32::MAX).min(File::PIECE_BYTES)
}

/// A range of a blob. It stays readable if the blob is deleted.
#[derive(Debug)]
pub struct BlobReader {
    file: File,
    offset: u64,
    remaining_bytes: u64,
}

impl BlobReader {
    /// The bytes that [`Self::next_piece`] has yet to return.
    #[must_use]
    pub fn remaining_bytes(&self) -> u64 {
        self.remaining_bytes
    }

    /// Up to 1 MiB, or `None` at the end of the range.
    pub async fn next_piece(&mut self) -> Result<Option<Bytes>, BlobError> {
        let piece = self.peek(0).await?;
        self.offset += piece.len() as u64;
        self.remaining_bytes -= piece.len() as u64;
        Ok(Some(piece).filter(|it| !it.is_empty()))
    }

    /// Up to 1 MiB that follow the next `skipped_bytes`, without advancing. Empty at the end of the range.
    pub async fn peek(&self, skipped_bytes: u64) -> Result<Bytes, BlobError> {
        let length = piece_bytes(self.remaining_bytes.saturating_sub(skipped_bytes));
        if length == 0 {
            return Ok(Bytes::new());
        }
        let piece = self.file.read_at(self.offset + skipped_bytes, length).await?;
        if piece.len() == length as usize { Ok(piece) } else { Err(BlobError::WrongSize) }
    }
}
