//! Reads of the stepped datanode, which take the same two paths as those of the service.

use crate::store::Reader;
use crate::store::short::Miss;
use crate::store::types::{ReadData, ReadRange, ShardError};

pub(super) fn range(reader: &Reader, range: &ReadRange) -> Result<ReadData, ShardError> {
    short(reader, range).map_or_else(|| reader.read(range), Ok)
}

fn short(reader: &Reader, range: &ReadRange) -> Option<ReadData> {
    let mut read = reader.locate_short(range)?;
    while let Some(Miss { file, offset, mut buffer, .. }) = read.next_miss() {
        file.read_exact_at(offset, &mut buffer).ok()?;
        read.fill(buffer);
    }
    read.finish()
}
