"""Programs that keep files open and mapped through an outage."""

import fcntl
import os
import sqlite3
import sys
import time
from pathlib import Path


def sqlite(path):
    database = sqlite3.connect(path, isolation_level=None)
    database.executescript("pragma journal_mode=wal; create table t (n)")
    while not Path("/run/programs/stop").exists():
        database.execute("insert into t select count(*) from t")
        print("done", flush=True)
        time.sleep(0.2)


def hold(directory):
    """Holds a lock, a removed file, a cached file and a file that it writes, and uses them when it is told to."""
    os.chdir(directory)
    signal = Path("/run", Path(directory).name)
    Path("removed").write_text("removed")
    lock, log = (os.open(name, os.O_CREAT | os.O_WRONLY) for name in ("lock", "log"))
    removed = os.open("removed", os.O_RDONLY)
    fcntl.flock(lock, fcntl.LOCK_EX)
    os.unlink("removed")
    assert Path("read").read_text() == "old\n"
    os.write(log, b"synced")
    signal.with_suffix(".ready").touch()
    while not signal.with_suffix(".go").exists():
        time.sleep(0.05)
    os.fsync(log)
    os.write(lock, b"wrote")
    seen = [Path("read").read_text().strip(), os.read(removed, 99).decode()]
    print(*seen, Path("log").read_text(), Path("lock").read_text(), flush=True)
    time.sleep(600)


{"sqlite": sqlite, "hold": hold}[sys.argv[1]](sys.argv[2])
