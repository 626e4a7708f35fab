//! Opens the directory, appends pages to the newest segment, and deletes old segments.

use std::fs::File;
use std::io::{self, BufReader, ErrorKind};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::sync::Arc;

use holdfast_metrics::{CacheSpace, Layer, Stopwatch, count_bytes};
use nix::errno::Errno;

use crate::directory::Directory;
use crate::format::{self, Entry, SEGMENT_BYTES, SLOTS_COUNT, checksum_offset, entry_offset, page_offset};
use crate::index::Run;
use crate::{Pages, Store};

/// The reason why a cache takes no data at present, as an errno.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unavailable(pub i32);

impl Unavailable {
    /// Another cache has locked the directory.
    pub const IN_USE: Self = Self(Errno::EBUSY as i32);
    /// The disk is behind.
    pub const SLOW: Self = Self(Errno::ETIMEDOUT as i32);
}

impl std::fmt::Display for Unavailable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match Errno::from_raw(self.0) {
            Errno::EBUSY => "another mount or gateway uses the directory",
            Errno::EPERM => "the directory belongs to another user, or is immutable",
            Errno::ETIMEDOUT => "the disk is too slow",
            errno => errno.desc(),
        })
    }
}

/// The segment that is being filled. Those of earlier processes are never appended to.
struct Active {
    segment: u32,
    file: File,
    entries_count: u16,
    next_slot: u16,
}

impl Active {
    /// The entry is written last, so that a killed process leaves none without its pages.
    fn append(&mut self, pages: Pages, data: &[u8]) -> io::Result<Run> {
        let (slot, numbers) = (self.next_slot, pages.numbers.clone());
        self.file.write_all_at(data, page_offset(slot))?;
        self.file.write_all_at(&pages.shard.checksums(numbers.clone(), data), checksum_offset(slot))?;
        self.file.write_all_at(&Entry { pages, slot }.encode(), entry_offset(self.entries_count))?;
        self.entries_count += 1;
        self.next_slot += numbers.end - numbers.start;
        count_bytes(Layer::DiskCache, "write", data.len());
        Ok(Run { numbers, segment: self.segment, slot })
    }
}

/// The only writer of a store. All its methods block.
pub struct Writer {
    store: Arc<Store>,
    active: Option<Active>,
    last_segment: u32,
    /// After a failure, writes are refused until the next [`Self::maintain`].
    state: Result<(), Unavailable>,
    logged: Option<Unavailable>,
    space: CacheSpace,
}

impl Writer {
    /// Must be followed by [`Self::maintain`].
    #[must_use]
    pub fn new(store: Arc<Store>) -> Self {
        Self { store, active: None, last_segment: 0, state: Ok(()), logged: None, space: CacheSpace::default() }
    }

    /// To be called periodically. Opens the directory, again if it was removed, and lets writes resume after a failure.
    pub fn maintain(&mut self) -> Result<(), Unavailable> {
        let is_open = self.directory().is_ok_and(|directory| directory.is_in(self.store.path()));
        let outcome = if is_open { self.delete_obsolete() } else { self.open() };
        self.note(outcome)
    }

