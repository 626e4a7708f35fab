"""Compares a volume with its model: through mounts, as other users, through S3, and in the reports of commands."""

import contextlib
import fcntl
import json
import os
import stat
import struct
import time
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path, PurePath
from typing import Any
from urllib.parse import quote

from support import Bucket, refused

from model import DEFAULT_SETTINGS, Named
from tree import ANY_ETAG, TOP, Acl, Node
from world import USERS, Site

GET_FLAGS, IMMUTABLE = 0x80086601, 0x10
ACCESS_ACL, DEFAULT_ACL = "system.posix_acl_access", "system.posix_acl_default"
# Commands take and delete these for their own use.
INTERNAL_SNAPSHOTS = ("replication-", "temporary-", "restored-")
# So long that a schedule takes only its first snapshot.
PERIOD_S = 365 * 86400


def eventually(check: Callable[[], None]) -> None:
    """For what the manual lets happen in the background. The holds of a killed command last up to 90 seconds."""
    deadline = time.monotonic() + 110
    while time.monotonic() < deadline:
        with contextlib.suppress(AssertionError):
            return check()
        time.sleep(0.2)
    check()


@contextlib.contextmanager
def opened(path: Path, flags: int = os.O_RDONLY) -> Iterator[int]:
    descriptor = os.open(path, flags)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


@contextlib.contextmanager
def acting_as(user: int) -> Iterator[None]:
    groups = os.getgroups()
    os.setgroups([])
    os.setresgid(user, user, 0)
    os.setresuid(user, user, 0)
    try:
        yield
    finally:
        os.setresuid(0, 0, 0)
        os.setresgid(0, 0, 0)
        os.setgroups(groups)


def encode_acl(acl: Acl, mode: int = 0o755) -> bytes:
    """The format of linux/posix_acl_xattr.h: owner, named user, group, mask and others."""
    entries = [(1, mode >> 6, -1), (2, acl.rights, acl.uid), (4, 5, -1), (16, mode >> 3, -1), (32, mode, -1)]
    return struct.pack("<I", 2) + b"".join(struct.pack("<HHi", tag, rights & 7, uid) for tag, rights, uid in entries)


def path_of(row: dict[str, Any]) -> PurePath:
    return PurePath(row["path"].lstrip("/"))


def check_node(path: Path, node: Node, found: os.stat_result) -> None:
    assert (oct(found.st_mode), found.st_uid, found.st_gid) == (oct(node.kind | node.mode), node.uid, node.gid), path
    if node.kind == stat.S_IFLNK:
        assert os.readlink(path) == node.data.decode(), path
        return
    xattrs = dict(node.xattrs)
    if node.acl:
        xattrs[ACCESS_ACL] = encode_acl(node.acl, node.mode)
    if node.default_acl:
        xattrs[DEFAULT_ACL] = encode_acl(node.default_acl)
    assert {it: os.getxattr(path, it) for it in os.listxattr(path) if it != "trusted.holdfast.mounted"} == xattrs, path
    if node.is_file:
        with path.open("rb") as file:
            assert file.read() == node.data, path
            assert bool(fcntl.ioctl(file, GET_FLAGS, bytes(8))[0] & IMMUTABLE) == node.is_immutable, path


def check_tree(directory: Path, top: Node, is_root: bool, is_writable: bool = False) -> dict[int, os.stat_result]:
    """Returns the status of each node, by identity."""
    statuses: dict[int, os.stat_result] = {}
    for path, node in top.walk(directory):
        found = os.lstat(path)
        check_node(Path(path), node, found)
        assert statuses.setdefault(node.identity, found).st_ino == found.st_ino, f"{path} is no longer a hard link"
        if is_root and node is top:
            # The gateway changes the root's time when it creates .s3.
            assert set(os.listdir(path)) == set(node.entries), path
            continue
        if node.is_directory:
            assert set(os.listdir(path)) == set(node.entries), path
        node.mtime_ns = node.mtime_ns or found.st_mtime_ns
        assert found.st_mtime_ns == node.mtime_ns, path
    assert len({it.st_ino for it in statuses.values()}) == len(statuses), f"{directory} has surplus hard links"
    for user in USERS:
        with opened(directory) as descriptor, acting_as(user):
            check_access(descriptor, top, user, is_writable)
    return statuses


def check_access(directory: int, top: Node, user: int, is_writable: bool) -> None:
    for path, node in top.walk():
        if node.is_file:
            rights = node.rights(user) if all(top[it].rights(user) & os.X_OK for it in path.parents) else 0
            assert os.access(path, os.R_OK, dir_fd=directory) == bool(rights & os.R_OK), (user, path)
            if is_writable and not node.is_immutable:
                assert os.access(path, os.W_OK, dir_fd=directory) == bool(rights & os.W_OK), (user, path)


def check_mounts(site: Site) -> None:
    root, is_replica = site.model.root, site.model.mode == "replica"
    nodes, links = root.nodes(), Counter(it.identity for it in root.links())
    statuses = check_tree(site.mount, root, is_root=True, is_writable=not is_replica)
    for path, node in root.walk(site.mount):
        found = statuses[node.identity]
        assert node.is_directory or found.st_nlink == links[node.identity], path
        # A replica's files have the numbers of its snapshot.
        if node.is_directory or not is_replica:
            node.number = node.number or found.st_ino
            assert found.st_ino == node.number, path
    for identity, point in list(site.guests.items()):
        if identity in nodes:
            check_tree(point, nodes[identity], is_root=False)
        else:
            with contextlib.suppress(OSError):
                assert not os.listdir(point), "a credential has outlived its directory"
            site.run("umount", site.guests.pop(identity))


