//! The export file: [`MAGIC`], the cluster ID in 32 hexadecimal digits, and a snapshot of the metadata table.

use std::fs::{DirEntry, File};
use std::io::{self, BufReader, Read as _, Write as _};
use std::path::{Path, PathBuf};

use holdfast_common::ClusterId;
use holdfast_proto::control::Volume;
use holdfast_proto::meta::{ExportRequest, ExportResponse};
use holdfast_table::{Outline, Table as Metadata};
use tempfile::NamedTempFile;

use super::error::{Error, Result, Unusable};
use crate::client::Admin;
use crate::event::{Event, Observer};
use crate::table::Table;

const MAGIC: &[u8; 8] = b"HFEXPRT1";
/// A new export up to this size is also loaded, as an import would. A larger one relies on the metanode's check.
const LOADED_BYTES_MAX: u64 = 64 << 20;
/// Beginning of the name of a file that is being written. Its writer locks it before the first byte.
const UNFINISHED_PREFIX: &str = ".holdfast-unfinished-export-";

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

    /// Downloads the table of the volume's first replica into a file, with or without a leader.
    pub(super) async fn salvage(admin: &Admin, path: &Path, volume: &Volume, observer: Observer<'_>) -> Result<Self> {
        let options = ExportRequest { any_replica: true, ..ExportRequest::default() };
        Self::finish(fetch(admin, path, volume, options, observer).await?.0, path, volume)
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

    fn finish(new: NamedTempFile, path: &Path, volume: &Volume) -> Result<Self> {
        let metadata = read(new.path(), volume).map_err(Error::BadSnapshot)?;
        persist(new, path).map_err(|error| Error::Write(path.to_owned(), error))?;
        Ok(Self { path: path.to_owned(), metadata })
    }
}

/// Downloads the volume's table into a file.
pub(super) async fn write(admin: &Admin, path: &Path, volume: &Volume, observer: Observer<'_>) -> Result<Outline> {
    let options = ExportRequest { checks: true, ..ExportRequest::default() };
    let (new, made) = fetch(admin, path, volume, options, observer).await?;
    let (target, volume) = (path.to_owned(), volume.clone());
    let finish = move || -> Result<Outline> {
        let outline = open(new.path(), &volume).and_then(|mut file| Ok(Outline::read(&mut file)?));
        let outline = outline.map_err(Error::BadSnapshot)?;
        if made.inconsistency.is_none() || made.snapshot_bytes <= LOADED_BYTES_MAX {
            read(new.path(), &volume).map_err(Error::BadSnapshot)?;
        }
        persist(new, &target).map_err(|error| Error::Write(target, error))?;
        Ok(outline)
    };
    tokio::task::spawn_blocking(finish).await.map_err(|error| Error::Write(path.to_owned(), error.into()))?
}

async fn fetch(
    admin: &Admin,
    path: &Path,
    volume: &Volume,
    options: ExportRequest,
    observer: Observer<'_>,
) -> Result<(NamedTempFile, ExportResponse)> {
    let failed = |error| Error::Write(path.to_owned(), error);
    let mut new = begin(path, volume).map_err(failed)?;
    let made =
        download(Table::of(admin, volume)?, options, observer, |piece| new.write_all(piece).map_err(failed)).await?;
    Ok((new, made))
}

/// Makes the file durable and renames it into place. Read it back first: an earlier one may be the only good copy.
fn persist(new: NamedTempFile, path: &Path) -> io::Result<()> {
    let target = std::path::absolute(path)?;
    new.as_file().sync_all()?;
    new.persist(&target).map_err(|error| error.error)?;
    holdfast_storage::sync_parent(&target)
}

/// Creates a temporary file with the header, beside `path`.
fn begin(path: &Path, volume: &Volume) -> io::Result<NamedTempFile> {
    let target = std::path::absolute(path)?;
    let directory = target.parent().filter(|_| target.is_file() || !target.exists());
    let directory = directory.ok_or_else(|| io::Error::other("not a regular file"))?;
    let mut new = NamedTempFile::with_prefix_in(UNFINISHED_PREFIX, directory)?;
    // Without locks, a running export cannot be told from an interrupted one.
    if new.as_file().try_lock().is_ok() {
        for entry in directory.read_dir().into_iter().flatten().flatten() {
            let _ = remove_if_abandoned(&entry);
        }
    }
    new.write_all(&[MAGIC, volume.cluster.as_bytes()].concat())?;
    Ok(new)
}

fn remove_if_abandoned(entry: &DirEntry) -> io::Result<()> {
    if entry.file_name().to_string_lossy().starts_with(UNFINISHED_PREFIX)
        && entry.metadata().is_ok_and(|it| it.is_file() && it.len() > 0)
        && File::options().read(true).write(true).open(entry.path())?.try_lock().is_ok()
    {
        std::fs::remove_file(entry.path())?;
    }
    Ok(())
}

/// Passes a snapshot of the volume's table to `sink`, piece by piece.
pub(super) async fn download(
    mut table: Table,
    options: ExportRequest,
    observer: Observer<'_>,
    mut sink: impl FnMut(&[u8]) -> Result<()>,
) -> Result<ExportResponse> {
    let (mut made, mut offset) = (table.prepare_export(options.clone(), observer).await?, 0);
    if !made.inconsistency().is_empty() {
        // The fault may be in an index, which an export leaves out and an import rebuilds. Loading the file decides.
        observer(Event::Warning(format!("the metanode's table is inconsistent: {}", made.inconsistency())));
        made = table.prepare_export(ExportRequest { checks: false, ..options }, observer).await?;
    }
    while offset < made.snapshot_bytes {
        let piece = table.exported_piece(made.transfer, offset).await?;
        sink(&piece)?;
        offset += piece.len() as u64;
        observer(Event::Downloaded(offset, made.snapshot_bytes));
    }
    Ok(made)
}

/// Opens a file at the start of its snapshot.
fn open(path: &Path, volume: &Volume) -> Result<BufReader<File>, Unusable> {
    let (mut file, mut head) = (BufReader::new(File::open(path)?), [0; MAGIC.len() + 32]);
    if file.read_exact(&mut head).is_err() || !head.starts_with(MAGIC) {
        return Err(Unusable::NotAnExport);
    }
    if !head.ends_with(volume.cluster.as_bytes()) {
        return Err(Unusable::OtherCluster);
    }
    Ok(file)
}

fn read(path: &Path, volume: &Volume) -> Result<Metadata, Unusable> {
    let metadata = Metadata::restore(&mut open(path, volume)?)?;
    let its = metadata.configuration().ok_or_else(|| Unusable::Inconsistent("it is empty".to_owned()))?;
    if its.volume.0 != volume.volume || its.incarnation.0 > volume.incarnation {
        return Err(Unusable::OtherVolume(its.name.clone()));
    }
    metadata.check().map_err(|error| Unusable::Inconsistent(error.to_string()))?;
    Ok(metadata)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_export_removes_only_the_files_of_interrupted_exports() {
        let directory = tempfile::tempdir().unwrap();
        let finished = directory.path().join("monday");
        let start = || begin(&finished, &Volume::default()).unwrap();
        persist(start(), &finished).unwrap();
        let (running, interrupted) = (start(), start());
        interrupted.as_file().unlock().unwrap();
        let next = start();
        assert!(finished.exists() && running.path().exists() && next.path().exists());
        assert!(!interrupted.path().exists());
    }
}
