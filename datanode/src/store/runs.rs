//! Adjacent ranges of a shard are read in one operation. Clients name each block, so that damage fails only that block.

use holdfast_common::limits::PAGE_BYTES;

use super::types::{ReadData, ReadRange, ShardError};

/// Whether `next` continues `last`, and both are well-formed.
pub(crate) fn is_adjacent(last: &ReadRange, next: &ReadRange) -> bool {
    (last.key, last.nonce) == (next.key, next.nonce) && last.end() == Some(next.offset) && next.end().is_some()
}

/// Reads numbered ranges, in order. The ranges of a run that fails are read again one by one.
pub(crate) fn read_all(
    ranges: &[(usize, ReadRange)],
    read: impl Fn(&ReadRange) -> Result<ReadData, ShardError>,
) -> Vec<(usize, Result<ReadData, ShardError>)> {
    let mut results = Vec::with_capacity(ranges.len());
    for run in ranges.chunk_by(|last, next| is_adjacent(&last.1, &next.1)) {
        let whole = ReadRange { length_bytes: run.iter().map(|(_, range)| range.length_bytes).sum(), ..run[0].1 };
        let mut rest = if run.len() > 1 { read(&whole).ok() } else { None };
        for (number, range) in run {
            let cut = rest.as_mut().map(|rest| ReadData {
                bytes: rest.bytes.split_to(range.length_bytes as usize),
                page_checksums: rest.page_checksums.split_to((range.length_bytes / PAGE_BYTES * 4) as usize),
            });
            results.push((*number, cut.map_or_else(|| read(range), Ok)));
        }
    }
    results
}

impl ReadRange {
    /// Its end, if it consists of one or more whole pages.
    pub(crate) fn end(&self) -> Option<u32> {
        let is_pages = self.length_bytes > 0 && (self.offset | self.length_bytes).is_multiple_of(PAGE_BYTES);
        self.offset.checked_add(self.length_bytes).filter(|_| is_pages)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use holdfast_common::Nonce;

    use super::*;
    use crate::store::segment::{DATA_START, SegmentKind, file_name};
    use crate::store::tests::{fresh, key, put};
    use crate::store::types::Request;

    #[test]
    fn adjacent_ranges_take_one_read_and_fail_alone() {
        let (disk, mut store) = fresh();
        store.commit(&[Request::Put(put(1, 1, 64 << 10))])[0].unwrap();
        let range = |index: u32| ReadRange { key: key(1), nonce: Nonce(1), offset: index << 14, length_bytes: 1 << 14 };
        let (reader, ranges) = (store.reader(), Vec::from_iter((0..4).map(range).enumerate()));
        let mut expected: Vec<_> =
            ranges.iter().map(|(number, range)| (*number, Ok(reader.read(range).unwrap()))).collect();
        let reads = Cell::new(0);
        let counted = |range: &ReadRange| reader.read(range).inspect(|_| reads.set(reads.get() + 1));
        assert_eq!(read_all(&ranges, counted), expected);
        assert_eq!(reads.get(), 1);
        disk.flip(&file_name(SegmentKind::Bulk, 1), DATA_START + (24 << 10));
        expected[1].1 = Err(ShardError::Corrupt);
        assert_eq!(read_all(&ranges, counted), expected);
    }
}