    /// Adds those of the pages that are not cached yet. `data` is that of all.
    pub fn write(&mut self, pages: &Pages, data: &[u8]) -> Result<(), Unavailable> {
        assert_eq!(data.len(), pages.length_bytes(), "shards consist of whole pages");
        self.state?;
        let _measuring = Stopwatch::start(Layer::DiskCache, "write");
        let outcome = self.append(pages, data).or_else(|error| {
            if !matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) {
                self.discard_active();
                return Err(error);
            }
            self.evict();
            self.delete_obsolete().and_then(|()| self.append(pages, data))
        });
        if outcome.is_ok() && self.logged.take().is_some() {
            tracing::info!(directory = %self.store.path().display(), "the disk cache is writable again");
        }
        self.note(outcome)
    }

    fn note(&mut self, outcome: io::Result<()>) -> Result<(), Unavailable> {
        self.space.set(self.store.status().used_bytes, self.store.capacity_bytes);
        self.state = outcome.map_err(|error| Unavailable(error.raw_os_error().unwrap_or(Errno::EIO as i32)));
        if let Err(reason) = self.state {
            drop(Stopwatch::start(Layer::DiskCache, "error"));
            if self.logged.replace(reason) != Some(reason) {
                tracing::warn!(directory = %self.store.path().display(), "cannot write to the disk cache: {reason}; retrying");
            }
        }
        self.state
    }

    fn directory(&self) -> io::Result<Arc<Directory>> {
        Ok(self.store.directory.lock().clone().ok_or(Errno::ENOENT)?)
    }

    fn open(&mut self) -> io::Result<()> {
        let former = self.store.directory.lock().take();
        drop((former, self.active.take()));
        self.store.index.lock().clear();
        let directory = Arc::new(Directory::lock(self.store.path())?);
        let segments = directory.segments()?;
        *self.store.directory.lock() = Some(Arc::clone(&directory));
        for (segment, length_bytes) in segments {
            let file =
                directory.open(segment).ok().filter(|_| (page_offset(1)..=SEGMENT_BYTES).contains(&length_bytes));
            self.load(segment, length_bytes, file.map(BufReader::new).into_iter().flat_map(format::entries).collect());
            self.evict_for(0, 0);
            self.last_segment = segment;
        }
        self.delete_obsolete()
    }

    fn load(&self, segment: u32, length_bytes: u64, entries: Vec<Entry>) {
        let mut index = self.store.index.lock();
        if entries.is_empty() {
            return index.obsolete.push(segment);
        }
        index.use_segment(segment, length_bytes);
        for Entry { pages, slot } in entries {
            index.insert(self.store.hash(&pages), Run { numbers: pages.numbers, segment, slot });
        }
    }

    fn append(&mut self, pages: &Pages, data: &[u8]) -> io::Result<()> {
        let (store, shard, mut next) = (Arc::clone(&self.store), self.store.hash(pages), pages.numbers.start);
        store.index.lock().use_runs(shard, pages.numbers.clone());
        loop {
            let Some(gap) = store.index.lock().first_gap(shard, next..pages.numbers.end) else { return Ok(()) };
            let active = self.active()?;
            next = gap.end.min(gap.start.saturating_add(SLOTS_COUNT - active.next_slot));
            let (numbers, data) = (gap.start..next, &data[pages.bytes_of(&(gap.start..next))]);
            let run = active.append(Pages { shard: pages.shard, numbers }, data)?;
            let mut index = store.index.lock();
            // A reader may have discarded it meanwhile.
            if index.has_segment(run.segment) {
                index.use_segment(run.segment, page_offset(active.next_slot));
                index.insert(shard, run);
            }
        }
    }

    /// A segment that has a free slot.
    fn active(&mut self) -> io::Result<&mut Active> {
        if self.active.as_ref().is_some_and(|it| it.file.metadata().is_ok_and(|file| file.nlink() == 0)) {
            self.discard_active();
        }
        let is_usable = |it: &Active| it.next_slot < SLOTS_COUNT && self.store.index.lock().has_segment(it.segment);
        let active = match self.active.take().filter(is_usable) {
            Some(active) => active,
            None => self.create()?,
        };
        Ok(self.active.insert(active))
    }

    fn discard_active(&mut self) {
        if let Some(active) = self.active.take() {
            self.store.index.lock().remove(active.segment);
        }
    }

    /// Space for the whole segment is freed first, so the capacity is never exceeded.
    fn create(&mut self) -> io::Result<Active> {
        let directory = self.directory()?;
        self.evict_for(SEGMENT_BYTES, SLOTS_COUNT.into());
        self.delete_obsolete()?;
        // No loop: some file systems report freed space late.
        if !directory.has_space_for(SEGMENT_BYTES) && self.evict() {
            self.delete_obsolete()?;
        }
        loop {
            self.last_segment = self.last_segment.wrapping_add(1);
            let (segment, file) = match directory.create(self.last_segment) {
                Err(error) if error.kind() == ErrorKind::AlreadyExists => continue,
                created => (self.last_segment, created?),
            };
            self.store.index.lock().use_segment(segment, page_offset(0));
            return Ok(Active { segment, file, entries_count: 0, next_slot: 0 });
        }
    }

    fn evict_for(&self, length_bytes: u64, runs_count: u64) {
        let fits = || {
            let index = self.store.index.lock();
            index.used_bytes + length_bytes <= self.store.capacity_bytes
                && index.runs_count() + runs_count <= self.store.runs_max
        };
        while !fits() && self.evict() {}
    }

    /// False if the cache is empty.
    fn evict(&self) -> bool {
        let evicted = self.store.index.lock().evict();
        evicted.inspect(|bytes| count_bytes(Layer::DiskCache, "evict", usize::try_from(*bytes).unwrap_or(0))).is_some()
    }

    fn delete_obsolete(&self) -> io::Result<()> {
        let directory = self.directory()?;
        loop {
            let Some(segment) = self.store.index.lock().obsolete.pop() else { return Ok(()) };
            directory.delete(segment).inspect_err(|_| self.store.index.lock().obsolete.push(segment))?;
        }
    }
}
