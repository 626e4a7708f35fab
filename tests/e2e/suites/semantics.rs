//! File system semantics, as programs see them on a mount.

mod appends;
mod asyncdirs;
mod containers;
mod like_ext4;
mod limits;
mod page_cache;
mod posix;
mod programs;
mod space;
mod torture;
mod trees;

use holdfast_tests::room::Suite;

pub(crate) const SUITES: &[Suite] = &[
    ("appends", appends::claims),
    ("asyncdirs", asyncdirs::claims),
    ("containers", containers::claims),
    ("like_ext4", like_ext4::claims),
    ("limits", limits::claims),
    ("page_cache", page_cache::claims),
    ("posix", posix::claims),
    ("programs", programs::claims),
    ("space", space::claims),
    ("torture", torture::claims),
    ("trees", trees::claims),
];
