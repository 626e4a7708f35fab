//! Writes the page files of one checkpoint, and counts the live bytes of those that it inherits.

use std::io::{self, BufWriter, Write};

use holdfast_storage::Directory;

use super::pages::{Key, PageFile, PageFiles, live_bytes};
use super::{Syncing, cleaning};
use crate::sabotage::Sabotage;

/// Takes the pages of a [`crate::Snapshot`].
pub struct PageWriter<'a> {
    disk: &'a dyn Directory,
    lists: &'a PageFiles,
    key: Key,
    sabotage: Sabotage,
    /// Nothing is inherited, so that all dead bytes are freed.
    pub(crate) is_full: bool,
    /// Ascending by number.
    files: Vec<PageFile>,
    /// `None` without a base.
    victims: Option<Vec<u32>>,
    /// The last of `files`, until it is complete.
    open: Option<BufWriter<Syncing>>,
    file_bytes: u64,
}

impl<'a> PageWriter<'a> {
    pub(crate) fn new(disk: &'a dyn Directory, lists: &'a PageFiles, key: Key, sabotage: Sabotage) -> Self {
        Self { disk, lists, key, sabotage, is_full: false, files: Vec::new(), victims: None, open: None, file_bytes: 0 }
    }

    /// The number by which a later checkpoint names this one as its base.
    #[must_use]
    pub fn checkpoint(&self) -> u64 {
        self.key.1
    }

    /// Starts a state of about `state_bytes` with the pages of `base`. Files below `small_bytes` are merged when there are many.
    ///
    /// Returns the files, ascending, whose pages must all be released, or `None` if no page of the base can be used.
    pub fn begin(&mut self, base: Option<u64>, state_bytes: u64, small_bytes: u64) -> Option<Vec<u32>> {
        self.file_bytes = cleaning::file_bytes(state_bytes, small_bytes);
        self.files = self.lists.inherit(self.key, base.filter(|_| !self.is_full)?)?;
        self.victims = Some(cleaning::victims(&self.files, self.file_bytes));
        self.victims.clone()
    }

    /// Stores a page, and returns its file and offset.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn append(&mut self, page: &[u8]) -> io::Result<(u32, u32)> {
        if self.open.is_none() {
            let number = self.files.last().map_or(Some(0), |last| last.number.checked_add(1));
            let number = number.ok_or(io::ErrorKind::FileTooLarge)?;
            let file = PageFile { number, origin: self.key.1, ..PageFile::default() };
            self.lists.add(self.key, file);
            self.files.push(file);
            self.open = Some(Syncing::buffered(self.disk.create_empty(&file.name(self.key.0))?, 0));
        }
        let (open, file) = self.open.as_mut().zip(self.files.last_mut()).expect("a file is open");
        open.write_all(page)?;
        let (place, end) = ((file.number, file.length_bytes), u64::from(file.length_bytes) + page.len() as u64);
        file.length_bytes = end.try_into().map_err(io::Error::other)?;
        file.live_bytes = file.length_bytes;
        if end >= self.file_bytes {
            self.close()?;
        }
        Ok(place)
    }

    /// Gives up a page of the base.
    ///
    /// # Errors
    /// The base has no such page.
    pub fn release(&mut self, file: u32, length_bytes: u32) -> io::Result<()> {
        let index = self.files.binary_search_by_key(&file, |it| it.number).map_err(|_| miscounted())?;
        let live_bytes = &mut self.files[index].live_bytes;
        *live_bytes = live_bytes.checked_sub(length_bytes).ok_or_else(miscounted)?;
        Ok(())
    }

    fn close(&mut self) -> io::Result<()> {
        let Some((open, file)) = self.open.take().zip(self.files.last_mut()) else { return Ok(()) };
        let written = open.into_inner()?;
        file.crc = written.crc;
        if self.sabotage == Sabotage::SnapshotUnsynced { Ok(()) } else { written.file.sync_data() }
    }

    /// Syncs the contents of the new files. Returns the checkpoint's list, and the bytes that the next one is expected to reuse.
    pub(crate) fn finish(mut self) -> io::Result<(Vec<PageFile>, u64)> {
        self.close()?;
        self.files.retain(|file| file.live_bytes > 0);
        if self.victims.iter().flatten().any(|victim| self.files.iter().any(|file| file.number == *victim)) {
            return Err(miscounted());
        }
        self.lists.set(self.disk, self.key, self.files.clone());
        if self.lists.of(self.key).iter().any(|file| file.is_damaged) {
            return Err(io::Error::other("a page file was found damaged while the checkpoint was written"));
        }
        let inherited = self.files.partition_point(|file| self.victims.is_none() || file.origin != self.key.1);
        let reused_bytes = live_bytes(&self.files[..inherited]);
        Ok((self.files, reused_bytes))
    }
}

fn miscounted() -> io::Error {
    io::Error::other("the pages of the previous checkpoint do not match its files")
}
