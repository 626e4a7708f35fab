# shellcheck shell=bash
# The sender is at the destination's site, so the link carries what the source's servers send. The counter includes their own heartbeats.
for name in a b; do site $name; attach $name; done
# Repacking starts after a minute, and its reads would be counted.
holdfast pause-healing
ports=$(query '[.[].address | split(":")[1]] | join(",")' node list | tr -d '"')
nft "table ip link { counter sent {}; chain out { type filter hook output priority 0; tcp sport { $ports } counter name sent; }; }"
holdfast replication create demo b/demo

# crosses WHAT KIB
crosses() {
    holdfast sync /mnt/a
    nft reset counter ip link sent > /dev/null
    [ "$(round)" = $(($2 << 10)) ]
    local bytes
    bytes=$(nft -j list counter ip link sent | jq '.nftables[1].counter.bytes')
    echo "$1: $((bytes * 100 / ($2 << 10))) % of the changed bytes"
    [ "$bytes" -ge $(($2 << 10)) ]
    [ "$bytes" -le $((($2 << 10) * 12 / 10)) ]
}

mkdir /mnt/a/files /mnt/a/wide
head -c 25M /dev/urandom | split -d -b 256K -a 2 - /mnt/a/files/
(cd /mnt/a/wide && seq 600 | xargs touch)
scribble /mnt/a/image 16 16
crosses "first round" $((41 << 10))

for file in /mnt/a/files/*; do
    dd if=/dev/urandom of="$file" bs=64K count=1 seek=1 conv=notrunc status=none
done
crosses "100 files" 6400

for block in $(seq 0 8 1592); do
    dd if=/dev/urandom of=/mnt/a/image bs=16K count=1 seek="$block" conv=notrunc status=none
done
crosses "scattered blocks" 3200

head -c 4000K /dev/urandom | split -d -b 16K -a 3 - /mnt/a/wide/small
crosses "small files" 4000

mv /mnt/a/files /mnt/a/moved
mv /mnt/a/image /mnt/a/wide
scribble /mnt/a/wide/image 4 20
crosses "renames" 4096
same /mnt/a /mnt/b

for _ in 1 2; do
    touch /mnt/a/wide/7
    query '.files == 1' replication run demo --once
done
query '.files == 0' replication run demo --once
query 'length == 1' snapshot list demo
await query 'length == 4' snapshot list demo --volmgr b
