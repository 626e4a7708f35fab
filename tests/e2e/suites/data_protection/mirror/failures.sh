# shellcheck shell=bash
site a
source_pid=$!
site b
receiver=$!
attach a
attach b
mkdir /mnt/a/tree
tree change /mnt/a/tree "$SEED" 60
truncate -s 24M /mnt/a/image
holdfast replication create demo b/demo
round

# interrupt FILE: starts a slow round with 24 MiB for this file, and waits until the replica has stored 4 of them.
# The firewall knows the sender by its group.
interrupt() {
    holdfast snapshot create demo "before-$1"
    shown=/mnt/a/.snapshots/before-$1
    await has_same_usage
    local used
    used=$(query .used_bytes volume show demo --volmgr b)
    tree change /mnt/a/tree "$SEED-$1" 15
    scribble "/mnt/a/$1" 24
    holdfast replication create demo b/demo --rate 512K --every 1h
    setpriv --regid 77 --clear-groups holdfast replication run demo --json > rounds &
    sender=$!
    await query ".used_bytes > $used + 4 * 1048576" volume show demo --volmgr b
    holdfast replication create demo b/demo --rate none
}

finish() {
    await test -s rounds
    stop $sender
    same /mnt/a /mnt/b
}

has_only_its_mount() {
    query 'length == 1' client list demo --volmgr "$1"
}

# The sender dies while it updates a file.
interrupt image
kill -9 $sender
same "$shown" /mnt/b
touch /mnt/a/later
[ "$(round)" -lt $((24 << 20)) ]
same /mnt/a /mnt/b

# The link fails for longer than a session lasts, while a file is created.
if [ -v HOLDFAST_TEST_WHOLE ]; then
    interrupt link
    nft 'table ip link { chain out { type filter hook output priority 0; meta skgid 77 drop; }; }'
    await has_only_its_mount b
    same "$shown" /mnt/b
    nft delete table ip link
    finish
    jq -e '.sent_bytes < 24 * 1048576' rounds
fi

# The sender is stopped during the comparison, or it might finish.
interrupt receiver
kill -9 $receiver
kill -STOP $sender
wait $receiver || true
site b
same "$shown" /mnt/b
kill -CONT $sender
finish

# Promotion fences a running sender.
interrupt promotion
holdfast replication promote b/demo --yes --force
await query '.[0].error // "" | contains("promoted")' replication list demo
same "$shown" /mnt/b
touch /mnt/b/writable
stop $sender
await query 'length == 1' snapshot list demo --volmgr b

# The lag is known without a sender, even after a restart.
holdfast replication create demo b/demo --max-lag 1s --yes
holdfast umount /mnt/a
stop $source_pid
holdfast up --dir /srv/a --listen a:7400 --no-mount --metrics 127.0.0.1:9100 --open-metrics
source_pid=$!
set +o pipefail
for name in a b; do
    await query '.replications[0].late and any(.problems[]; .kind == "replication_late")' status --volmgr $name
done
has_lag() {
    curl -s --noproxy '*' 127.0.0.1:9100/metrics | grep '^holdfast_replication_lag_seconds{.*peer="b/demo".*} [1-9]'
}
await has_lag
set -o pipefail

# The first site is lost in the middle of a round, together with the sender.
holdfast mount a/demo /mnt/a
round
same /mnt/a /mnt/b
listing() { (cd "$1" && find . -type f -print0 | sort -z | xargs -0 cksum); }
listing /mnt/a > expected
interrupt loss
holdfast umount /mnt/a
kill -9 $sender $source_pid
holdfast replication promote b/demo --yes --force
listing /mnt/b | cmp - expected
