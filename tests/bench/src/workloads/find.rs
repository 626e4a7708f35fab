//! `find` with a test that needs the attributes of every file.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::PathBuf;

use super::{Bench, at_once, operations_per_s, timed};
use crate::command::{run, utf8};
use crate::figures::Figure;

const TREE: &str = "searched";
pub(super) const FILES_IN_DIRECTORY: usize = 100;
/// Threads that create the tree.
const JOBS: usize = 8;

/// Creates the tree if it is missing, and empties the caches.
pub(super) fn cold_tree(bench: &mut Bench<'_>) -> anyhow::Result<PathBuf> {
    if !bench.path(TREE).exists() {
        create(bench, TREE, &[])?;
    }
    bench.make_cold()?;
    Ok(bench.path(TREE))
}

pub(super) fn cold(bench: &mut Bench<'_>) -> anyhow::Result<Figure> {
    cold_tree(bench)?;
    // Loads the program, which was dropped from the cache too.
    run("find", &["/dev/null"])?;
    search(bench)
}

pub(super) fn again(bench: &mut Bench<'_>) -> anyhow::Result<Figure> {
    cold(bench)?;
    search(bench)
}

pub(super) fn files_count(bench: &Bench<'_>) -> usize {
    bench.options.find_files.unwrap_or(bench.options.files)
}

fn search(bench: &Bench<'_>) -> anyhow::Result<Figure> {
    let (tree, count) = (bench.path(TREE), files_count(bench));
    let time = timed(|| {
        let found = run("find", &[utf8(&tree)?, "-type", "f", "-size", "0", "-printf", "."])?.len();
        anyhow::ensure!(found == count, "found {found} of {count} files");
        Ok(())
    })?;
    Ok(operations_per_s(count, time))
}

/// Creates a tree whose files all have this content.
pub(super) fn create(bench: &Bench<'_>, name: &str, content: &[u8]) -> anyhow::Result<()> {
    let (tree, count) = (bench.fresh_directory(name)?, files_count(bench));
    at_once(JOBS, |job| {
        for first in (0..count).step_by(FILES_IN_DIRECTORY).skip(job).step_by(JOBS) {
            let directory = tree.join(format!("d{first}"));
            fs::create_dir(&directory)?;
            for index in first..count.min(first + FILES_IN_DIRECTORY) {
                File::create_new(directory.join(format!("f{index}")))?.write_all(content)?;
            }
        }
        Ok(())
    })
}
