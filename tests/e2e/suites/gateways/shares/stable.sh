# shellcheck shell=bash
# The kernel's NFS server asks for durability with each write, and not when it opens the file.
start_cluster 10.0.0.1
holdfast mount -v --foreground 10.0.0.1/demo /mnt/share -o client_key=server &> /var/log/mount.log &
await grep -q 'is mounted at' /var/log/mount.log
# shellcheck disable=SC2046 # the keeper and its worker
python3 - $! $(pgrep -P $! -f '^holdfast mount --worker') <<'END'
import contextlib, os, signal, sys
file = os.open("/mnt/share/file", os.O_CREAT | os.O_WRONLY | os.O_DIRECT)
os.pwritev(file, [b"stable"], 0, os.RWF_DSYNC)
for process in sys.argv[1:]:
    # The worker dies with its keeper.
    with contextlib.suppress(ProcessLookupError):
        os.kill(int(process), signal.SIGKILL)
END
mkdir /mnt/next
holdfast mount 10.0.0.1/demo /mnt/next -o client_key=server
[ "$(cat /mnt/next/file)" = stable ]
