//! An external merge sort of changes by path. Its file has no name, so nothing remains of a process that dies.

use super::Change;
use crate::error::{Error, Result};
use crate::side::Node;
use holdfast_common::InodeId;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write as _};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

/// The changes that are sorted in memory. Merging takes a buffer of 8 KiB for each such run.
const RUN_BYTES: usize = if cfg!(test) { 256 } else { 16 << 20 };

type Run = Box<dyn BufRead + Send + Sync>;

#[derive(Default)]
pub(super) struct Sorter {
    buffer: Vec<Change>,
    buffer_bytes: usize,
    file: Option<Arc<File>>,
    file_bytes: u64,
    runs: Vec<Run>,
}

impl Sorter {
    pub(super) fn push(&mut self, change: Change) -> Result<()> {
        self.buffer_bytes += size_of::<Change>() + change.path.len();
        self.buffer.push(change);
        if self.buffer_bytes < RUN_BYTES { Ok(()) } else { self.spill().map_err(Error::Scratch) }
    }

    /// A change is three numbers, the length of its path and its two nodes, and then the path.
    fn take_run(&mut self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(std::mem::take(&mut self.buffer_bytes));
        let number = |node: Option<Node>| node.map_or(0, |it| it.inode.0 * 2 + u64::from(it.is_directory));
        self.buffer.sort_unstable();
        for Change { path, old, new } in self.buffer.drain(..) {
            bytes.extend_from_slice([path.len() as u64, number(old), number(new)].map(u64::to_le_bytes).as_flattened());
            bytes.extend_from_slice(&path);
        }
        bytes
    }

    fn spill(&mut self) -> io::Result<()> {
        let file = self.file.take().map_or_else(|| tempfile::tempfile().map(Arc::new), Ok)?;
        let (start, bytes) = (self.file_bytes, self.take_run());
        file.as_ref().write_all(&bytes)?;
        self.file_bytes += bytes.len() as u64;
        self.runs.push(Box::new(BufReader::new(Section { file: Arc::clone(&file), rest: start..self.file_bytes })));
        self.file = Some(file);
        Ok(())
    }

    pub(super) fn finish(mut self) -> Result<Changes> {
        let last = io::Cursor::new(self.take_run());
        self.runs.push(Box::new(last));
        let mut changes = Changes { runs: self.runs, heads: BinaryHeap::new() };
        (0..changes.runs.len()).try_for_each(|index| changes.advance(index)).map_err(Error::Scratch)?;
        Ok(changes)
    }
}

struct Section {
    file: Arc<File>,
    rest: Range<u64>,
}

impl Read for Section {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = buffer.len().min(usize::try_from(self.rest.end - self.rest.start).unwrap_or(usize::MAX));
        self.file.read_exact_at(&mut buffer[..count], self.rest.start)?;
        self.rest.start += count as u64;
        Ok(count)
    }
}

/// Changes in the order of their paths, one for each path.
pub struct Changes {
    runs: Vec<Run>,
    /// The next change of each run.
    heads: BinaryHeap<Reverse<(Change, usize)>>,
}

impl Changes {
    /// The next ones, or `None` at the end.
    pub fn next_page(&mut self) -> Result<Option<Vec<Change>>> {
        const PAGE_CHANGES: usize = 1024;
        let mut page = Vec::<Change>::new();
        while let Some(Reverse((change, index))) = self.heads.pop() {
            if let Some(last) = page.last_mut().filter(|it| it.path == change.path) {
                (last.old, last.new) = (last.old.or(change.old), last.new.or(change.new));
            } else if page.len() < PAGE_CHANGES {
                page.push(change);
            } else {
                self.heads.push(Reverse((change, index)));
                break;
            }
            self.advance(index).map_err(Error::Scratch)?;
        }
        Ok((!page.is_empty()).then_some(page))
    }

    fn advance(&mut self, index: usize) -> io::Result<()> {
        let (run, mut numbers, mut path) = (&mut self.runs[index], [[0_u8; 8]; 3], Vec::new());
        if run.fill_buf()?.is_empty() {
            return Ok(());
        }
        run.read_exact(numbers.as_flattened_mut())?;
        let [length, old, new] = numbers.map(u64::from_le_bytes);
        Read::take(run, length).read_to_end(&mut path)?;
        let [old, new] =
            [old, new].map(|it| (it != 0).then_some(Node { inode: InodeId(it / 2), is_directory: it & 1 == 1 }));
        self.heads.push(Reverse((Change { path: path.into(), old, new }, index)));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn halves_and_repetitions_in_different_runs_become_one_change() {
        let whole = |number: u64| Change {
            path: format!("{number:04}").into(),
            old: Some(Node::directory(InodeId(number + 1))),
            new: Some(Node { inode: InodeId(number + 2), is_directory: false }),
        };
        let mut sorter = Sorter::default();
        for number in 0..1500 {
            sorter.push(Change { old: None, ..whole(number * 7 % 1500) }).unwrap();
            sorter.push(Change { new: None, ..whole(1499 - number) }).unwrap();
            sorter.push(Change { new: None, ..whole(number) }).unwrap();
        }
        assert!(sorter.buffer.len() < 10);
        let mut changes = sorter.finish().unwrap();
        assert!(std::iter::from_fn(|| changes.next_page().unwrap()).flatten().eq((0..1500).map(whole)));
    }
}
