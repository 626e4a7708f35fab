//! Tracks which pages of open files the kernel may have cached (decision 24). Pure.
//!
//! The kernel fills the page that holds the end of a file with zeros, and serves them as data as soon as it learns a larger size.
//! Such a page is a *tail*. The kernel must not learn a size beyond a tail until that page is dropped.
//!
//! The kernel evicts pages without notice, so that everything here is an upper bound.

use holdfast_fuse::{Handle, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;

/// Direct writes after which all pages of a file are dropped, if no handle uses them. Later writes then need no notification.
const PARTIAL_DROPS_MAX: u32 = 64;

/// Use of the page cache by a handle. Later releases read the numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    Direct = 1,
    Cached = 2,
    /// It can also dirty pages through a shared mapping.
    Mappable = 3,
}

/// Orders cached transfers and the starts of drops.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Tick(u64);

/// A notification that drops pages, from before it is sent until it has taken effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Dropping {
    pub(super) range: Range<u64>,
    begun: Tick,
}

/// An append through the page cache.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Append {
    /// The pages that may show its bytes. A page that was not valid stays so unless it is overwritten as a whole.
    pub(super) shown: Option<Range<u64>>,
    /// The kernel ends a request at such a page, and sends the rest of the call with the next.
    pub(super) is_unfinished: bool,
}

#[derive(Clone, Copy, Debug)]
struct Tail {
    /// Size of the file when the page was filled.
    size_bytes: u64,
    /// Arrival of the read. The page was in the cache by then, so that any later drop removes it.
    since: Tick,
}

#[derive(Debug, Default)]
struct File {
    handles: Vec<(Handle, Access)>,
    /// No page is cached at or beyond this offset.
    end: u64,
    last_used: Tick,
    tails: Vec<Tail>,
    /// Cached reads in progress, each with the largest size that the kernel was told since the read last started.
    reads: Vec<(Tick, u64)>,
    partial_drops_count: u32,
    /// The entry then outlives its handles, which spares a notification for each `echo >> file`.
    is_written_directly: bool,
}

impl File {
    fn note_size(&mut self, size_bytes: u64) {
        self.reads.iter_mut().for_each(|(_, told_bytes)| *told_bytes = size_bytes.max(*told_bytes));
    }
}

/// The page cache state of an open file, saved for the next worker.
#[derive(Deserialize, Serialize)]
pub(super) struct SavedPages {
    end: u64,
    tail_sizes: Vec<u64>,
}

/// The page cache of one mount.
#[derive(Debug)]
pub(super) struct Pages {
    page_bytes: u64,
    now: Tick,
    files: HashMap<NodeId, File>,
}

impl Pages {
    pub(super) fn new(page_bytes: u64) -> Self {
        Self { page_bytes, now: Tick::default(), files: HashMap::new() }
    }

    fn tick(&mut self) -> Tick {
        self.now.0 += 1;
        self.now
    }

    fn page_start(&self, offset: u64) -> u64 {
        offset - offset % self.page_bytes
    }

    fn page_end(&self, offset: u64) -> u64 {
        offset.checked_next_multiple_of(self.page_bytes).unwrap_or(u64::MAX)
    }

    /// Pages from before the first handle are assumed to cover the file. Unless it `keeps` them, the open drops them.
    pub(super) fn open(&mut self, node: NodeId, handle: Handle, access: Access, size_bytes: u64, keeps: bool) {
        let (end, since) = (self.page_end(size_bytes), self.tick());
        let file = self.files.entry(node).or_insert_with(|| File { end, ..File::default() });
        if keeps && file.handles.is_empty() && size_bytes < end && end <= file.end {
            file.tails.push(Tail { size_bytes, since });
        }
        file.handles.push((handle, access));
    }

    /// The open files by node. No transfer may be in progress.
    pub(super) fn save(&self) -> BTreeMap<u64, SavedPages> {
        let saved =
            |file: &File| SavedPages { end: file.end, tail_sizes: file.tails.iter().map(|it| it.size_bytes).collect() };
        self.files
            .iter()
            .filter(|(_, file)| !file.handles.is_empty())
            .map(|(node, file)| (node.0, saved(file)))
            .collect()
    }

    /// A handle that another process opened. Without `saved`, any page may be cached and be a tail, until all are dropped.
    pub(super) fn adopt(&mut self, node: NodeId, handle: Handle, access: Access, saved: Option<&SavedPages>) {
        let (end, sizes) = saved.map_or((u64::MAX, &[0][..]), |saved| (saved.end, &saved.tail_sizes));
        let tails = sizes.iter().map(|size_bytes| Tail { size_bytes: *size_bytes, since: self.now }).collect();
        self.files.entry(node).or_insert(File { end, tails, ..File::default() }).handles.push((handle, access));
    }

    pub(super) fn release(&mut self, node: NodeId, handle: Handle) {
        let Some(file) = self.files.get_mut(&node) else { return };
        file.handles.retain(|(open, _)| *open != handle);
        if file.handles.is_empty() {
            file.tails.clear();
            if !file.is_written_directly {
                self.files.remove(&node);
            }
        }
    }

    /// Whether a shared mapping may have changed pages. Direct handles can be mapped too.
    pub(super) fn may_be_dirty(&self, node: NodeId) -> bool {
        self.files.get(&node).is_some_and(|file| file.handles.iter().any(|(_, access)| *access != Access::Cached))
    }

