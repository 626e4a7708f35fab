//! The record and credential of a staged volume, kept to mount it again. Their files are named after the staging path.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use holdfast_client_fuse::MountEntry;
use holdfast_security::Credential;
use holdfast_storage::replace_file;
use prost::Message as _;

use crate::error::{Error, Result, optional};
use crate::names::{VolumeHandle, digest};
use crate::wire::Staged;

const RECORD: &str = "staged";
const CREDENTIAL: &str = "pem";

pub(super) struct Records(PathBuf);

impl Records {
    pub(super) fn open(directory: &Path) -> Result<Self> {
        directory.parent().map_or(Ok(()), fs::create_dir_all).map_err(Error::at(directory))?;
        DirBuilder::new().recursive(true).mode(0o700).create(directory).map_err(Error::at(directory))?;
        Ok(Self(directory.to_owned()))
    }

    fn file(&self, path: &str, extension: &str) -> PathBuf {
        self.0.join(digest(path.as_bytes())).with_extension(extension)
    }

    pub(super) fn get(&self, path: &str) -> Result<Option<Staged>> {
        read(&self.file(path, RECORD))
    }

    fn each(&self) -> Result<impl Iterator<Item = Result<Staged>>> {
        let files = fs::read_dir(&self.0).map_err(Error::at(&self.0))?.flatten().map(|entry| entry.path());
        Ok(files.filter(|file| file.extension() == Some(RECORD.as_ref())).filter_map(|it| read(&it).transpose()))
    }

    pub(super) fn all(&self) -> Result<Vec<Staged>> {
        self.each()?.collect()
    }

    /// Logs and skips a record that cannot be read, so that other volumes still recover.
    pub(super) fn readable(&self) -> Vec<Staged> {
        let warn = |error: &Error| tracing::warn!(%error, "cannot read the record of a staged volume");
        self.each().inspect_err(warn).into_iter().flatten().filter_map(|it| it.inspect_err(warn).ok()).collect()
    }

    /// Whether a mount is of this volume. Ignores the volume managers' addresses, which may have changed since it was mounted.
    pub(super) fn shows(&self, mount: &MountEntry, volume_id: &str) -> Result<bool> {
        let Ok(handle) = volume_id.parse::<VolumeHandle>() else { return Ok(false) };
        let path = mount.source.to_str().and_then(|source| Some(source.split_once('/')?.1));
        let is_under = |name: &String| path == Some(&handle.path(name));
        Ok(is_under(&handle.name)
            || self.all()?.iter().any(|it| it.volume_id == volume_id && it.later_names.iter().any(is_under)))
    }

    pub(super) fn put(&self, staged: &Staged) -> Result<()> {
        replace_file(&self.file(&staged.path, RECORD), &staged.encode_to_vec()).map_err(Error::at(&self.0))
    }

    pub(super) fn credential_file(&self, path: &str) -> Option<PathBuf> {
        Some(self.file(path, CREDENTIAL)).filter(|file| file.exists())
    }

    pub(super) fn put_credential(&self, path: &str, credential: &Credential) -> Result<()> {
        replace_file(&self.file(path, CREDENTIAL), credential.secret_pem()).map_err(Error::at(&self.0))
    }

    pub(super) fn remove(&self, path: &str) -> Result<()> {
        for file in [CREDENTIAL, RECORD].map(|extension| self.file(path, extension)) {
            optional(fs::remove_file(&file).map_err(Error::at(&file)))?;
        }
        Ok(())
    }
}

fn read(file: &Path) -> Result<Option<Staged>> {
    optional(fs::read(file).and_then(|bytes| Ok(Staged::decode(&bytes[..])?)).map_err(Error::at(file)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_record_does_not_hide_the_others() {
        let directory = tempfile::tempdir().unwrap();
        let records = Records::open(directory.path()).unwrap();
        records.put(&Staged { path: "/good".to_owned(), ..Staged::default() }).unwrap();
        fs::write(records.file("/damaged", RECORD), [0xff]).unwrap();
        assert!(records.all().is_err());
        assert_eq!(records.readable().into_iter().map(|it| it.path).collect::<Vec<_>>(), ["/good"]);
    }
}
