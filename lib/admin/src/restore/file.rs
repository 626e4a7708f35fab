//! The export file: [`MAGIC`], the cluster ID in 32 hexadecimal digits, and a snapshot of the metadata table.

use std::fs::File;
use std::io::{self, BufReader, Read as _, Write as _};
use std::path::{Path, PathBuf};

use holdfast_common::ClusterId;
use holdfast_proto::control::Volume;
use holdfast_table::Table as Metadata;
use tempfile::NamedTempFile;

use super::error::{Error, Result, Unusable};
use crate::client::Admin;
use crate::event::{Event, Observer};
use crate::table::Table;

const MAGIC: &[u8; 8] = b"HFEXPRT1";

/// An export file that has been read and validated.
pub struct Export {
    /// Its location.
    pub path: PathBuf,
    /// Its contents.
    pub metadata: Metadata,
}

impl Export {
    /// Reads a file, and checks that it holds a consistent table of this volume.
    pub fn read(path: &Path, volume: &Volume) -> Result<Self> {
        let metadata = read(path, volume).map_err(|reason| Error::BadFile(path.to_owned(), reason))?;
        Ok(Self { path: path.to_owned(), metadata })
    }

    /// Downloads the volume's table into a file.
    pub(super) async fn write(
        admin: &Admin,
        path: &Path,
        volume: &Volume,
        any_replica: bool,
        observer: Observer<'_>,
    ) -> Result<Self> {
        let failed = |error| Error::Write(path.to_owned(), error);
        let mut new = begin(path, volume).map_err(failed)?;
        download(Table::of(admin, volume)?, any_replica, observer, |piece| new.write_all(piece).map_err(failed))
            .await?;
        Self::finish(new, path, volume)
    }

    /// Writes a table that was read offline into a file.
    pub fn save(path: &Path, cluster: ClusterId, metadata: Metadata) -> Result<Self> {
        let failed = |error| Error::Write(path.to_owned(), error);
        let (volume, incarnation) = metadata.configuration().map_or((0, 0), |it| (it.volume.0, it.incarnation.0));
        let volume = Volume { cluster: cluster.to_string(), volume, incarnation, ..Volume::default() };
        let mut new = begin(path, &volume).map_err(failed)?;
        metadata.save(&mut new).map_err(failed)?;
        Self::finish(new, path, &volume)
    }

    /// Makes the file durable. It is renamed into place only after it has been read back: an earlier one may be the only good copy.
    fn finish(new: NamedTempFile, path: &Path, volume: &Volume) -> Result<Self> {
        let failed = |error| Error::Write(path.to_owned(), error);
        let target = std::path::absolute(path).map_err(failed)?;
        let metadata = read(new.path(), volume).map_err(Error::BadSnapshot)?;
        new.as_file().sync_all().map_err(failed)?;
        new.persist(&target).map_err(|error| failed(error.error))?;
        holdfast_storage::sync_parent(&target).map_err(failed)?;
        Ok(Self { path: path.to_owned(), metadata })
    }
}

/// Creates a temporary file with the header, beside `path`.
fn begin(path: &Path, volume: &Volume) -> io::Result<NamedTempFile> {
    let target = std::path::absolute(path)?;
    let directory = target.parent().filter(|_| target.is_file() || !target.exists());
    let mut new = NamedTempFile::new_in(directory.ok_or_else(|| io::Error::other("not a regular file"))?)?;
    new.write_all(&[MAGIC, volume.cluster.as_bytes()].concat())?;
    Ok(new)
}

/// Passes a snapshot of the volume's table to `sink`, piece by piece.
pub(super) async fn download(
    mut table: Table,
    any_replica: bool,
    observer: Observer<'_>,
    mut sink: impl FnMut(&[u8]) -> Result<()>,
) -> Result<()> {
    let (mut request, bytes) = table.begin_export(any_replica).await?;
    while request.offset < bytes {
        let piece = table.exported_piece(&request).await?;
        sink(&piece)?;
        request.offset += piece.len() as u64;
        observer(Event::Downloaded(request.offset, bytes));
    }
    Ok(())
}

fn read(path: &Path, volume: &Volume) -> Result<Metadata, Unusable> {
    let (mut file, mut head) = (BufReader::new(File::open(path)?), [0; MAGIC.len() + 32]);
    if file.read_exact(&mut head).is_err() || !head.starts_with(MAGIC) {
        return Err(Unusable::NotAnExport);
    }
    if !head.ends_with(volume.cluster.as_bytes()) {
        return Err(Unusable::OtherCluster);
    }
    let metadata = Metadata::restore(&mut file)?;
    let its = metadata.configuration().ok_or_else(|| Unusable::Inconsistent("it is empty".to_owned()))?;
    if its.volume.0 != volume.volume || its.incarnation.0 > volume.incarnation {
        return Err(Unusable::OtherVolume(its.name.clone()));
    }
    metadata.check().map_err(|error| Unusable::Inconsistent(error.to_string()))?;
    Ok(metadata)
}