    /// The files that may have such pages. A direct handle is mapped only if pages were read since.
    pub(super) fn mapped(&self) -> impl Iterator<Item = NodeId> {
        self.files.iter().filter_map(|(node, file)| {
            let is_mapped =
                |access| access == Access::Mappable || (access == Access::Direct && file.last_used != Tick(0));
            file.handles.iter().any(|(_, access)| is_mapped(*access)).then_some(*node)
        })
    }

    /// A late FORGET may arrive after the file was opened again.
    pub(super) fn forget(&mut self, node: NodeId) {
        if self.files.get(&node).is_some_and(|file| file.handles.is_empty()) {
            self.files.remove(&node);
        }
    }

    /// A cached read or write up to this offset has arrived.
    pub(super) fn note_transfer(&mut self, node: NodeId, end: u64) -> Tick {
        let (end, now) = (self.page_end(end), self.tick());
        if let Some(file) = self.files.get_mut(&node) {
            (file.end, file.last_used, file.partial_drops_count) = (file.end.max(end), now, 0);
        }
        now
    }

    pub(super) fn note_append(&mut self, node: NodeId, range: Range<u64>) -> Append {
        let (first_page, last_page) = (self.page_start(range.start), self.page_start(range.end));
        if range.end - range.start < self.page_bytes && range.end <= self.page_end(range.start + 1) {
            let may_be_valid = self.files.get(&node).is_some_and(|file| first_page < file.end);
            return Append {
                shown: may_be_valid.then_some(first_page..u64::MAX),
                is_unfinished: last_page == range.end,
            };
        }
        self.note_transfer(node, last_page);
        Append { shown: Some(first_page..last_page), is_unfinished: false }
    }

    pub(super) fn begin_read(&mut self, node: NodeId, end: u64) -> Tick {
        let read = self.note_transfer(node, end);
        self.files.entry(node).and_modify(|file| file.reads.push((read, 0)));
        read
    }

    /// Whether a read may answer that the file ends here. If the kernel was told a larger size meanwhile, it must start over.
    pub(super) fn admit_short_read(&mut self, node: NodeId, read: Tick, size_bytes: u64) -> bool {
        let is_tail = self.page_start(size_bytes) < size_bytes;
        let Some(file) = self.files.get_mut(&node) else { return true };
        let told = file.reads.iter_mut().find(|(other, _)| *other == read);
        if told.is_some_and(|(_, told_bytes)| std::mem::take(told_bytes) > size_bytes) {
            return false;
        }
        if is_tail {
            file.tails.retain(|older| older.size_bytes < size_bytes || older.since > read);
            file.tails.push(Tail { size_bytes, since: read });
        }
        true
    }

    pub(super) fn end_read(&mut self, node: NodeId, read: Tick) {
        self.files.entry(node).and_modify(|file| file.reads.retain(|(other, _)| *other != read));
    }

    /// Whether the kernel may be told this size now.
    pub(super) fn admit_size(&mut self, node: NodeId, size_bytes: u64) -> bool {
        let Some(file) = self.files.get_mut(&node) else { return true };
        let is_safe = file.tails.iter().all(|tail| tail.size_bytes >= size_bytes);
        if is_safe {
            file.note_size(size_bytes);
        }
        is_safe
    }

    /// The file grows by a call for which the kernel keeps its pages right: a cached write, a truncation, fallocate(2) or a copy.
    pub(super) fn grow(&mut self, node: NodeId, size_bytes: u64) {
        let last_page = self.page_start(size_bytes);
        let Some(file) = self.files.get_mut(&node) else { return };
        file.tails.retain(|tail| tail.size_bytes >= last_page);
        file.tails.iter_mut().for_each(|tail| tail.size_bytes = tail.size_bytes.max(size_bytes));
        file.note_size(size_bytes);
    }

    pub(super) fn begin_dropping(&mut self, range: Range<u64>) -> Dropping {
        Dropping { range: self.page_start(range.start)..self.page_end(range.end), begun: self.tick() }
    }

    /// The drop that makes the kernel write back dirty pages in a range, if it can have any.
    pub(super) fn begin_write_back(&mut self, node: NodeId, range: Range<u64>) -> Option<Dropping> {
        let file = self.files.get(&node).filter(|file| range.start < file.end)?;
        file.handles.iter().any(|(_, access)| *access == Access::Mappable).then(|| self.begin_dropping(range))
    }

    /// The drop that must follow a direct write of a range, if pages may be cached there.
    pub(super) fn begin_dropping_written(&mut self, node: NodeId, range: Range<u64>) -> Option<Dropping> {
        let file = self.files.get_mut(&node)?;
        file.is_written_directly = true;
        if range.start >= file.end {
            return None;
        }
        file.partial_drops_count = (file.partial_drops_count + 1) % PARTIAL_DROPS_MAX;
        let drops_all =
            file.partial_drops_count == 0 && file.handles.iter().all(|(_, access)| *access == Access::Direct);
        Some(self.begin_dropping(if drops_all { 0..u64::MAX } else { range }))
    }

    pub(super) fn end_dropping(&mut self, node: NodeId, Dropping { range, begun }: &Dropping) {
        let Some(file) = self.files.get_mut(&node) else { return };
        file.tails.retain(|tail| tail.since > *begun || !range.contains(&tail.size_bytes));
        if file.last_used < *begun && range.end >= file.end {
            file.end = file.end.min(range.start);
        }
    }
}

#[cfg(test)]
mod tests;
