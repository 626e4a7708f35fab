"""Programs that keep files open and mapped through an outage."""

import fcntl
import os
import signal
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
    marker = Path("/run", Path(directory).name)
    Path("removed").write_text("removed")
    lock, log = (os.open(name, os.O_CREAT | os.O_WRONLY) for name in ("lock", "log"))
    removed = os.open("removed", os.O_RDONLY)
    fcntl.flock(lock, fcntl.LOCK_EX)
    os.unlink("removed")
    assert Path("read").read_text() == "old\n"
    os.write(log, b"synced")
    marker.with_suffix(".ready").touch()
    while not marker.with_suffix(".go").exists():
        time.sleep(0.05)
    os.fsync(log)
    os.write(lock, b"wrote")
    seen = [Path("read").read_text().strip(), os.read(removed, 99).decode()]
    print(*seen, Path("log").read_text(), Path("lock").read_text(), flush=True)
    time.sleep(600)


def interrupt(path):
    """Locks a file when it is told to, in a child that is killed and in a wait that a timer ends."""
    reader = os.open(path, os.O_RDONLY)
    Path("/run/interrupt.ready").touch()
    while not Path("/run/interrupt.go").exists():
        time.sleep(0.05)
    if (child := os.fork()) == 0:
        signal.alarm(1)
        fcntl.lockf(reader, fcntl.LOCK_SH | fcntl.LOCK_NB)
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == -signal.SIGALRM
    signal.signal(signal.SIGALRM, signal.default_int_handler)
    signal.alarm(1)
    try:
        fcntl.flock(reader, fcntl.LOCK_EX)
    except KeyboardInterrupt:
        print("interrupted", flush=True)
    time.sleep(600)


{"sqlite": sqlite, "hold": hold, "interrupt": interrupt}[sys.argv[1]](sys.argv[2])
