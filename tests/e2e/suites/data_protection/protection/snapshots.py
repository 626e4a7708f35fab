"""Steps for snapshots, schedules, clones and rollback."""

from collections import Counter
from pathlib import PurePath

from support import until

from checks import PERIOD_S, check_snapshot, check_tree, listed_snapshots, listed_trash, schedule_of
from model import Named, Snapshot, Volume
from tree import TOP
from world import DEPTH_MAX, Site, World, require


def words_of(site: Site, key: Named) -> tuple[str, str]:
    return site.at(site.model.directories()[key[0]]), key[1]


def directory(world: World, site: Site) -> PurePath:
    return TOP if world.chance(0.6) else world.pick(site.model.directories().values())


def take(world: World, site: Site, path: PurePath) -> str:
    name = world.unique("s")
    world.complete(site, "snapshot", "create", site.at(path), name, if_done="has a snapshot of this name")
    site.model.snapshots[site.model.root[path].identity, name] = site.model.capture(path)
    return name


def create_snapshot(world: World) -> None:
    site = world.either_site()
    take(world, site, directory(world, site))


def drop_snapshot(site: Site, key: Named) -> None:
    words = ["snapshot", "delete", *words_of(site, key), "--yes"]
    if key in site.model.holds:
        site.refuse("held", *words)
        site.run("snapshot", "release", *words_of(site, key))
        site.model.holds.remove(key)
    site.run(*words)
    site.model.snapshots.pop(key, None)


def delete_snapshot(world: World) -> None:
    site = world.either_site()
    key = world.pick(it for it in site.model.snapshots if schedule_of(it) not in site.model.schedules)
    require(not world.series or key[1] != world.series.snapshot)
    check_snapshot(site, key)
    drop_snapshot(site, key)


def hold_snapshot(world: World) -> None:
    site = world.either_site()
    key = world.pick(site.model.snapshots)
    site.run("snapshot", "hold", *words_of(site, key))
    site.model.holds.add(key)


def mount_snapshot(world: World) -> None:
    """A mount holds its snapshot, even with a credential that is limited to a directory."""
    site = world.either_site()
    key = world.pick(it for it in site.model.snapshots if it not in site.model.holds)
    point, path = world.directory / world.unique("reader"), site.model.directories()[key[0]]
    credential = point.with_suffix(".pem")
    limits = ["--read-only"] if path == TOP else ["--read-only", "--directory", f"/{path}"]
    site.run("credential", "create", point.name, "--volume", site.name, *limits, "--out", credential)
    site.attach(point, "--credential", credential, below=path / ".snapshots" / key[1])
    site.refuse("held by mount", "snapshot", "delete", *words_of(site, key), "--yes")
    check_tree(point, site.model.snapshots[key].top, is_root=path == TOP)
    site.run("umount", point)


def set_schedule(world: World) -> None:
    site, keep = world.either_site(), world.random.randrange(1, 9)
    key = site.model.root[directory(world, site)].identity, world.pick(["one", "two"])
    site.run("snapshot", "schedule", *words_of(site, key), "--every", f"{PERIOD_S}s", "--keep", keep)
    site.model.schedules[key] = keep


def drop_schedule(site: Site, key: Named) -> None:
    site.run("snapshot", "schedule", *words_of(site, key), "--remove")
    site.model.schedules.pop(key, None)


def remove_schedule(world: World) -> None:
    site = world.either_site()
    drop_schedule(site, world.pick(site.model.schedules))


def rotate_snapshots(world: World) -> None:
    """A fast schedule deletes its older snapshots, except one that is held."""
    site = world.either_site()
    key = site.model.root.identity, world.unique("fast")

    def taken() -> list[Named]:
        return sorted(it for it in listed_snapshots(site) if schedule_of(it) == key)

    words = ["snapshot", "schedule", *words_of(site, key), "--yes"]
    site.run(*words, "--every", "1s", "--keep", 1000)
    first = until(taken)[0]
    site.run("snapshot", "hold", *words_of(site, first))
    latest = until(lambda: taken()[2:])[-1]
    site.run(*words, "--every", f"{PERIOD_S}s", "--keep", 1)
    until(lambda: len(taken()) <= 2)
    drop_schedule(site, key)
    oldest, newest = taken()
    assert oldest == first and newest >= latest
    site.model.snapshots |= dict.fromkeys([oldest, newest], site.model.capture(TOP))
    site.model.holds.add(first)


