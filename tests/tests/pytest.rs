//! Runs the tests that are written in Python. Several suites share this module.

use holdfast_tests::Run;
use holdfast_tests::cluster::room_directory;
use holdfast_tests::command::holdfast_binary;
use holdfast_tests::wait::seconds;
use std::path::Path;

/// The command for `tests/DIRECTORY/test_NAME.py`.
pub(crate) fn command(directory: &str, name: &str) -> Run {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    Run::new(tests.with_file_name("target/python/bin/python"))
        .env("HOLDFAST_BIN", holdfast_binary())
        .args(["-B", "-m", "pytest", "-q", "--tb=short", "-p", "no:cacheprovider", "--basetemp"])
        .arg(room_directory().join(name))
        .arg(tests.join(format!("{directory}/test_{name}.py")))
        .limit(seconds(400))
}
