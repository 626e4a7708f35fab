//! Features that protect data: snapshots, the trash, replication, backups, encryption and credentials.

mod mirror;
mod protection;
mod restore;
mod safety;
mod security;
mod storage;
mod volumes;

use holdfast_tests::room::Suite;

pub(crate) const SUITES: &[Suite] = &[
    ("mirror", mirror::claims),
    ("protection", protection::claims),
    ("restore", restore::claims),
    ("safety", safety::claims),
    ("security", security::claims),
    ("storage", storage::claims),
    ("volumes", volumes::claims),
];
