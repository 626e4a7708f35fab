//! The highest inode numbers, and the longest names and values.

use bytes::Bytes;
use holdfast_common::InodeId;
use holdfast_common::limits::{NAME_BYTES_MAX, SYMLINK_BYTES_MAX, XATTR_VALUE_BYTES_MAX};
use holdfast_proto::snapshots::tagged;

/// The inodes that the table of [`crate::edges`] has for inputs to name, and the numbers that are left after them.
pub(crate) const NAMED_INODES: u8 = 8;
pub(crate) const SPARE_INODES: u8 = 16;

/// The first of those inodes.
pub(crate) fn first_inode() -> u64 {
    tagged(1, InodeId(0)).0 - u64::from(NAMED_INODES + SPARE_INODES)
}

/// The longest names in each range of bytes that some encoding treats differently, and the longest of a schedule.
pub(crate) fn long_name(choice: u8) -> Bytes {
    match choice % 6 {
        0 => vec![0xFF; NAME_BYTES_MAX].into(),
        1 => "文".repeat(NAME_BYTES_MAX / 3).into(),
        2 => vec![0x7F; NAME_BYTES_MAX].into(),
        3 => vec![0x01; NAME_BYTES_MAX].into(),
        4 => [&b"user."[..], &[0x80; NAME_BYTES_MAX - 5]].concat().into(),
        _ => "é".repeat(100).into(),
    }
}

/// The longest targets of links and values of attributes, and one byte more.
pub(crate) fn long_value(choice: u8) -> Bytes {
    let limit = if choice.is_multiple_of(3) { XATTR_VALUE_BYTES_MAX } else { SYMLINK_BYTES_MAX };
    vec![0xFF; limit + usize::from(choice >= 192)].into()
}