def check_snapshot(site: Site, key: Named) -> None:
    path = site.model.directories()[key[0]]
    check_tree(site.mount / path / ".snapshots" / key[1], site.model.snapshots[key].top, is_root=path == TOP)


def version_rows(bucket: Bucket, page_size: int) -> list[dict[str, Any]]:
    """The entries of a paged listing, which must end, and equal one without pages."""
    whole, rows = bucket.list_object_versions(), list[dict[str, Any]]()
    wanted = whole.get("Versions", []) + whole.get("DeleteMarkers", [])
    for page in bucket.client.get_paginator("list_object_versions").paginate(
        Bucket=bucket.name, PaginationConfig={"PageSize": page_size}
    ):
        rows += page.get("Versions", []) + page.get("DeleteMarkers", [])
        assert len(rows) <= len(wanted)
    assert sorted(rows, key=lambda it: "Size" not in it) == wanted
    return rows


def check_objects(site: Site) -> None:
    root, bucket = site.model.root, site.bucket
    files = {path: [node] for path, node in root.walk() if node.is_file}
    wanted = {str(key): files.get(key, []) + root.versions.get(key, []) for key in [*files, *root.versions]}
    rows = version_rows(bucket, 7)
    markers = Counter(it["Key"] for it in rows if "Size" not in it)
    assert markers == Counter({key: nodes.count(None) for key, nodes in wanted.items()})
    listed = [it for it in rows if "Size" in it and not it["Key"].endswith("/")]
    versions = [(key, node) for key in sorted(wanted) for node in wanted[key] if node]
    assert [(it["Key"], it["Size"]) for it in listed] == [(key, len(node.data)) for key, node in versions]
    # An interrupted rollback can bring an ID to a key that has it. Only the newest of those can be read.
    readable = {(it["Key"], it["VersionId"]): it for it in reversed(listed)}
    for row, (key, node) in zip(listed, versions):
        if readable[key, row["VersionId"]] is row and (node.metadata or root.find(PurePath(key)) is not node):
            found = bucket.get_object(Key=key, VersionId=row["VersionId"])
            assert (found["Body"].read(), found["Metadata"]) == (node.data, node.metadata), key
            assert node.etag in (None, ANY_ETAG, found["ETag"]), key


def check_bucket_settings(site: Site) -> None:
    (is_versioned, public), bucket = site.model.bucket, site.bucket
    assert bucket.get_bucket_versioning().get("Status") == ("Enabled" if is_versioned else None)
    if public:
        assert json.loads(bucket.get_bucket_policy()["Policy"])["Statement"][0]["Resource"] == public
    else:
        with refused("NoSuchBucketPolicy"):
            bucket.get_bucket_policy()
    if key := next((path for path, node in site.model.root.walk() if node.is_file), None):
        anonymous = site.cluster.gateway.send("GET", quote(f"/{site.at(key)}"), signed=False)
        assert anonymous.status == (200 if public in ("*", f"arn:aws:s3:::{site.name}/*") else 403)


def check_settings(site: Site) -> None:
    model, shown, paths = site.model, site.report("volume", "show"), site.model.directories()
    wanted = DEFAULT_SETTINGS | model.settings | {"mode": model.mode}
    assert {key: shown[key] for key in wanted} == wanted
    schedules = {(path_of(it), it["name"]): (it["period_s"], it["keep"]) for it in site.report("snapshot", "schedule")}
    assert schedules == {(paths[it], name): (PERIOD_S, keep) for (it, name), keep in model.schedules.items()}


def check_quotas(site: Site) -> None:
    model, paths, found = site.model, site.model.directories(), {}
    for row in site.report("quota", "list"):
        owner = path_of(row) if row["kind"] == "directory" else row["id"]
        found[row["kind"], owner] = (row["limit_bytes"], row["limit_inodes"]), (row["used_bytes"], row["used_inodes"])
    assert found == {
        (kind, paths[it] if kind == "directory" else it): (limits, model.usage((kind, it)))
        for (kind, it), limits in model.quotas.items()
    }


def listed_snapshots(site: Site) -> dict[Named, dict[str, Any]]:
    rows = [it for it in site.report("snapshot", "list") if not it["name"].startswith(INTERNAL_SNAPSHOTS)]
    return {(site.model.root[path_of(it)].identity, it["name"]): it for it in rows if not it["is_directory_removed"]}


def schedule_of(snapshot: Named) -> Named:
    return snapshot[0], snapshot[1].partition("-")[0]


def check_catalog(site: Site) -> None:
    """Also adds the snapshots that schedules have just taken to the model."""
    model, listed = site.model, listed_snapshots(site)
    for key, row in listed.items():
        if schedule_of(key) in model.schedules.keys() - map(schedule_of, model.snapshots):
            model.snapshots[key] = model.capture(path_of(row))
    assert set(listed) == set(model.snapshots)
    assert set(model.schedules) <= set(map(schedule_of, listed)), "a schedule has taken no snapshot"
    assert {key for key, row in listed.items() if row["holds"]} == model.holds


def listed_trash(site: Site) -> dict[int, PurePath]:
    return {it["id"]: path_of(it) for it in site.report("trash", "list") if not path_of(it).is_relative_to(".s3")}


def check_trash(site: Site) -> None:
    deleted = [path for it in site.model.trash for path, _ in it.top.walk(it.path)]
    assert Counter(listed_trash(site).values()) == Counter([*deleted, *site.discarded.values()])


def check_site(site: Site) -> None:
    check_mounts(site)
    if site.was_used:
        check_objects(site)
        check_bucket_settings(site)
        check_settings(site)
        eventually(lambda: check_quotas(site))
        eventually(lambda: check_catalog(site))
        eventually(lambda: check_trash(site))
        site.was_used = False
