"""Advisory locks of a mount that works alone, and of two that share a file."""

import contextlib
import fcntl
import json
import sqlite3

import pytest

COUNT = 500


def cycle(file, count=COUNT):
    for _ in range(count):
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        fcntl.flock(file, fcntl.LOCK_UN)


def test_repeated_locks_need_no_requests(mount):
    with mount() as it, open(it.path / "lock", "w") as file, it.at_most(10):
        cycle(file)


@pytest.mark.parametrize("journal", ["delete", "wal"])
def test_sqlite_reads_without_requests(mount, journal):
    with mount() as it, contextlib.closing(sqlite3.connect(it.path / "db")) as db:
        db.executescript(f"pragma journal_mode={journal}; create table t(a); insert into t values (1)")
        with it.at_most(20):
            for _ in range(COUNT):
                assert db.execute("select * from t").fetchall() == [(1,)]


def test_a_local_lock_is_listed_and_excludes_another_mount(cluster, mount):
    with mount() as one, mount() as other, open(one.path / "lock", "w") as file, open(other.path / "lock") as rival:
        cycle(file, 3)
        fcntl.lockf(file, fcntl.LOCK_EX, 5, 10)
        with pytest.raises(BlockingIOError):
            fcntl.lockf(rival, fcntl.LOCK_SH | fcntl.LOCK_NB)
        cycle(rival, 1)
    with mount() as one, open(one.path / "listed", "w") as file:
        cycle(file, 3)
        fcntl.lockf(file, fcntl.LOCK_EX, 5, 10)
        listed = json.loads(cluster.run("lock", "list", "demo", "--json").stdout)
        assert [(lock["family"], lock["first_byte"], lock["last_byte"]) for lock in listed] == [("fcntl", 10, 14)]


def test_mounts_that_take_turns_pay_for_no_recalls(mount):
    turns = 50
    with mount() as one, mount() as other, open(one.path / "lock", "w") as file, open(other.path / "lock") as rival:
        cycle(file, 3)
        with one.counting() as grown:
            for _ in range(turns):
                cycle(rival, 1)
                cycle(file, 1)
        # A grant would save an unlock, and cost two watches.
        assert 2 * turns - 4 <= grown["metadata read"] < 3 * turns, grown
