//! Archives in local files: numbered parts, and the continuation of an interrupted backup. Everything here blocks.

use crate::archive::{Item, Position, Reader, Record, Start};
use crate::error::{Error, Result};
use crate::progress::Progress;
use holdfast_proto::backup::Checkpoint;
use std::fs::{self, File};
use std::io::{self, BufReader, Read, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::mpsc;

/// Where an archive goes.
pub enum Destination {
    /// A pipe, a device or an open file.
    Stream(File),
    /// A file, or with a size, numbered parts. An interrupted archive of the same backup is continued.
    Files(PathBuf, Option<u64>),
    /// The parts of a scheduled backup.
    Upload(Output),
}

/// The records that an earlier attempt has written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Prefix {
    pub(crate) records_count: u64,
    digest: [u8; 32],
}

impl Prefix {
    /// The records before a checkpoint.
    pub(crate) fn before(checkpoint: &Checkpoint) -> Self {
        let digest = checkpoint.records_hash[..].try_into().unwrap_or_default();
        Self { records_count: checkpoint.records_count, digest }
    }

    /// The inverse of [`Self::before`].
    pub(crate) fn added_to(self, checkpoint: Checkpoint) -> Checkpoint {
        Checkpoint { records_count: self.records_count, records_hash: self.digest.to_vec().into(), ..checkpoint }
    }

    pub(crate) fn add(&mut self, record: &Record) {
        self.records_count += 1;
        // The settings may have changed meanwhile.
        if !matches!(record, Record::Start(_)) {
            self.digest = blake3::Hasher::new().update(&self.digest).update(&record.to_bytes()).finalize().into();
        }
    }
}

/// An open destination. Flushing the sink makes files durable.
pub struct Output {
    pub(crate) sink: Box<dyn Write + Send>,
    pub(crate) position: Position,
    pub(crate) kept: Prefix,
    /// For a sink that cannot be read back.
    pub(crate) checkpoints: Option<Box<Checkpoints>>,
}

pub(crate) struct Checkpoints {
    /// That of the position, unless the archive begins there.
    pub(crate) resumed: Option<Checkpoint>,
    /// Gets one for each record but the first, perhaps before the sink gets its bytes.
    pub(crate) sender: mpsc::Sender<Checkpoint>,
}

impl Destination {
    /// `None` if it has the complete archive. Changes nothing before the first write.
    pub(crate) fn open(self, start: &Start, progress: &Progress) -> Result<Option<Output>> {
        let mut parts = match self {
            Self::Files(path, part_bytes) => Parts { path, part_bytes, offset: 0, file: None },
            Self::Upload(output) => return Ok(Some(output)),
            Self::Stream(file) => {
                let (position, kept) = Default::default();
                return Ok(Some(Output { sink: Box::new(Stream(file)), position, kept, checkpoints: None }));
            }
        };
        let (paths, sizes): (Vec<_>, Vec<_>) = parts.existing().unzip();
        let foreign = Error::OutputExists(parts.name(0).display().to_string());
        let limit = parts.limit();
        if sizes.split_last().is_some_and(|(last, full)| *last > limit || full.iter().any(|it| *it != limit)) {
            return Err(foreign);
        }
        let (mut reader, mut kept, mut last) = (Reader::new(concatenate(paths)), Prefix::default(), None);
        loop {
            let record = match reader.next_item() {
                Ok(Some(Item::Data(..))) => continue,
                Ok(Some(Item::Record(record))) => record,
                Err(Error::Truncated(_)) => break,
                Err(Error::Damaged { .. }) if last.is_some() => break,
                Err(error @ Error::Read(_)) => return Err(error),
                Ok(None) | Err(_) => return Err(foreign),
            };
            if let Some(verified) = &last {
                kept.add(verified);
                progress.count_record(verified);
                progress.count_data(if let Record::Node(node) = verified { node.data_bytes() } else { 0 });
            }
            match record {
                Record::Start(found) if (found.identity, found.base) != (start.identity, start.base) => {
                    return Err(foreign);
                }
                Record::End(_) => return parts.flush().map(|()| None).map_err(Error::Write),
                other => last = Some(other),
            }
        }
        let position = reader.into_checkpoint();
        parts.offset = position.offset;
        Ok(Some(Output { sink: Box::new(parts), position, kept, checkpoints: None }))
    }
}

