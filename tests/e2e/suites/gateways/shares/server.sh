# shellcheck shell=bash
# The NFS server's host within the guest, in network and mount namespaces of its own.
# shellcheck source=/dev/null
. scripts/common.sh
trap 'kill -KILL $(jobs -p)' EXIT

ip link add eth0 type veth peer name port netns 1
ip address add 10.0.0.1/24 dev eth0
ip link set eth0 up
ip link set lo up
mount -t tmpfs tmpfs /run
mount -t tmpfs tmpfs /var/lib

# attach SOURCE DIRECTORY: the key ends the session of the previous host, and so frees its locks.
attach() {
    mkdir -p "$2"
    # The nodes of the cluster listen on loopback.
    nsenter --target 1 --net holdfast mount --foreground "10.0.0.2/$1" "$2" -o "dirsync,retry=1m,client_key=nfs-$1" &
    await mountpoint -q "$2"
}
attach demo /mnt/share
attach state /var/lib/nfs/nfsdcld
start_rpcbind
start_nfsd
stat -c %d /mnt/share > /srv/device
wait
