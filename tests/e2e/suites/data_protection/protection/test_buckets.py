"""Runs random S3 requests and commands on prefixes of a versioned bucket, and compares every history with the model after each."""

import contextlib
import datetime
import os
import time
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from support import Cluster, refused

from checks import version_rows
from histories import Histories, Version
from world import Impossible, Site, World, require

DIRECTORIES = ["a", "b", "a/sub"]
RESTS = ["x", "y", "/odd", "../up", "é" * 150]
RETAINED_UNTIL = datetime.datetime.now(datetime.UTC).replace(microsecond=0) + datetime.timedelta(days=1)
LONG_RUN_S = 200


class Run:
    def __init__(self, world: World, has_locks: bool) -> None:
        self.world, self.site, self.bucket, self.has_locks = world, world.source, world.source.bucket, has_locks
        self.model = Histories()
        self.snapshots: dict[str, Histories] = {}

    def at(self, name: str) -> str:
        return f"{self.site.name}/{name}"

    def exists(self, name: str) -> bool:
        return self.site.attempt("snapshot", "list", self.at(name)).returncode == 0

    def past_directory(self) -> tuple[str, Histories, str]:
        snapshot, past = self.world.pick(self.snapshots.items())
        return snapshot, past, self.world.pick(filter(past.has_objects, DIRECTORIES))

    def put(self) -> None:
        key = f"{self.world.pick(DIRECTORIES)}/{self.world.pick(RESTS)}"
        version = Version(self.world.unique("body").encode(), self.has_locks and self.world.chance(0.3))
        lock = (
            {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": RETAINED_UNTIL} if version.is_locked else {}
        )
        self.site.log("put", key, version)
        version.id = self.bucket.put(key, version.body, **lock)["VersionId"]
        self.model.add(key, version)

    def delete(self) -> None:
        key = self.world.pick(self.model.keys)
        self.site.log("delete", key)
        self.model.add(key, Version(None, id=self.bucket.delete_object(Key=key)["VersionId"]))

    def delete_version(self) -> None:
        key = self.world.pick(self.model.keys)
        version = self.world.pick(self.model.keys[key])
        self.site.log("delete", key, version)
        with refused("AccessDenied") if version.is_locked else contextlib.nullcontext():
            self.bucket.delete_object(Key=key, VersionId=version.id)
            self.model.drop(key, version)

    def snapshot(self) -> None:
        self.site.run("snapshot", "create", self.site.name, name := self.world.unique("s"))
        self.snapshots[name] = self.model.copy()

    def roll_back(self) -> None:
        snapshot, past, name = self.past_directory()
        # A locked version that has been older since then has moved, and cannot be changed back.
        kept = [(self.model.current(key), past.current(key)) for key in past.below(name)]
        require(
            not any(now and then and now.body == then.body and (now.is_locked or then.is_locked) for now, then in kept)
        )
        self.world.complete(self.site, "snapshot", "rollback", self.at(name), snapshot, "--yes")
        self.model.roll_back(past, name)
        for row in self.site.report("snapshot", "list"):
            if row["name"].startswith("before-rollback-"):
                self.site.run("snapshot", "delete", self.site.name + row["path"], row["name"], "--yes")

    def destination(self, name: str) -> str:
        """The former path, if that is free."""
        is_free = "/" not in name and not self.model.has_objects(name) and not self.exists(name)
        return name if is_free else self.world.unique("copy")

    def clear(self) -> None:
        name = self.world.pick(filter(self.model.has_objects, DIRECTORIES))
        for key in filter(self.model.current, self.model.below(name)):
            self.site.log("delete", key)
            self.model.add(key, Version(None, id=self.bucket.delete_object(Key=key)["VersionId"]))

    def clone(self) -> None:
        snapshot, past, name = self.past_directory()
        to = self.destination(name)
        self.world.complete(self.site, "clone", self.at(name), self.at(to), "--snapshot", snapshot, if_done="exists")
        self.model.clone(past, name, to)
        self.discard(to)

    def restore(self) -> None:
        snapshot, past, name = self.past_directory()
        to, archive = self.destination(name), self.world.directory / self.world.unique("archive")
        source, path = self.world.pick([(self.site.name, name), (self.at(name), ".")])
        self.site.run("backup", "create", source, snapshot, "--output", archive)
        self.world.complete(self.site, "backup", "restore", self.at(to), archive, "--path", path, if_done="not empty")
        self.model.clone(past, name, to, keeps_locks=True)
        self.discard(to)

    def remove(self, name: str) -> dict[str, list[Version]]:
        removed = self.model.below(name)
        require(removed and not any(it.is_locked for versions in removed.values() for it in versions))
        self.site.run("rm", "-r", f":/{self.at(name)}")
        self.model.keys = {key: it for key, it in self.model.keys.items() if key not in removed}
        return removed

    def discard(self, name: str) -> None:
        """Keeps the bucket small."""
        self.check()
        if name not in DIRECTORIES:
            with contextlib.suppress(Impossible):
                self.remove(name)

    def remove_and_recover(self) -> None:
        self.site.run("trash", "empty", self.site.name, "--yes")
        removed = self.remove(name := self.world.pick(DIRECTORIES))
        self.check()
        if self.world.chance(0.7):
            self.site.run("trash", "restore", self.at(name), "--yes")
            self.model.keys |= removed

    def move(self) -> None:
        """Imports the bucket into the other cluster, which has all versions with their IDs after each repetition."""
        gateway, other = self.site.cluster.gateway, self.world.replica
        keys = {
            "HOLDFAST_SOURCE_ACCESS_KEY_ID": "access_key_id",
            "HOLDFAST_SOURCE_SECRET_ACCESS_KEY": "secret_access_key",
        }
        other.cluster.environment |= {name: gateway.key[field] for name, field in keys.items()}
        self.world.complete(other, "s3", "import", f"{gateway.url}/{self.site.name}", "--delete", "--code", "2+1")
        other.run("s3", "import", f"{gateway.url}/{self.site.name}", "--verify")
        self.check(other)

    def check(self, site: Site | None = None) -> None:
        bucket, found = (site or self.site).bucket, dict[str, list[dict[str, Any]]]()
        version_rows(bucket, self.world.pick([2, 5]))
        for row in version_rows(bucket, 1):
            found.setdefault(row["Key"], []).append(row)
        assert {key: len(rows) for key, rows in found.items()} == {key: len(it) for key, it in self.model.keys.items()}
        for key, versions in self.model.keys.items():
            assert len({it["VersionId"] for it in found[key]}) == len(versions), f"{key} has duplicate IDs"
            for index, (row, version) in enumerate(zip(found[key], versions)):
                version.id = version.id or row["VersionId"]
                assert (row["VersionId"], row["IsLatest"], "Size" in row) == (
                    version.id,
                    index == 0,
                    bool(version.body),
                )
                if version.body:
                    got = bucket.get_object(Key=key, VersionId=version.id)
                    assert (got["Body"].read(), "ObjectLockMode" in got) == (version.body, version.is_locked), key
        assert bucket.names() == sorted(filter(self.model.current, self.model.keys), key=str.encode)


STEPS: dict[Callable[[Run], None], float] = {Run.put: 8, Run.delete: 1, Run.delete_version: 2, Run.clear: 1}
STEPS |= {Run.snapshot: 2, Run.roll_back: 4, Run.clone: 1.5, Run.restore: 1.5, Run.remove_and_recover: 1, Run.move: 1}


@pytest.fixture(scope="module")
def clusters(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Cluster]]:
    options = ["--metanodes", "1", "--datanodes", "3", "--code", "2+1"]
    with contextlib.ExitStack() as stack:
        yield [stack.enter_context(Cluster(tmp_path_factory.mktemp(name), *options)) for name in "ab"]


