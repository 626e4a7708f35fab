"""Steps for quotas, volume settings, credentials and the trash."""

from model import Account, Amount
from tree import PAGE_BYTES, TOP
from world import USERS, Site, World, require

GIB = 1 << 30


def words_of(site: Site, account: Account) -> list[object]:
    kind, number = account
    return [site.at(site.model.directories()[number])] if kind == "directory" else [site.name, f"--{kind}", number]


def subdirectory(world: World, site: Site) -> int:
    return world.pick(identity for identity, path in site.model.directories().items() if path != TOP)


def set_quota(world: World) -> None:
    """The limits are near the usage. Those of root would also count the gateway's own files."""
    site, kind = world.either_site(), world.pick(["directory", "directory", "user", "group"])
    account = kind, subdirectory(world, site) if kind == "directory" else world.pick(USERS)
    used = site.model.usage(account)
    size, inodes = used.size_bytes + world.pick([1, 3, 100]) * PAGE_BYTES, max(1, used.inodes + world.pick([0, 2, 9]))
    world.complete(site, "quota", "set", *words_of(site, account), "--size", size, "--inodes", inodes)
    site.model.quotas[account] = Amount(size, inodes)


def drop_quota(site: Site, account: Account) -> None:
    site.run("quota", "remove", *words_of(site, account))
    del site.model.quotas[account]


def remove_quota(world: World) -> None:
    site = world.either_site()
    drop_quota(site, world.pick(site.model.quotas))


def set_volume(world: World) -> None:
    site, size, has_feed = world.either_site(), world.random.randrange(1, 99) * GIB, world.chance(0.5)
    world.complete(site, "volume", "set", site.name, "--quota", size, "--change-feed", "on" if has_feed else "off")
    site.model.settings |= {"quota_bytes": size, "change_feed": has_feed}


def mount_as_guest(world: World) -> None:
    site = world.either_site()
    identity, point = subdirectory(world, site), world.directory / world.unique("guest")
    credential, directory = point.with_suffix(".pem"), f"/{site.model.directories()[identity]}"
    if site.guests:
        site.run("umount", site.guests.popitem()[1])
    site.run("credential", "create", point.name, "--volume", site.name, "--directory", directory, "--out", credential)
    site.attach(point, "--credential", credential)
    site.guests[identity] = point


def enable_trash(world: World, site: Site) -> None:
    """With a size of its own, the trash is not purged for the small quotas."""
    days, size, when_full = world.pick([1, 2, 7]), world.pick([1, 2]) * GIB, world.pick(["keep", "purge"])
    options = ["--trash", f"{days}d", "--trash-size", size, "--trash-when-full", when_full]
    site.run("volume", "set", site.name, *options, "--yes")
    site.model.settings |= {"trash_s": days * 86400, "trash_limit_bytes": size, "trash_when_full": when_full}


def set_trash(world: World) -> None:
    site = world.either_site()
    if world.chance(0.8):
        enable_trash(world, site)
    else:
        site.run("volume", "set", site.name, "--trash", "off", "--yes")
        site.model.settings["trash_s"] = 0
        site.model.trash, site.discarded = [], {}


def empty_trash(world: World) -> None:
    site = world.source
    require(site.model.trash or site.discarded)
    world.complete(site, "trash", "empty", site.name, "--yes")
    site.model.trash, site.discarded = [], {}


def restore_from_trash(world: World) -> None:
    """Takes a deletion that overlaps no other, because the selection would then depend on their times."""
    site, after = world.source, world.source.model.copy()
    index, (path, _, ancestors) = world.pick(enumerate(after.trash))
    deleted = [it.path for it in after.trash] + list(site.discarded.values())
    require(sum(it.is_relative_to(path) or path.is_relative_to(it) for it in deleted) == 1)
    # Another directory at the former path may refuse the entry.
    is_free = after.ancestors(path) == ancestors and not after.root.find(path)
    destination = path if is_free else world.free_path()
    after.undelete(index, destination)
    require(not after.exceeded_since(site.model) and not after.may_part(destination))
    options = [] if is_free else ["--to", site.at(destination)]
    world.complete(site, "trash", "restore", site.at(path), "--all", *options, if_done="no matching entries")
    site.model = after


STEPS = {set_quota: 3, remove_quota: 1, set_volume: 1, mount_as_guest: 1}
STEPS |= {set_trash: 1, empty_trash: 1, restore_from_trash: 5}
