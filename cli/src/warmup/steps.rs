//! Walks trees, and divides their files into the steps of a warmup.

use std::fs::{File, Metadata, ReadDir};
use std::io;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use holdfast_client_fuse::warmup::STEP_BYTES;
use nix::fcntl::OFlag;
use nix::unistd::{Whence, lseek};

pub(super) type Failure = (PathBuf, io::Error);

/// A part of a file. Its length includes any hole that follows.
pub(super) struct Step {
    pub(super) path: PathBuf,
    pub(super) offset: u64,
    pub(super) length_bytes: u64,
}

/// Does not block if the file has been replaced by a FIFO.
pub(super) fn open(path: &Path) -> io::Result<File> {
    File::options().read(true).custom_flags((OFlag::O_NONBLOCK | OFlag::O_NOFOLLOW).bits()).open(path)
}

/// The regular files at and below some paths, on one device.
pub(super) struct Files {
    roots: std::vec::IntoIter<PathBuf>,
    device: u64,
    directories: Vec<(PathBuf, ReadDir)>,
}

impl Files {
    pub(super) fn new(roots: Vec<PathBuf>, device: u64) -> Self {
        Self { roots: roots.into_iter(), device, directories: Vec::new() }
    }

    fn next_path(&mut self) -> Option<Result<PathBuf, Failure>> {
        while let Some((path, mut entries)) = self.directories.pop() {
            match entries.next() {
                Some(Ok(entry)) => {
                    self.directories.push((path, entries));
                    return Some(Ok(entry.path()));
                }
                Some(Err(error)) => return Some(Err((path, error))),
                None => {}
            }
        }
        self.roots.next().map(Ok)
    }

    fn visit(&mut self, path: &Path) -> io::Result<Option<(PathBuf, Metadata)>> {
        let found = Some(path.symlink_metadata()?).filter(|found| found.dev() == self.device);
        if found.as_ref().is_some_and(Metadata::is_dir) {
            self.directories.push((path.to_owned(), path.read_dir()?));
        }
        Ok(found.filter(Metadata::is_file).map(|found| (path.to_owned(), found)))
    }

    /// Every file has a step at offset 0.
    pub(super) fn steps(self) -> impl Iterator<Item = Result<Step, Failure>> {
        self.flat_map(|file| {
            let (steps, failure) = match file {
                Ok((path, found)) => (Some(steps_of(path, found)), None),
                Err(failure) => (None, Some(Err(failure))),
            };
            steps.into_iter().flatten().map(Ok).chain(failure)
        })
    }
}

impl Iterator for Files {
    type Item = Result<(PathBuf, Metadata), Failure>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let visited = self.next_path()?.and_then(|path| self.visit(&path).map_err(|error| (path, error)));
            if let Some(file) = visited.transpose() {
                return Some(file);
            }
        }
    }
}

fn steps_of(path: PathBuf, found: Metadata) -> impl Iterator<Item = Step> {
    let has_holes = found.len().saturating_sub(found.blocks().saturating_mul(512)) > STEP_BYTES.into();
    let (sparse, mut next) = (has_holes.then(|| open(&path)), Some(0));
    std::iter::from_fn(move || {
        let offset: u64 = next?;
        let end = offset + u64::from(STEP_BYTES);
        let end = match &sparse {
            None => end,
            // The first step reports the error.
            Some(Err(_)) => found.len(),
            Some(Ok(file)) => match lseek(file, end.cast_signed(), Whence::SeekData) {
                Err(nix::Error::ENXIO) => found.len(),
                data => data.map_or(end, i64::unsigned_abs),
            },
        };
        next = (end < found.len()).then_some(end);
        Some(Step { path: path.clone(), offset, length_bytes: end.min(found.len()) - offset })
    })
}
