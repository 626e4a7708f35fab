//! Fuzz targets: functions that give hostile bytes to the real code and check what it makes of them.
//!
//! Accepted input is written and read back equally, refused input changes nothing, a damaged disk never gives bytes that were
//! not written to it, and no length from outside is believed before it was checked. `tests/corpus.rs` runs the targets over
//! `corpus/` and what lies near it, `cargo xtask fuzz` lets libFuzzer look for more. See `docs/internals/testing.md`.

mod address;
mod archive;
mod backup;
mod cache;
mod chunk;
mod credential;
mod csi;
mod damage;
mod device;
mod edges;
mod edits;
mod extremes;
mod find;
mod frames;
mod fuse;
mod hello;
mod input;
mod ledger;
mod log;
mod memory;
mod mutations;
mod nbd;
mod options;
mod requests;
mod s3;
mod snapshot;
mod store;
mod superblock;
mod table;
mod volmgr;
mod volume;

/// A target: bytes from outside, and what must hold of them.
pub struct Target {
    /// Name on the command line, and of the folder of its corpus.
    pub name: &'static str,
    run: fn(&[u8]),
    /// The most memory that it may ask for at once.
    allocation_bytes_max: usize,
    /// Changed inputs that a test runs for each file of the corpus.
    pub mutations: u32,
}

const fn target(name: &'static str, run: fn(&[u8]), allocation_bytes_max: usize, mutations: u32) -> Target {
    Target { name, run, allocation_bytes_max, mutations }
}

/// All targets.
pub const TARGETS: &[Target] = &[
    target("address", address::run, 1 << 20, 1000),
    target("find", find::run, 4 << 20, 1000),
    target("archive", archive::run, 4 << 20, 1000),
    target("cache", cache::run, 1 << 20, 1000),
    target("chunk", chunk::run, 8 << 20, 300),
    target("credential", credential::run, 1 << 20, 300),
    target("csi", csi::run, 1 << 20, 1000),
    target("device", device::run, 1 << 16, 1000),
    // A body may be as long as the transport's limit.
    target("frames", frames::run, 17 << 20, 1000),
    target("fuse", fuse::run, 2 << 20, 300),
    target("hello", hello::run, 1 << 16, 1000),
    target("backup", backup::run, 1 << 20, 1000),
    target("ledger", ledger::run, 1 << 20, 3000),
    // rust-protobuf reserves up to 10 MB for a field that it does not know, before it finds that the entry is shorter.
    target("log", log::run, 10_000_000, 300),
    target("nbd", nbd::run, 1 << 16, 3000),
    target("options", options::run, 1 << 20, 1000),
    // A datanode reads as much at once as a frame takes.
    target("segments", store::run_segments, 17 << 20, 300),
    target("checkpoint", store::run_checkpoint, 17 << 20, 300),
    target("requests", store::run_requests, 17 << 20, 300),
    target("s3", s3::run, 16 << 20, 1000),
    target("snapshot", snapshot::run, 1 << 20, 300),
    target("superblock", superblock::run, 1 << 20, 300),
    // A few bytes stand for the longest values. Other inputs have a lower limit of their own.
    target("table", table::run, 32 << 20, 300),
    target("volmgr", volmgr::run, 1 << 20, 300),
];

impl Target {
    /// Gives it an input.
    ///
    /// # Panics
    /// The real code did what it must not.
    pub fn run(&self, bytes: &[u8]) {
        let largest = memory::largest_of(|| (self.run)(bytes));
        assert!(largest <= self.allocation_bytes_max, "{largest} bytes of memory for {} of input", bytes.len());
    }
}
