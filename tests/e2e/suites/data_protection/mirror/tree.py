"""`change DIRECTORY SEED COUNT` makes random changes. `compare DIRECTORY DIRECTORY` checks what rsync does not."""

import array
import contextlib
import errno
import fcntl
import os
import random
import shutil
import stat
import struct
import subprocess
import sys

GET_FLAGS, SET_FLAGS, IMMUTABLE, APPEND_ONLY = 0x80086601, 0x40086602, 0x10, 0x20
NAMES = [*"abcdefgh", "new\nline", os.fsdecode(b"\xff"), "n" * 255]
CAPABILITY = struct.pack("<5I", 0x2000000, 1 << 13, 0, 0, 0)
# Random operations are often impossible.
EXPECTED = {errno.EEXIST, errno.EPERM, errno.EINVAL, errno.EISDIR, errno.ENOTDIR, errno.ENOTEMPTY, errno.ENODATA}


@contextlib.contextmanager
def opened(path, flags=os.O_RDONLY):
    descriptor = os.open(path, flags)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def walk(path):
    mode = os.lstat(path).st_mode
    yield path, mode
    for name in sorted(os.listdir(path)) if stat.S_ISDIR(mode) else []:
        yield from walk(f"{path}/{name}")


def length():
    return random.randrange(1, random.choice([100, 10_000, 300_000, 3_000_000]))


def write(path, flags=0):
    with opened(path, os.O_WRONLY | flags) as file:
        for _ in range(random.randrange(4)):
            os.pwrite(file, random.randbytes(length() // 2), random.choice([0, length()]))
            if random.random() < 0.3:
                os.fsync(file)


def write_unnoticed(path):
    before = os.stat(path)
    write(path)
    os.truncate(path, before.st_size)
    os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))


def protect(path, flags):
    with opened(path) as file:
        fcntl.ioctl(file, SET_FLAGS, array.array("l", [flags]))


def attempt(*command):
    subprocess.run(command, check=False, stderr=subprocess.DEVNULL)


def change(top):
    pick, found = random.choice, list(walk(top))
    directories = [path for path, mode in found if stat.S_ISDIR(mode)]
    files = [path for path, mode in found if stat.S_ISREG(mode)]
    new, name = f"{pick(directories)}/{pick(NAMES)}", pick(["user.a", "user.b", "trusted.c"])
    operations = [
        (8, lambda: write(new, os.O_CREAT | os.O_EXCL)),
        (4, lambda: os.mkdir(new)),
        (1, lambda: os.symlink(pick(NAMES), new)),
        (1, lambda: os.mknod(new, pick([stat.S_IFIFO, stat.S_IFSOCK, stat.S_IFCHR]), os.makedev(1, 3))),
    ]
    if files and directories[1:]:
        file, below, entry = pick(files), pick(directories[1:]), pick(found[1:])[0]
        either = pick(files + directories)
        operations += [
            (5, lambda: write(file)),
            (2, lambda: write_unnoticed(file)),
            (2, lambda: os.truncate(file, pick([0, length()]))),
            (2, lambda: attempt("fallocate", "-p", "-o", str(length()), "-l", str(length()), file)),
            (5, lambda: os.link(entry, new, follow_symlinks=False)),
            (4, lambda: os.rename(entry, new)),
            (2, lambda: os.rename(below, new)),
            (3, lambda: os.unlink(entry)),
            (0.5, lambda: shutil.rmtree(below)),
            (2, lambda: os.chmod(either, random.randrange(0o10000))),
            (2, lambda: os.lchown(entry, random.randrange(3), random.randrange(3))),
            (1, lambda: os.utime(entry, ns=(0, random.randrange(1 << 61)), follow_symlinks=False)),
            (3, lambda: os.setxattr(either, name, random.randbytes(random.randrange(50)))),
            (2, lambda: os.removexattr(either, name)),
            (1, lambda: os.setxattr(file, "security.capability", CAPABILITY)),
            (3, lambda: attempt("setfacl", pick(["-mu:7:rw", "-md:g:8:rx", "-b"]), either)),
            (2, lambda: protect(pick([file, file, below]), pick([0, 0, IMMUTABLE, APPEND_ONLY]))),
        ]
    weights, actions = zip(*operations)
    try:
        random.choices(actions, weights)[0]()
    except OSError as error:
        if error.errno not in EXPECTED:
            raise


def data_ranges(file):
    end = 0
    try:
        while True:
            start = os.lseek(file, end, os.SEEK_DATA)
            yield start, (end := os.lseek(file, start, os.SEEK_HOLE))
    except OSError as error:
        if error.errno != errno.ENXIO:
            raise


def describe(top):
    for path, mode in walk(top):
        flags, ranges, status = array.array("l", [0]), None, os.lstat(path)
        if stat.S_ISREG(mode) or stat.S_ISDIR(mode):
            with opened(path) as file:
                fcntl.ioctl(file, GET_FLAGS, flags)
                ranges = stat.S_ISREG(mode) and list(data_ranges(file))
        yield path.removeprefix(top), status.st_nlink, status.st_mtime_ns, flags[0], ranges


match sys.argv[1:]:
    case ["change", directory, seed, count]:
        random.seed(seed)
        for _ in range(int(count)):
            change(directory)
    case ["compare", first, second]:
        for one, other in zip(describe(first), describe(second), strict=True):
            assert one == other, (one, other)
    case _:
        sys.exit(__doc__)
