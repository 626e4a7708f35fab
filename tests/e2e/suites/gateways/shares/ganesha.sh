# shellcheck shell=bash
# libnfs sees another mount's changes, and keeps its handles when NFS-Ganesha moves to a new mount.
url() { echo "nfs://10.0.0.1/share/$1?version=$version"; }

start_cluster 10.0.0.1
mount_share
start_rpcbind
start_ganesha
server=$!

# The writer appends each line that it reads to an open file, and repeats it.
install -m 666 /dev/null /mnt/other/log
coproc writer { python3 -B "$SUITE/append.py" 10.0.0.1 /share /log; }
append() { echo "$1" >&"${writer[1]}" && read -r -u "${writer[0]}"; }
append before
device=$(stat -c %d /mnt/share)
kill -KILL $server
wait $server || true
mkdir /mnt/standby
holdfast mount 10.0.0.1/demo /mnt/standby -o dirsync
umount /mnt/share
mount --bind /mnt/standby /mnt/share
[ "$(stat -c %d /mnt/share)" != "$device" ]
start_ganesha
append after
[ "$(cat /mnt/other/log)" = $'before\nafter' ]

await grep -q 'NOT IN GRACE' /var/log/ganesha.log
echo old > small
create_acl_files /mnt/other
enforces_acls /mnt/share
for version in 3 4; do
    # The manual warns that Ganesha ignores ACLs. If this fails, revise the warning.
    [ "$(nfs-cat "$(url denied)&uid=4001&gid=4001")" = text ]

    nfs-cp small "$(url $version)"
    [ "$(stat -c %u /mnt/other/$version)" = 65534 ]
    [ "$(nfs-cat "$(url $version)")" = old ]
    echo 'longer text' > /mnt/other/$version
    [ "$(nfs-cat "$(url $version)")" = 'longer text' ]
    echo 'replacement text' > /mnt/other/new
    nfs-ls "$(url '')" | grep ' new$'
    mv /mnt/other/new /mnt/other/$version
    [ "$(nfs-cat "$(url $version)")" = 'replacement text' ]
    [[ $(nfs-ls "$(url '')") != *' new'* ]]
done
