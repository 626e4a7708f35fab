//! `du`, `rm -r` and clones of trees like the one that `find` searches.

use super::find::{FILES_IN_DIRECTORY, cold_tree, create, files_count};
use super::{Aligned, Bench, costed, operations_per_s, timed};
use crate::command::{run, utf8};
use crate::figures::Figure;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Tool {
    Coreutils,
    /// The system's own command, if it has one.
    Own,
}

/// The program that takes the command as its first argument. Loads it, because it was dropped from the cache too.
fn load<'a>(bench: &'a Bench<'_>, tool: Tool, command: &str) -> anyhow::Result<&'a str> {
    let own = bench.system.program().filter(|_| tool == Tool::Own).map(utf8).transpose()?;
    let found = own.into_iter().chain(["env"]).find(|program| run(program, &[command, "--help"]).is_ok());
    found.ok_or_else(|| anyhow::anyhow!("cannot run {command}"))
}

pub(super) fn count(bench: &mut Bench<'_>, tool: Tool) -> anyhow::Result<Figure> {
    let (tree, count) = (cold_tree(bench)?, files_count(bench));
    let (program, inodes_count) = (load(bench, tool, "du")?, count + count.div_ceil(FILES_IN_DIRECTORY) + 1);
    let time = timed(|| {
        // Both programs do the same work for sizes, but a count can be checked.
        let line = run(program, &["du", "-s", "--inodes", utf8(&tree)?])?;
        anyhow::ensure!(line.starts_with(&format!("{inodes_count}\t")), "{inodes_count} inodes were counted as {line}");
        Ok(())
    })?;
    Ok(operations_per_s(count, time))
}

pub(super) fn clone(bench: &mut Bench<'_>) -> anyhow::Result<Figure> {
    let (original, copy, count) = (bench.path("original"), bench.path("copy"), files_count(bench));
    create(bench, "original", Aligned::new(4096).bytes())?;
    bench.sync()?;
    let own = bench.system.program().map(utf8).transpose()?;
    let (program, first) = own.map_or(("cp", "-al"), |program| (program, "clone"));
    let figure = costed(count, operations_per_s, || run(program, &[first, utf8(&original)?, utf8(&copy)?]).map(drop))?;
    let found = run("find", &[utf8(&copy)?, "-type", "f", "-size", "4096c", "-printf", "."])?.len();
    anyhow::ensure!(found == count, "the clone has {found} of {count} files");
    Ok(figure)
}

pub(super) fn remove(bench: &mut Bench<'_>, tool: Tool) -> anyhow::Result<Figure> {
    let tree = cold_tree(bench)?;
    let program = load(bench, tool, "rm")?;
    let time = timed(|| {
        run(program, &["rm", "-r", utf8(&tree)?])?;
        bench.sync()
    })?;
    anyhow::ensure!(!tree.exists(), "the tree is still there");
    Ok(operations_per_s(files_count(bench), time))
}
