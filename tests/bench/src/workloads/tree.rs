//! A source tree that is unpacked, copied, cloned, added to git, installed, read and removed. Changes are timed until they are durable.

use std::fs;
use std::path::{Path, PathBuf};

use holdfast_common::Random;

use super::{Bench, Options, seconds, timed};
use crate::command::{PYTHON, conda_program, shell, utf8};
use crate::figures::Figure;
use crate::host::WorkDirectory;

/// Files in each directory of the generated tree, and directories in each of their parents.
const FAN_OUT: usize = 16;

/// One tree in several forms on a local disk: `archive`, `tree`, and on demand the repository `git` and a wheel.
pub(super) struct Source(WorkDirectory);

impl Source {
    fn new(options: &Options) -> anyhow::Result<Self> {
        let work = WorkDirectory::temporary("source")?;
        if let Some(archive) = &options.tar {
            fs::copy(archive, work.path().join("archive"))?;
            shell(work.path(), "mkdir tree; tar xf archive -C tree")?;
        } else {
            generate(&work.path().join("tree"), options.files)?;
            shell(work.path(), "tar cf archive --sort=name -C tree .")?;
        }
        Ok(Self(work))
    }
}

pub(super) fn unpack(bench: &mut Bench<'_>) -> anyhow::Result<Figure> {
    let (archive, target) = (source(bench)?.join("archive"), bench.fresh_directory("tree")?);
    until_durable(bench, &["tar", "xf", utf8(&archive)?, "-C", utf8(&target)?])
}

pub(super) fn copy(bench: &mut Bench<'_>) -> anyhow::Result<Figure> {
    let (tree, target) = (source(bench)?.join("tree"), bench.fresh_directory("copy")?);
    until_durable(bench, &["cp", "-a", utf8(&tree)?, utf8(&target)?])
}

pub(super) fn clone(bench: &mut Bench<'_>) -> anyhow::Result<Figure> {
    let (source, target) = (source(bench)?, bench.fresh_directory("clone")?);
    let commit = "git -c gc.auto=0 -c maintenance.auto=false -c user.name=Bench -c user.email=bench@example.invalid commit -qm Tree";
    let script = format!(
        "git init -q --bare git; export GIT_DIR=git GIT_WORK_TREE=tree; git add -Af; {commit}; git repack -adq"
    );
    shell(&source, &script)?;
    // With `--no-local` git receives a pack, as from a server, and makes no hard links on the local file system.
    let git = ["GIT_CONFIG_GLOBAL=/dev/null", "git", "clone", "-q", "--no-local"];
    until_durable(bench, &[&git[..], &[utf8(&source.join("git"))?, utf8(&target)?]].concat())
}

/// The repository is beside the unpacked tree, which later workloads must find unchanged.
pub(super) fn add(bench: &mut Bench<'_>) -> anyhow::Result<Figure> {
    require_tree(bench)?;
    let (tree, repository) = (bench.path("tree"), bench.fresh_directory("repository")?);
    shell(&repository, "git init -q --bare")?;
    let git = ["GIT_CONFIG_GLOBAL=/dev/null", "git", "-C", utf8(&tree)?, "--git-dir", utf8(&repository)?];
    until_durable(bench, &[&git[..], &["--work-tree=.", "add", "-Af"]].concat())
}

/// uv unpacks the tree from a wheel into an empty cache, and links each file into the target. Both are on the mount.
pub(super) fn install_wheel(bench: &mut Bench<'_>) -> anyhow::Result<Figure> {
    const WHEEL: &str = "tree-1-py3-none-any.whl";
    let (source, top, uv) = (source(bench)?, bench.fresh_directory("uv")?, conda_program("uv", "uv")?);
    let script = format!(
        r"info=tree-1.dist-info; mkdir $info
        printf 'Metadata-Version: 2.1\nName: tree\nVersion: 1\n' > $info/METADATA
        printf 'Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n' > $info/WHEEL
        touch $info/RECORD; find tree $info -type f -printf '%p,,\n' > $info/RECORD
        {PYTHON} -m zipfile -c {WHEEL} tree $info"
    );
    shell(&source, &script)?;
    let install = ["-C", utf8(&top)?, utf8(&uv)?, "pip", "install", "-q", "--no-config", "--offline", "--no-index"];
    let places = ["--python", PYTHON, "--cache-dir=cache", "--link-mode=hardlink", "--target=target"];
    until_durable(bench, &[&install[..], &places, &[utf8(&source.join(WHEEL))?]].concat())
}

pub(super) fn read_cold(bench: &mut Bench<'_>) -> anyhow::Result<Figure> {
    require_tree(bench)?;
    bench.make_cold()?;
    let directory = bench.path("tree");
    Ok(seconds(timed(|| read_all(&directory))?))
}

pub(super) fn remove(bench: &mut Bench<'_>) -> anyhow::Result<Figure> {
    require_tree(bench)?;
    until_durable(bench, &["rm", "-rf", utf8(&bench.path("tree"))?])
}

/// Times a command, given as to env(1), and the sync that follows it.
fn until_durable(bench: &Bench<'_>, command: &[&str]) -> anyhow::Result<Figure> {
    bench.sync()?;
    Ok(seconds(timed(|| crate::command::run("env", command).and_then(|_| bench.sync()))?))
}

/// The directory of the [`Source`].
fn source(bench: &mut Bench<'_>) -> anyhow::Result<PathBuf> {
    let source = bench.source.take().map_or_else(|| Source::new(bench.options), Ok)?;
    Ok(bench.source.insert(source).0.path().to_owned())
}

/// Files of 256 bytes to 64 KiB, with a median of 4 KiB; the same in every run.
fn generate(tree: &Path, files_count: usize) -> anyhow::Result<()> {
    let mut random = Random::new(1);
    for index in 0..files_count {
        let directory = tree.join(format!("d{}/d{}", index / FAN_OUT / FAN_OUT, index / FAN_OUT));
        fs::create_dir_all(&directory)?;
        let least_bytes = 256 << random.index(8);
        let mut content = vec![0; least_bytes + random.index(least_bytes)];
        random.fill(&mut content);
        fs::write(directory.join(format!("f{index}")), content)?;
    }
    Ok(())
}

fn require_tree(bench: &mut Bench<'_>) -> anyhow::Result<()> {
    if !bench.path("tree").exists() {
        unpack(bench)?;
    }
    Ok(())
}

/// Every file below a directory, in the order the directories give them.
fn read_all(directory: &Path) -> anyhow::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let kind = entry.file_type()?;
        if kind.is_dir() {
            read_all(&entry.path())?;
        } else if kind.is_file() {
            std::io::copy(&mut fs::File::open(entry.path())?, &mut std::io::sink())?;
        }
    }
    Ok(())
}
