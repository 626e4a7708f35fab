//! Access other than through a mount: S3, NBD, SMB, NFS, Kubernetes and the web console.

mod console;
mod csi;
mod nbd;
mod s3;
pub(crate) mod shares;

use holdfast_tests::room::Suite;

pub(crate) const SUITES: &[Suite] = &[
    ("console", console::claims),
    ("csi", csi::claims),
    ("nbd", nbd::claims),
    ("s3", s3::claims),
    ("shares", shares::claims),
];
