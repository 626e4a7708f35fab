"""Steps that change the source through its mount."""

import errno
import os
import shutil
import stat
import subprocess
from collections.abc import Callable

import pytest

from checks import ACCESS_ACL, DEFAULT_ACL, encode_acl, opened
from model import Volume
from tree import Acl
from world import DEPTH_MAX, NAMES, NAMES_COUNT_MIN, USERS, Site, World, require


def call(site: Site, after: Volume, function: Callable[..., object], *arguments: object, error: int = 0) -> None:
    """Makes a call that leads to the state `after`, unless a quota forbids that."""
    error = error or (errno.EDQUOT if after.exceeded_since(site.model) else 0)
    site.log(function.__name__, *arguments, errno.errorcode.get(error, ""))
    if error:
        with pytest.raises(OSError, check=lambda it: it.errno == error):
            function(*arguments)
    else:
        function(*arguments)
        site.model = after


def create(world: World) -> None:
    site, after, path = world.source, world.source.model.copy(), world.free_path()
    node = after.create(path, world.pick([stat.S_IFREG] * 5 + [stat.S_IFDIR] * 4 + [stat.S_IFLNK, stat.S_IFIFO]))
    if node.is_directory:
        call(site, after, os.mkdir, site.mount / path, node.mode)
    elif node.kind == stat.S_IFLNK:
        node.data = world.pick(NAMES).encode()
        call(site, after, os.symlink, node.data, site.mount / path)
    else:
        call(site, after, os.mknod, site.mount / path, node.kind | node.mode)


def write(world: World) -> None:
    site, path = world.source, world.path(lambda it: it.is_file)
    offset, data = world.pick([0, world.size()]), world.random.randbytes(world.size())
    before, whole = site.model.copy(), site.model.copy()
    whole.root[path].write(offset, data)
    site.log("write", len(data), "bytes at", offset, "of", path)
    with opened(site.mount / path, os.O_WRONLY) as file:
        try:
            count = os.pwrite(file, data, offset)
        except OSError as error:
            assert error.errno == errno.EDQUOT
            count = 0
        if site.model.bucket.is_versioned:
            os.fsync(file)
    assert (count < len(data)) == bool(whole.exceeded_since(before))
    if count:
        site.model.keep_content(path, offset)
    site.model.root[path].write(offset, data[:count])
    assert not site.model.exceeded_since(before)


def truncate(world: World) -> None:
    site, path, size = world.source, world.path(lambda it: it.is_file), world.size()
    site.model.keep_content(path, size)
    after = site.model.copy()
    after.root[path].truncate(size)
    call(site, after, os.truncate, site.mount / path, size)


def link(world: World) -> None:
    site, after = world.source, world.source.model.copy()
    old, new = world.path(lambda it: it.is_file), world.free_path()
    after.link(new, after.root[old])
    require(not after.may_part(new))
    call(site, after, os.link, site.mount / old, site.mount / new)


def rename(world: World) -> None:
    site, after, old = world.source, world.source.model.copy(), world.path()
    node = after.root[old]
    new = world.path(lambda it: it.is_file) if node.is_file and world.chance(0.3) else world.free_path(0)
    require(not new.is_relative_to(old) and after.root.find(new) is not node)
    require(all(len(path.parts) <= DEPTH_MAX + 2 for path, _ in node.walk(new)))
    error = errno.EXDEV if node.is_directory and after.quotas_over(old) != after.quotas_over(new) else 0
    versions = after.versions_of(old) | after.versions_of(new, is_replaced=True)
    after.link(new, after.unlink(old))
    after.add_versions(versions)
    require(not after.may_part(new))
    call(site, after, os.rename, site.mount / old, site.mount / new, error=error)


def delete(world: World) -> None:
    site, after = world.source, world.source.model.copy()
    path = world.path(lambda top: not any(it.is_immutable for it in top.links()))
    node, versions = after.root[path], after.versions_of(path)
    after.delete(path)
    require(len(after.root.links()) >= NAMES_COUNT_MIN)
    if after.orphans():
        call(site, after, os.rmdir, site.mount / path, error=errno.ENOTEMPTY)
    else:
        call(site, after, shutil.rmtree if node.is_directory else os.unlink, site.mount / path)
        after.add_versions(versions)


def chown(world: World) -> None:
    site, after, path = world.source, world.source.model.copy(), world.path()
    node = after.root[path]
    node.uid, node.gid = world.pick(USERS), world.pick([0, *USERS])
    call(site, after, os.lchown, site.mount / path, node.uid, node.gid)


def chmod(world: World) -> None:
    site, after, path = world.source, world.source.model.copy(), world.path(lambda it: it.kind != stat.S_IFLNK)
    after.root[path].mode = mode = world.random.randrange(0o2000)
    call(site, after, os.chmod, site.mount / path, mode)


def set_acl(world: World) -> None:
    site, after, path = world.source, world.source.model.copy(), world.path(lambda it: it.kind != stat.S_IFLNK)
    node, acl = after.root[path], Acl(world.pick(USERS), world.random.randrange(8))
    if node.is_directory and world.chance(0.5):
        node.default_acl = acl
        call(site, after, os.setxattr, site.mount / path, DEFAULT_ACL, encode_acl(acl))
    else:
        node.acl = acl
        call(site, after, os.setxattr, site.mount / path, ACCESS_ACL, encode_acl(acl, node.mode))


def set_xattr(world: World) -> None:
    site, after, path = world.source, world.source.model.copy(), world.path(lambda it: it.is_file or it.is_directory)
    node, value = after.root[path], world.random.randbytes(8)
    if node.xattrs and world.chance(0.5):
        node.xattrs = {}
        call(site, after, os.removexattr, site.mount / path, "user.note")
    else:
        node.xattrs = {"user.note": value}
        call(site, after, os.setxattr, site.mount / path, "user.note", value)


def chattr(world: World) -> None:
    site, after = world.source, world.source.model.copy()
    protected = [path for path, it in after.root.walk() if it.is_immutable]
    path = world.pick(protected) if protected else world.path(lambda it: it.is_file)
    after.root[path].is_immutable = not protected
    call(site, after, subprocess.check_call, ["chattr", "-i" if protected else "+i", site.mount / path])


STEPS = {create: 10, write: 8, rename: 7, delete: 4, chown: 4, link: 2, chmod: 2, set_acl: 2}
STEPS |= {truncate: 1, set_xattr: 1, chattr: 1}
