# shellcheck shell=bash
# The kernel's clients use both servers, and the NFS server fails over. It changes kernel settings, so it runs only in a guest.
# shellcheck source=/dev/null
. scripts/common.sh

has_booted_or_ended() { [ -s /srv/device ] || ! kill -0 "$server"; }

boot() {
    rm -f /srv/device
    unshare --net --mount bash scripts/server.sh &> /var/log/server.log 3>&- 4>&- 5<&- 6>&- &
    server=$!
    await ip link set port up
    ip route add 10.0.0.1 dev port src 10.0.0.2
    await has_booted_or_ended
    [ -s /srv/device ]
}

# The link goes first, so that the host cannot answer with errors.
power_off() {
    ip link delete port
    kill "$server"
    wait "$server" || true
}

has() { [ "$(cat "$1")" = "$2" ]; }

# exchange THROUGH_CLIENT THROUGH_MOUNT
exchange() {
    mkdir -p "$1/a/b"
    cp /srv/random "$1/a/b/new"
    mv "$1/a/b/new" "$1/a/b/file"
    cmp /srv/random "$2/a/b/file"
    mkdir "$2/many"
    (set +x && touch "$2"/many/{1..150})
    diff <(ls "$1/many") <(ls "$2/many")
    for text in old new 'longer text' cut; do
        echo "$text" > "$2/changing"
        has "$1/changing" "$text"
        has "$1/changing" "$text"
    done
}

is_locked() { holdfast lock list demo | grep 'fcntl exclusive'; }

fail_over() {
    local three=/mnt/3/nfs3 four=/mnt/4/nfs4 device writer
    boot
    mount.nfs 10.0.0.1:/mnt/share /mnt/3 -o vers=3,nolock
    mount.nfs 10.0.0.1:/ /mnt/4 -o vers=4.2
    exchange "$three" /mnt/other/nfs3
    exchange "$four" /mnt/other/nfs4
    create_acl_files /mnt/other
    enforces_acls /mnt/3
    enforces_acls /mnt/4
    holdfast snapshot create demo/nfs4 past

    exec 3> "$three/open" 4> "$four/locked" 5< "$four/.snapshots/past/a"
    flock 4
    is_locked
    # Closing any descriptor of a file syncs it, so only tee has these.
    exec 6> >(exec tee "$three/unsynced" "$four/unsynced" /srv/written > /dev/null)
    writer=$!
    echo unsynced >&6
    await has /srv/written unsynced
    echo before >&3
    echo before >&4
    dd if=/srv/random of="$four/synced" bs=64k oflag=sync
    device=$(< /srv/device)
    power_off
    # It takes the lowest free device number, which shifts those of the next host.
    mount -t tmpfs tmpfs "$(mktemp -d)"
    boot
    [ "$(< /srv/device)" != "$device" ]

    echo after >&3
    echo after >&4
    cmp /srv/random /dev/fd/5/b/file
    is_locked
    exec 3>&- 4>&- 5<&- 6>&-
    wait "$writer"
    has /mnt/other/nfs3/unsynced unsynced
    has /mnt/other/nfs4/unsynced unsynced
    has /mnt/other/nfs3/open $'before\nafter'
    has /mnt/other/nfs4/locked $'before\nafter'
    cmp /srv/random /mnt/other/nfs4/synced
    umount /mnt/3 /mnt/4
    power_off
}

# Starting a program is slow here, and waiting is fast.
export PAUSE=1
# NFS clients would wait forever.
{ sleep 600 && tail -n 20 /var/log/*.log && poweroff -nf; } &
# Modules for processor features that the guest lacks do not load.
xargs -n 1 insmod < modules || true
mkdir -p /mnt/{3,4,smb} /var/lib /srv/cluster
mount -t tmpfs -o size=64G tmpfs /srv/cluster
ln -s /run /var/run
echo '_rpc:x:100:65534::/:' >> /etc/passwd
echo '127.0.0.1 localhost guest' > /etc/hosts
ip link set lo up
ip address add 10.0.0.2/32 dev lo
head -c 1048576 /dev/urandom > /srv/random
start_cluster 10.0.0.2
holdfast volume create state

fail_over

ip address add 10.0.0.1/32 dev lo
mount_share
start_samba
mount -t cifs //10.0.0.1/share /mnt/smb -o username=alice,password=secret,actimeo=0
exchange /mnt/smb/smb /mnt/other/smb
umount /mnt/smb