fn naming(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

struct Stream(File);

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.0.metadata()?.is_file() { self.0.sync_all() } else { Ok(()) }
    }
}

struct Parts {
    path: PathBuf,
    part_bytes: Option<u64>,
    offset: u64,
    /// The part that was written last.
    file: Option<File>,
}

impl Parts {
    fn limit(&self) -> u64 {
        self.part_bytes.unwrap_or(u64::MAX)
    }

    fn name(&self, number: u64) -> PathBuf {
        if self.part_bytes.is_some() {
            self.path.with_added_extension(format!("{number:08}"))
        } else {
            self.path.clone()
        }
    }

    /// The consecutive parts, with their sizes.
    fn existing(&self) -> impl Iterator<Item = (PathBuf, u64)> {
        let numbers = 0..self.part_bytes.map_or(1, |_| u64::MAX);
        numbers.map(|number| self.name(number)).map_while(|path| path.metadata().ok().map(|it| (path, it.len())))
    }

    /// Opens the part at the offset. The first call removes what follows the offset, last part first.
    fn open(&self, is_first: bool) -> io::Result<File> {
        let number = self.offset / self.limit();
        if is_first {
            (number + 1..self.existing().count() as u64).rev().try_for_each(|it| fs::remove_file(self.name(it)))?;
        }
        let path = self.name(number);
        let opened = File::options().append(true).create(true).create_new(!is_first).mode(0o600).open(&path);
        let file = opened.map_err(naming(&path))?;
        file.set_len(self.offset % self.limit())?;
        Ok(file)
    }
}

impl Write for Parts {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let used_bytes = self.offset % self.limit();
        let room = usize::try_from(self.limit() - used_bytes).unwrap_or(usize::MAX);
        if used_bytes == 0 || self.file.is_none() {
            self.file.as_ref().map_or(Ok(()), File::sync_all)?;
            self.file = Some(self.open(self.file.is_none())?);
        }
        let count = self.file.as_mut().expect("it was opened above").write(&bytes[..bytes.len().min(room)])?;
        self.offset += count as u64;
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        match &self.file {
            Some(file) => file.sync_all()?,
            None => self.existing().try_for_each(|(path, _)| File::open(path)?.sync_all())?,
        }
        File::open(self.path.with_file_name("."))?.sync_all()
    }
}

struct Concatenation {
    paths: std::vec::IntoIter<PathBuf>,
    file: Option<File>,
}

impl Read for Concatenation {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.file.as_mut().map_or(Ok(0), |file| file.read(bytes))?;
            if count > 0 || bytes.is_empty() {
                return Ok(count);
            }
            let Some(path) = self.paths.next() else { return Ok(0) };
            self.file = Some(File::open(&path).map_err(naming(&path))?);
        }
    }
}

/// The contents of the files, one after another.
pub fn concatenate(paths: Vec<PathBuf>) -> Box<dyn Read + Send> {
    Box::new(BufReader::new(Concatenation { paths: paths.into_iter(), file: None }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::archive::Writer;
    use crate::archive::tests::{encode, sample, start, write};

    #[test]
    fn an_archive_is_continued_after_any_interruption_and_no_other_is_overwritten() {
        let (records, part_bytes) = (sample(), 4096);
        let whole = encode(&records);
        for length in (0..whole.len()).step_by(1024).chain([whole.len() - 1]) {
            let directory = tempfile::tempdir().unwrap();
            let open = |snapshot| {
                let destination = Destination::Files(directory.path().join("a.tar"), Some(part_bytes as u64));
                destination.open(&start(snapshot, None), &Progress::default())
            };
            open(1).unwrap().unwrap().sink.write_all(&whole[..length]).unwrap();
            let Output { sink, position, kept, .. } = open(1).unwrap().unwrap();
            assert!(position.offset + 8192 > length as u64, "only the last file is written again");
            write(&mut Writer::resume(sink, position, false), &records[usize::try_from(kept.records_count).unwrap()..]);
            assert!(open(1).unwrap().is_none());
            assert!(matches!(open(2), Err(Error::OutputExists(_))));
            for (number, part) in whole.chunks(part_bytes).enumerate() {
                assert_eq!(fs::read(directory.path().join(format!("a.tar.{number:08}"))).unwrap(), part);
            }
        }
    }
}
