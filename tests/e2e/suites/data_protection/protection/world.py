"""The real volumes with their models, and the random choices and interruptions that all steps share."""

import itertools
import json
import random
import signal
import statistics
import subprocess
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path, PurePath
from typing import Any, TypeVar

from support import BINARY, NO_RETRIES, Bucket, Cluster

from model import Volume
from tree import TOP, Node

T = TypeVar("T")
USERS = [1001, 1002]
# Few names, so that they are used again for other inodes.
NAMES = [*"abcde", "f g", "é" * 60]
NAMES_COUNT_MIN, NAMES_COUNT_MAX = 12, 60
DEPTH_MAX = 4
COMMAND_LIMIT_S = 120
# A short run kills one of these.
JOBS = ["snapshot rollback", "backup restore"]


class Impossible(Exception):
    """The present state does not allow the step."""


def require(condition: object) -> None:
    if not condition:
        raise Impossible


class Site:
    """A mounted volume and its model."""

    def __init__(self, cluster: Cluster, name: str, mount: Path) -> None:
        self.cluster, self.name, self.mount = cluster, name, mount
        self.address = f"{cluster.ready['volmgr']}/{name}"
        self.bucket = Bucket(cluster.gateway.client(retries=NO_RETRIES), name)
        self.model = Volume()
        # The state after the last round of replication.
        self.common = self.model.copy()
        # The entries that rollbacks have put in the trash, by ID. Their paths depend on the order of its changes.
        self.discarded: dict[int, PurePath] = {}
        # Mounts whose credential is limited to a directory, by the identity of that.
        self.guests: dict[int, Path] = {}
        self.was_used = True

    def at(self, path: PurePath) -> str:
        return str(self.name / path)

    def log(self, *words: object) -> None:
        self.was_used = True
        print(f"    {self.cluster.root.name}:", *words)

    def start(self, *words: object) -> subprocess.Popen[str]:
        self.log("holdfast", *words)
        pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        return subprocess.Popen([BINARY, *map(str, words)], env=self.cluster.environment, text=True, **pipes)

    def attempt(self, *words: object) -> subprocess.CompletedProcess[str]:
        return finish(self.start(*words))

    def run(self, *words: object) -> str:
        ended = self.attempt(*words)
        assert ended.returncode == 0, ended.stderr
        return ended.stdout

    def ask(self, *words: object) -> Any:
        return json.loads(self.run(*words, "--json"))

    def refuse(self, cause: str, *words: object) -> None:
        ended = self.attempt(*words)
        assert ended.returncode == 1 and cause in ended.stderr, ended

    def report(self, *words: str) -> Any:
        """The JSON of a command that only reads the volume."""
        return self.cluster.ask(*words, self.name)

    def attach(self, point: Path, *options: object, below: PurePath = TOP) -> None:
        point.mkdir()
        self.cluster.callback(self.cluster.run, "umount", point)
        self.run("mount", self.address / below, point, *options)


def finish(process: subprocess.Popen[str]) -> subprocess.CompletedProcess[str]:
    try:
        output, errors = process.communicate(timeout=COMMAND_LIMIT_S)
    finally:
        process.kill()
    return subprocess.CompletedProcess(process.args, process.returncode, output, errors)


@dataclass
class Series:
    """A full backup and its incremental ones, which are all restored to `target`."""

    source: Site
    target: Site
    snapshot: str
    archives: list[Path]


class World:
    def __init__(self, directory: Path, source: Site, replica: Site, is_long: bool) -> None:
        self.directory, self.source, self.replica, self.is_long = directory, source, replica, is_long
        self.series: Series | None = None
        self.random = random.Random()
        self.serials = itertools.count(1)
        self.durations_s: defaultdict[str, list[float]] = defaultdict(list)
        self.interruptions: Counter[str] = Counter()
        self.kills_count = 0

    def sites(self) -> list[Site]:
        return [self.source, self.replica] + ([self.series.target] if self.series else [])

    def unique(self, prefix: str) -> str:
        return f"{prefix}{next(self.serials)}"

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def pick(self, choices: Iterable[T]) -> T:
        require(listed := list(choices))
        return self.random.choice(listed)

    def either_site(self) -> Site:
        return self.replica if self.chance(0.25) else self.source

    def path(self, is_wanted: Callable[[Node], bool] = lambda _: True) -> PurePath:
        """An entry of the source that can be changed."""
        entries = self.source.model.root.walk()
        return self.pick(path for path, it in entries if path != TOP and not it.is_immutable and is_wanted(it))

    def free_path(self, added_count: int = 1) -> PurePath:
        model = self.source.model
        require(not added_count or len(list(model.root.walk())) + added_count <= NAMES_COUNT_MAX)
        parent = self.pick(it for it in model.directories().values() if len(it.parts) < DEPTH_MAX)
        return parent / self.pick(name for name in NAMES if name not in model.root[parent].entries)

    def size(self) -> int:
        return self.random.randrange(1, self.pick([100, 10_000, 10_000, 300_000]))

    def interrupt(self, site: Site, *words: object) -> None:
        """Signals a command at a random point of its usual duration."""
        kind = kind_of(words)
        known_s = self.durations_s[kind][-5:] or [*itertools.chain(*self.durations_s.values())] or [0.2]
        # A command changes nothing while it connects.
        delay_s = self.random.triangular(0, 1, 0.8) * statistics.median_low(known_s)
        # After SIGKILL, the next command waits about ten seconds for the session to expire.
        is_kill = self.chance(0.2) if self.is_long else kind in JOBS and not self.kills_count
        chosen = signal.SIGKILL if is_kill else signal.SIGTERM
        process = site.start(*words)
        try:
            _, errors = process.communicate(timeout=delay_s)
            assert process.returncode == 0, errors
        except subprocess.TimeoutExpired:
            process.send_signal(chosen)
            ended = finish(process)
            site.log(f"{chosen.name} after {delay_s:.3f} s:", ended.returncode, ended.stderr.strip())
            self.interruptions[kind] += ended.returncode != 0
            self.kills_count += ended.returncode == -signal.SIGKILL

    def complete(self, site: Site, *words: object, if_done: str | None = None) -> None:
        """Runs a command, often after interrupting it. `if_done` is its error if the first attempt did all the work."""
        if is_repeated := self.chance(0.5):
            self.interrupt(site, *words)
        started = time.monotonic()
        ended = site.attempt(*words)
        assert ended.returncode == 0 or (is_repeated and if_done and if_done in ended.stderr), ended.stderr
        if not is_repeated:
            self.durations_s[kind_of(words)].append(time.monotonic() - started)


def kind_of(words: tuple[object, ...]) -> str:
    return "clone" if words[0] == "clone" else f"{words[0]} {words[1]}"
