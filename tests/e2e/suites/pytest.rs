//! Runs the tests that are written in Python. Several suites share this module.

use holdfast_tests::Run;
use holdfast_tests::cluster::room_directory;
use holdfast_tests::command::holdfast_binary;
use holdfast_tests::paths::repository;
use holdfast_tests::variables::short_or_long;
use holdfast_tests::wait::seconds;
use std::path::Path;

/// The command for `test_NAME.py` in a suite's folder. It deletes the files of the previous one.
/// Only the long form runs the tests with the mark `long`.
pub(crate) fn command(folder: &Path, name: &str) -> Run {
    Run::new(repository().join("target/python/bin/python"))
        .env("HOLDFAST_BIN", holdfast_binary())
        .args(["-B", "-m", "pytest", "-q", "--tb=short", "-p", "no:cacheprovider", "--basetemp"])
        .arg(room_directory().join("pytest"))
        .args(["-o", "markers=long", "-m", short_or_long("not long", "")])
        .arg(folder.join(format!("test_{name}.py")))
        .limit(seconds(800))
}