def clone(world: World) -> None:
    site, after = world.source, world.source.model.copy()
    place, top = TOP, after.root
    if after.snapshots and world.chance(0.4):
        (identity, name), snapshot = world.pick(after.snapshots.items())
        place, top = after.directories()[identity] / ".snapshots" / name, snapshot.top
    path, node = world.pick((path, it) for path, it in top.walk(place) if it.is_file or it.is_directory)
    destination = world.free_path(len(node.links()))
    require(all(len(it.parts) <= DEPTH_MAX + 2 for it, _ in node.walk(destination)))
    after.copy_histories(top, path.relative_to(place), destination)
    after.link(destination, node.clone())
    words = ["clone", site.at(path), site.at(destination)]
    if after.exceeded_since(site.model):
        site.refuse("quota", *words)
        site.model.root[destination.parent].mtime_ns = None
    else:
        world.complete(site, *words, if_done="exists")
        site.model = after


def note_saved(site: Site, prefix: str, before: Snapshot, is_needed: bool) -> None:
    """The first snapshot that a command has saved has the former state. Repetitions save intermediate ones."""
    listed = listed_snapshots(site)
    saved = [it for it in listed if it[1].startswith(prefix) and it not in site.model.snapshots]
    saved.sort(key=lambda it: listed[it]["created_ns"])
    assert saved or not is_needed, "the former state was not saved"
    if saved:
        site.model.snapshots[saved[0]] = before
        check_snapshot(site, saved[0])
    for key in saved[1:]:
        drop_snapshot(site, key)


def note_discarded(site: Site, before: Volume, earlier: dict[int, PurePath]) -> None:
    """The files that a rollback has removed are in the trash."""
    if before.settings.get("trash_s"):
        added, left = {key: it for key, it in listed_trash(site).items() if key not in earlier}, site.model.root.nodes()
        removed = [path for path, it in before.root.walk() if not it.is_directory and it.identity not in left]
        # A file that an earlier rollback has restored stays, if it is unchanged.
        removed = [path for path in removed if site.model.root.find(path) != before.root[path]]
        assert Counter(removed) <= Counter(added.values())
        site.discarded |= added


def roll_back(world: World) -> None:
    site, before, after = world.source, world.source.model, world.source.model.copy()
    (identity, name), snapshot = world.pick(before.snapshots.items())
    paths = before.directories()
    choices = [(path, it) for path, it in snapshot.top.walk(paths[identity]) if it.is_directory]
    path, target = choices[0] if world.chance(0.6) else world.pick(choices)
    present = before.root.find(path)
    require(present != target and (path if present else path.parent) in paths.values())
    # The command takes the nearest snapshot of that name.
    above = [it for it, other in before.snapshots if other == name and path.is_relative_to(paths[it])]
    require(max(above, key=paths.__getitem__) == identity)
    is_prefix = path != TOP and before.bucket.is_versioned
    if is_prefix:
        after.copy_histories(snapshot.top, path, path)
        if present:
            after.retire_for(path, target)
    after.roll_back(path, target)
    # The command repairs some of these; `test_prefixes.py` covers that.
    require(not is_prefix or not after.doubled_keys())
    words = ["snapshot", "rollback", site.at(path), name, "--yes"]
    if path == TOP and snapshot.bucket.is_versioned:
        after.bucket = after.bucket._replace(is_versioned=True)
    # S3 has no state for a bucket whose versioning was undone.
    if path == TOP and snapshot.bucket.is_versioned >= before.bucket.is_versioned and world.chance(0.3):
        words.append("--bucket-settings")
        after.bucket = snapshot.bucket
    if after.orphans() or after.exceeded_since(before):
        site.refuse("would be removed" if after.orphans() else "quota", *words)
        if not present:
            before.root[path.parent].mtime_ns = None
        return
    earlier = listed_trash(site)
    # A repetition can add versions: those of keys that the first attempt has emptied, and its copies with several names.
    has_links = len(target.nodes()) < len(target.links())
    if is_prefix and (has_links or snapshot.top.versions.keys() - before.root.versions.keys()):
        site.run(*words)
    else:
        world.complete(site, *words)
    site.model = after
    note_saved(site, "before-rollback-", (before if present else after).capture(path), is_needed=bool(present))
    note_discarded(site, before, earlier)


STEPS = {create_snapshot: 3, delete_snapshot: 5, hold_snapshot: 1, clone: 3, roll_back: 8}
STEPS |= {set_schedule: 1, remove_schedule: 1, rotate_snapshots: 0.2, mount_snapshot: 1}
