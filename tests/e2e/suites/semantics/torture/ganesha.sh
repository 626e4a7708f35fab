# shellcheck shell=bash
# NFS-Ganesha exports the volume, and libnfs writes and reads. The server's handles outlive the kernel's caches.
# The shipped file gets this test's directories and network. Without NFSv3, it needs no rpcbind.
sed -e "s|/mnt/share|$PWD|; s|/var/lib/nfs/ganesha|$LOCAL|; s|10.0.0.0/24|127.0.0.1|; s|Protocols = 3, 4|Protocols = 4|" \
    "$(dirname "${BASH_SOURCE[0]}")/../../../../../deploy/shares/ganesha.conf" > "$LOCAL/config"
url() { echo "nfs://127.0.0.1/share/$1?version=4"; }
ganesha.nfsd -F -f "$LOCAL/config" -L "$LOCAL/log" -p "$LOCAL/pid" > /dev/null 2>&1 &
server=$!
trap 'kill $server; wait' EXIT
mkdir -p a/b
chmod 777 a/b
until nfs-ls "$(url a)" 2> /dev/null && grep -q 'NOT IN GRACE' "$LOCAL/log"; do kill -0 $server; sleep 0.2; done
head -c 3000 /dev/urandom > "$LOCAL/small"
head -c 20M /dev/urandom > a/b/large
nfs-cp "$LOCAL/small" "$(url a/b/small)"
cmp "$LOCAL/small" a/b/small
for file in large small large; do
    echo 2 > /proc/sys/vm/drop_caches
    nfs-cat "$(url a/b/$file)" > "$LOCAL/read"
    cmp "$LOCAL/read" a/b/$file
done
