"""Steps for replication, promotion and backups."""

import errno
import os
import tarfile
from pathlib import PurePath

import pytest

import files
from checks import check_site, path_of
from model import Volume
from settings import drop_quota
from snapshots import drop_snapshot, note_saved, take
from tree import TOP, Node
from world import Series, Site, World


def destination(world: World) -> list[str]:
    return ["--destination-credential", world.replica.cluster.ready["credential"]]


def round_words(world: World) -> list[str]:
    return ["replication", "run", world.source.name, "--once", *destination(world)]


def remove_obstacles(site: Site, after: Volume) -> None:
    """Removes the quotas of a copy that forbid its next state, as the manual advises."""
    # A file that becomes an older version counts against its owners until the round has moved it.
    older = after.root.nodes().keys() - after.current_nodes().keys()
    moving = [node for identity, node in site.model.current_nodes().items() if identity in older]
    owners = {account for it in moving for account in [("user", it.uid), ("group", it.gid)]}
    for account in sorted({*after.exceeded_since(site.model), *(owners & site.model.quotas.keys())}):
        drop_quota(site, account)


def drop_detached(site: Site) -> None:
    """The snapshots of directories that a round has removed still have their files. Their schedules have ended."""
    model, orphans = site.model, site.model.orphans()
    wanted = [(key[1], contents_of(model.snapshots.pop(key).top)) for key in orphans if key in model.snapshots]
    model.schedules = {key: keep for key, keep in model.schedules.items() if key not in orphans}
    model.holds -= set(orphans)
    for row in [it for it in site.report("snapshot", "list") if it["is_directory_removed"]]:
        words, archive = [site.at(path_of(row)), row["name"]], site.cluster.root / f"detached-{row['id']}.tar"
        # The name means the snapshot of a directory that has taken this path, if that has one.
        if (present := model.root.find(path_of(row))) and (present.identity, row["name"]) in model.snapshots:
            drop_snapshot(site, (present.identity, row["name"]))
        site.run("backup", "create", *words, "--no-hold", "--allow-no-versions", "--output", archive)
        with tarfile.open(archive) as tar:
            members = [(it.name, tar.extractfile(it)) for it in tar if it.isfile() or it.islnk()]
            wanted.remove((row["name"], {PurePath(name): file.read() for name, file in members if file}))
        site.run("snapshot", "delete", *words, "--force", "--yes")
    assert not wanted


def contents_of(top: Node) -> dict[PurePath, bytes]:
    return {path: node.data for path, node in top.walk() if node.is_file}


def after_round(world: World) -> Volume:
    after = world.replica.model.copy()
    after.receive(world.source.common, world.source.model)
    return after


def note_round(world: World) -> None:
    world.replica.model, world.replica.was_used = after_round(world), True
    drop_detached(world.replica)
    for site in [world.source, world.replica]:
        site.common = site.model.copy()


def replicate(world: World) -> None:
    replica, after = world.replica, after_round(world)
    remove_obstacles(replica, after)
    world.complete(world.source, *round_words(world))
    note_round(world)
    with pytest.raises(OSError, check=lambda it: it.errno == errno.EROFS):
        (replica.mount / "refused").touch()


def start_replication(world: World) -> None:
    """The first round returns the replica to the common snapshot. The source must not have changed since that."""
    source, replica = world.source, world.replica
    before = replica.model.capture(TOP)
    after = replica.model.copy()
    after.roll_back(TOP, replica.common.root)
    remove_obstacles(replica, after)
    world.complete(source, "replication", "create", source.name, replica.address, "--yes", *destination(world))
    replica.model.demote()
    replica.model.roll_back(TOP, replica.common.root)
    replicate(world)
    note_saved(replica, "before-failback-", before, is_needed=before.top != replica.model.root)


def lose_round(world: World) -> None:
    """After an interrupted round, the replica is promoted with either all of it or nothing."""
    source, mark = world.source, world.unique("round").encode()
    after = source.model.copy()
    after.root.xattrs = {"user.round": mark}
    files.call(source, after, os.setxattr, source.mount, "user.round", mark)
    remove_obstacles(world.replica, after_round(world))
    world.interrupt(source, *round_words(world))
    promote(world)
    if mark in [os.getxattr(world.replica.mount, it) for it in os.listxattr(world.replica.mount)]:
        note_round(world)
    else:
        # Undoing a round gives only directories their former numbers.
        for node in world.replica.model.root.links():
            node.number = node.number if node.is_directory else None


def promote(world: World) -> None:
    world.complete(
        world.replica, "replication", "promote", world.replica.name, "--yes", "--force", if_done="not a replica"
    )


def fail_over(world: World) -> None:
    """Promotes the replica, and makes the former source its replica."""
    world.pick([promote, lose_round])(world)
    world.source, world.replica = world.replica, world.source
    world.source.model.mode = "read-write"
    world.source.model.adopt(world.replica.common)
    check_site(world.source)
    start_replication(world)


def back_up(world: World, series: Series) -> None:
    source, target = series.source, series.target
    since = ["--since", series.snapshot] if series.archives else []
    series.snapshot = take(world, source, TOP)
    series.archives.append(archive := world.directory / f"{series.snapshot}.tar")
    world.complete(source, "backup", "create", source.name, series.snapshot, *since, "--output", archive)
    source.run("backup", "verify", *series.archives)

    after = target.model.copy()
    after.quotas, after.schedules, after.settings = {}, {}, {}
    after.receive(target.common, source.model)
    promoted = source.model.copy()
    if source is world.replica:
        promoted.adopt(world.source.common)
    after.adopt(promoted)
    world.complete(target, "backup", "restore", target.name, *world.pick([series.archives, [archive]]))
    for key in after.orphans():
        del after.snapshots[key]
    for node in after.root.links():
        node.number = None
    target.model, target.common = after, source.model.copy()


def back_up_in_full(world: World) -> None:
    if world.series:
        former = world.series.target
        former.run("umount", former.mount)
        former.run("volume", "delete", former.name, "--yes", "--force")
    name = world.unique("restored")
    target = Site(world.replica.cluster, name, world.directory / name)
    target.run("volume", "create", name, "--code", "2+1")
    target.attach(target.mount)
    world.series = Series(world.source, target, "", [])
    back_up(world, world.series)


def back_up_changes(world: World) -> None:
    """The series continues when its volume has become the replica."""
    back_up(world, world.pick([world.series] if world.series else []))


STEPS = {replicate: 5, fail_over: 1.5, back_up_in_full: 0.7, back_up_changes: 4}
