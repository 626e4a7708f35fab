# shellcheck shell=bash
site a
site b
attach a
attach b
mkdir /mnt/a/tree
tree change /mnt/a/tree "$SEED" 30

# kill_sender FILE: kills a slow round with 24 MiB for this file, when the replica has stored 4 MiB.
kill_sender() {
    local used
    used=$(query .used_bytes volume show demo --volmgr b)
    scribble "/mnt/a/$1" 24
    holdfast replication create demo b/demo --rate 512K
    env holdfast replication run demo --once &
    await query ".used_bytes > $used + 4 * 1048576" volume show demo --volmgr b
    query 'map(select(.origin)) | last | any(.holds[]; .tag == "replication")' snapshot list demo
    holdfast replication create demo b/demo --rate none
    kill -9 $!
}

# The replica stays empty until its first round is complete.
kill_sender first
[ -z "$(ls -A /mnt/b)" ]
round
same /mnt/a /mnt/b

# The promotion dies after it has fenced senders, while it waits for the session of the dead one.
holdfast snapshot create demo shown
await has_same_usage
kill_sender second
env holdfast replication promote b/demo --yes --force &
refused promoted holdfast replication run demo --once
kill -9 $!
refused Read-only touch /mnt/b/writable
same /mnt/a/.snapshots/shown /mnt/b
holdfast replication promote b/demo --yes --force
same /mnt/a/.snapshots/shown /mnt/b
touch /mnt/b/writable
