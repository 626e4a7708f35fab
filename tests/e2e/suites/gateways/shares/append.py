"""append.py SERVER EXPORT FILE: writes and syncs each line of input through one NFSv3 handle, and then prints it."""

import ctypes
import os
import sys

nfs = ctypes.CDLL("libnfs.so.13")
nfs.nfs_init_context.restype = ctypes.c_void_p
nfs.nfs_get_error.restype = ctypes.c_char_p
client, file = ctypes.c_void_p(nfs.nfs_init_context()), ctypes.c_void_p()


def check(result: int) -> None:
    if result < 0:
        sys.exit(f"{os.strerror(-result)}: {nfs.nfs_get_error(client)}")


server, export, path = map(os.fsencode, sys.argv[1:])
check(nfs.nfs_mount(client, server, export))
check(nfs.nfs_open(client, path, os.O_RDWR, ctypes.byref(file)))
for line in sys.stdin:
    check(nfs.nfs_write(client, file, ctypes.c_uint64(len(line)), line.encode()))
    check(nfs.nfs_fsync(client, file))
    print(line, end="", flush=True)
