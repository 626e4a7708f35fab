//! Truncations and copies. Pure.

use super::{Outcome, Predictor, require};
use holdfast_common::limits::{FILE_BYTES_MAX, PAGE_BYTES};
use holdfast_common::mode::without_suid_sgid;
use holdfast_proto::Wire;
use holdfast_proto::meta::{Attr, CopyRange, FileMap, Kind};

/// A file is emptied, or an empty one is extended. `attr` has the time of the change.
pub(super) fn truncate(attr: &mut Attr, size_bytes: u64) -> Outcome<()> {
    require(attr.kind() == Kind::File && size_bytes <= FILE_BYTES_MAX && (size_bytes == 0 || attr.mapped_bytes == 0))?;
    attr.truncate_generation += 1;
    set_content(attr, size_bytes, 0);
    Ok(())
}

fn set_content(attr: &mut Attr, size_bytes: u64, mapped_bytes: u64) {
    (attr.size_bytes, attr.mapped_bytes) = (size_bytes, mapped_bytes);
    (attr.mtime_ns, attr.data_version) = (attr.ctime_ns, attr.data_version + 1);
}

impl Predictor<'_> {
    /// Copies all of a file into an empty one. Only a file without holes whose map came with its lease is sure to fit one entry.
    pub(super) fn copy(&mut self, op: &CopyRange) -> Outcome<()> {
        require((op.offset, op.from_offset) == (0, 0) && self.terms.rules.quota_bytes == Some(0))?;
        require(self.quotas_of(op.inode)?.is_empty())?;
        let target = self.read_owned(op.inode, None)?.attr;
        let size_of_map = |map: FileMap| map.extents.iter().map(|extent| extent.length_bytes).sum::<u64>();
        // A lease is acquired only for a source that is likely to qualify.
        if let Some(known) = self.cache.facts(op.from_inode.into(), self.now) {
            require(!known.map.is_empty())?;
        }
        let source = self.read(op.from_inode)?;
        let size_bytes = source.attr.size_bytes;
        require(FileMap::decode(&source.map).map(size_of_map).ok() == Some(size_bytes))?;
        require(target.kind() == Kind::File && (1..=op.length_bytes).contains(&size_bytes))?;
        // The source does not change, but its later changes must follow the copy.
        self.out.attrs.push(source.attr);
        self.out.covered_bytes = size_bytes;
        let target = self.change(target);
        set_content(target, size_bytes, size_bytes.next_multiple_of(PAGE_BYTES.into()));
        if op.kill_suid_sgid {
            target.mode = without_suid_sgid(target.mode);
        }
        Ok(())
    }
}
