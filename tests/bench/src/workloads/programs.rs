//! Programs that people wait for: git and make in a tree that has not changed, and a database.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::Context;

use super::{Bench, seconds, timed};
use crate::command::shell;
use crate::figures::{Figure, Unit, percentile};

const FILES_IN_DIRECTORY: usize = 100;
/// Pairs of a first and a second run.
const PAIRS: usize = 5;
/// Pause before each pair: what the kernel believes for a second has run out by then.
const PAUSE: Duration = Duration::from_millis(1500);
/// Size of pgbench's tables for each unit of its scale factor.
const PGBENCH_UNIT_MB: usize = 16;
const PGBENCH_SCALE_MAX: usize = 10;

pub(super) fn git_status(bench: &mut Bench<'_>) -> anyhow::Result<Figure> {
    second_time(bench, "git status --porcelain")
}

pub(super) fn make(bench: &mut Bench<'_>) -> anyhow::Result<Figure> {
    second_time(bench, "make --silent")
}

/// Transactions a second of four clients, with PostgreSQL's own settings: each commit is synced.
pub(super) fn pgbench(bench: &mut Bench<'_>) -> anyhow::Result<Figure> {
    let scale = (bench.options.size_mb / PGBENCH_UNIT_MB).clamp(1, PGBENCH_SCALE_MAX);
    let script = format!(
        r#"programs=(/usr/lib/postgresql/*/bin)
        export PATH=${{programs[-1]}}:$PATH PGDATA=$PWD/data PGHOST=$(mktemp -d) PGUSER=nobody PGDATABASE=postgres
        export PGCTLTIMEOUT={}
        unprivileged() {{ setpriv --reuid nobody --regid nogroup --clear-groups "$@" > /dev/null; }}
        chown nobody . "$PGHOST"
        unprivileged initdb --auth trust --no-sync
        unprivileged pg_ctl -l log -o "-c listen_addresses= -c unix_socket_directories=$PGHOST" start
        trap 'unprivileged pg_ctl stop; rmdir "$PGHOST"' EXIT
        pgbench -i -q -s {scale}
        pgbench -c 4 -T {} | sed -n 's/^tps = \([0-9.]*\).*/\1/p'"#,
        bench.options.hang_timeout, bench.options.pgbench_runtime
    );
    let printed = shell(&bench.fresh_directory("database")?, &script)?;
    let value = printed.trim().parse().with_context(|| format!("pgbench printed {printed:?}"))?;
    Ok(Figure::new(value, Unit::OperationsPerSecond))
}

/// Median time of a command that has just been run before, and has nothing to say.
fn second_time(bench: &mut Bench<'_>, command: &str) -> anyhow::Result<Figure> {
    let tree = bench.path("sources");
    if !tree.exists() {
        grow(&tree, 2 * bench.options.files)?;
    }
    let once = || {
        let printed = shell(&tree, command)?;
        anyhow::ensure!(printed.is_empty(), "{command} found something to do: {printed}");
        Ok(())
    };
    let mut times_s = Vec::new();
    for _ in 0..PAIRS {
        std::thread::sleep(PAUSE);
        once()?;
        times_s.push(timed(once)?.as_secs_f64());
    }
    Ok(seconds(Duration::from_secs_f64(percentile(&mut times_s, 50).unwrap_or_default())))
}

/// Sources that are committed and built.
fn grow(tree: &Path, files_count: usize) -> anyhow::Result<()> {
    for index in 0..files_count {
        let directory = tree.join(format!("d{}", index / FILES_IN_DIRECTORY));
        if index % FILES_IN_DIRECTORY == 0 {
            fs::create_dir_all(&directory)?;
        }
        fs::write(directory.join(format!("f{index}.c")), "int main;\n")?;
    }
    fs::write(tree.join("Makefile"), "built: $(wildcard */*.c)\n\techo made | tee built\n")?;
    let commit = "git -c user.name=Bench -c user.email=bench@example.invalid commit -q -m Sources";
    shell(tree, &format!("make; git init -q; git add .; {commit}")).map(drop)
}
