//! SQLite with its default settings, through Python's module. Each statement is a transaction.

use anyhow::Context;

use super::Bench;
use crate::command::{PYTHON, run, utf8};
use crate::figures::{Figure, Unit};

/// Takes a database, a statement and a time in seconds, and prints statements per second.
const PROGRAM: &str = "
import sqlite3, sys, time
path, statement, runtime = sys.argv[1:]
database = sqlite3.connect(path, isolation_level=None)
database.execute('create table t(id integer primary key, value blob)')
database.execute('''with recursive n(i) as (select 1 union all select i + 1 from n where i < 1000)
                    insert into t select i, randomblob(100) from n''')
count, began = 0, time.monotonic()
while (elapsed := time.monotonic() - began) < float(runtime):
    database.execute(statement, (count,)).fetchall()
    count += 1
print(count / elapsed)
";

pub(super) fn insert(bench: &mut Bench<'_>) -> anyhow::Result<Figure> {
    rate(bench, "insert into t values (1001 + ?, randomblob(100))")
}

pub(super) fn select(bench: &mut Bench<'_>) -> anyhow::Result<Figure> {
    rate(bench, "select value from t where id = 1 + ? % 1000")
}

fn rate(bench: &Bench<'_>, statement: &str) -> anyhow::Result<Figure> {
    let database = bench.fresh_directory("sqlite")?.join("database");
    let printed = run(PYTHON, &["-c", PROGRAM, utf8(&database)?, statement, &bench.options.runtime.to_string()])?;
    let value = printed.trim().parse().with_context(|| format!("Python printed {printed:?}"))?;
    Ok(Figure::new(value, Unit::OperationsPerSecond))
}
