"""Runs random steps on two secure clusters, and compares their volumes with the model after each.

$SEED fixes the choices, but not how far an interrupted command gets.
"""

import contextlib
import os
import time
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from support import Cluster

import copies
import files
import objects
import settings
import snapshots
from checks import check_mounts, check_site, check_snapshot
from world import Impossible, Site, World

Step = Callable[[World], None]
# Each kind of step has a weight.
COMMANDS: dict[Step, float] = objects.STEPS | settings.STEPS | snapshots.STEPS | copies.STEPS
LONG_RUN_S = 600


@pytest.fixture
def world(tmp_path: Path) -> Iterator[World]:
    os.umask(0o022)
    options = ["--secure", "--metanodes", "1", "--datanodes", "3", "--code", "2+1"]
    with Cluster(tmp_path / "a", *options) as a, Cluster(tmp_path / "b", *options) as b:
        yield World(tmp_path, Site(a, "demo", a.mount), Site(b, "demo", b.mount), "HOLDFAST_TEST_WHOLE" in os.environ)


def take_step(world: World, weights: dict[Step, float], done: Counter[Step]) -> None:
    """Prefers the kinds that have not run yet."""
    while True:
        (step,) = world.random.choices(list(weights), [weight if done[it] else 300 for it, weight in weights.items()])
        with contextlib.suppress(Impossible):
            step(world)
            done[step] += 1
            return


def change_files(world: World, count: int, done: Counter[Step]) -> None:
    for _ in range(count):
        take_step(world, files.STEPS, done)
        check_mounts(world.source)


def choices(world: World, done: Counter[Step]) -> Iterator[dict[Step, float]]:
    end = time.monotonic() + (LONG_RUN_S if world.is_long else 0)
    while done.keys() != COMMANDS.keys() | files.STEPS.keys() or not world.interruptions.total():
        yield COMMANDS
    # These may have run before there were settings and versions to preserve.
    for step in [copies.replicate, copies.back_up_changes, copies.fail_over]:
        yield {step: 1}
    while time.monotonic() < end:
        yield COMMANDS


def test_random_steps(world: World) -> None:
    seed, started, done = os.environ["SEED"], time.monotonic(), Counter[Step]()
    print(f"SEED={seed}")
    world.random.seed(seed)
    copies.start_replication(world)
    settings.enable_trash(world, world.source)
    for _ in range(70):
        take_step(world, files.STEPS, done)
    check_mounts(world.source)
    for number, weights in enumerate(choices(world, done), 1):
        print(f"step {number}, after {time.monotonic() - started:.1f} s")
        world.random.seed(f"{seed} {number}")
        change_files(world, world.random.randrange(20 if world.is_long else 6), done)
        take_step(world, weights, done)
        for site in world.sites():
            check_site(site)
            if site.model.snapshots:
                check_snapshot(site, world.pick(site.model.snapshots))
    for site in world.sites():
        for key in site.model.snapshots:
            check_snapshot(site, key)
    print("steps:", {step.__name__: count for step, count in done.items()})
    print(f"interrupted: {dict(world.interruptions)}, {world.kills_count} by SIGKILL")