@pytest.mark.parametrize("has_locks", [False, True])
def test_random_steps(clusters: list[Cluster], tmp_path: Path, has_locks: bool) -> None:
    source, other = (Site(it, "locked" if has_locks else "versioned", it.mount) for it in clusters)
    world = World(tmp_path, source, other, "HOLDFAST_TEST_WHOLE" in os.environ)
    world.kills_count = 1
    print("SEED=" + os.environ["SEED"])
    world.random.seed(f"{os.environ['SEED']} {has_locks}")
    source.bucket.create_bucket(ObjectLockEnabledForBucket=has_locks)
    source.bucket.put_bucket_versioning(VersioningConfiguration={"Status": "Enabled"})
    source.run("volume", "set", source.name, "--trash", "1d")
    run, done = Run(world, has_locks), Counter[Callable[[Run], None]]()
    for _ in range(12):
        run.put()
    end = time.monotonic() + (LONG_RUN_S if world.is_long else 0)
    # Locks can rule out a removal for good.
    while done.total() < 30 or STEPS.keys() - done.keys() - {Run.remove_and_recover} or time.monotonic() < end:
        (step,) = world.random.choices(list(STEPS), [weight if done[it] else 9 for it, weight in STEPS.items()])
        with contextlib.suppress(Impossible):
            step(run)
            done[step] += 1
            run.check()
    assert source.cluster.ask("fsck", source.name)["histories"]["duplicates"] == []
    print("steps:", {step.__name__: count for step, count in done.items()})
