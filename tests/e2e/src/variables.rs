//! Environment variables of the harness, as people and rooms set them.

pub use holdfast_common::test_size::{WHOLE, short_or_long};

/// Set: the clusters' directories stay, to be looked at.
pub(crate) const KEEP: &str = "HOLDFAST_TEST_KEEP";

/// Directory in which rooms make theirs, instead of the temporary directory.
pub(crate) const DIRECTORY: &str = "HOLDFAST_TEST_DIR";

/// Type of file system, such as `xfs`, that each suite makes for its clusters and its small disks.
pub(crate) const FILE_SYSTEM: &str = "HOLDFAST_TEST_FS";

/// Directory in which claims that need no more than a file system run, instead of on a cluster. It proves the claims themselves
/// (on ext4, say), and nothing about Holdfast.
pub(crate) const PLAIN_DIRECTORY: &str = "HOLDFAST_TEST_ON";

/// Binary under test, instead of `target/tests/holdfast`.
pub(crate) const BINARY: &str = "HOLDFAST_BIN";

/// Words that select tests when nextest runs the suites: names of suites, and parts of tests' names. `!WORD` excludes tests.
pub(crate) const FILTER: &str = "HOLDFAST_TEST_FILTER";

/// Seed of all random choices, instead of the fixed one.
pub(crate) const SEED: &str = "HOLDFAST_TEST_SEED";

/// Damages that the suite `file_corruption` does, instead of its default.
pub const DAMAGES: &str = "HOLDFAST_TEST_DAMAGES";

/// Not empty: a suite's shared cluster is one process with one metanode, for machines as slow as an emulated guest.
pub(crate) const SMALL: &str = "HOLDFAST_TEST_SMALL";

/// Room that a process belongs to, by the number of its process.
pub(crate) const ROOM: &str = "HOLDFAST_TEST_ROOM";

/// Cluster or second mount within the room that a process belongs to.
pub(crate) const PART: &str = "HOLDFAST_TEST_PART";
