#!/bin/bash
# The interfaces of an open cluster: mounts, volumes, nodes and failures. See common.sh.

mount_options() {
    for option in ro rw {,no}{dev,suid,exec,atime,diratime,allow_other,inline,auto,user} relatime strictatime sync async dirsync \
        defaults default_permissions nofail _netdev users owner group user=name comment=text x-any X-any max_read=65536 \
        transport={auto,dev,uring} memory=64M metrics=127.0.0.1:7410 {,no}{asyncdirs,lazytime} acl user_xattr credential=none \
        cache_dir=/srv/cache{,\,cache_size=1G} retry=1s open_metrics zone=east client_key=key readahead=32K \
        {read,write}_limit=10M ops_limit=100 prefetch=8M flush_jobs=4 connections=2 fuse_threads=2 nonempty \
        hard soft timeout=30s {,no}{strictlocks,syncfs,idmap,symfollow}; do
        if holdfast mount -f 127.0.0.1/demo /mnt -o "$option"; then echo "option $option"; fi
    done
    for source in h/v h:7400/v/a/b a,b:1/v '[::1]:7400/v' fd00::/v h:/v :/v; do
        if holdfast mount -f "$source" /mnt; then echo "source $source"; fi
    done
}

# Flags that mount(8) and umount(8) pass to their helpers; the help does not list them.
hidden_flags() {
    for line in 'mount -t type' 'mount -s' 'mount -n' 'umount -t type' 'umount -n' 'umount -r' 'umount -v'; do
        read -ra words <<< "$line"
        if holdfast "${words[@]}" --help > /dev/null; then echo "flag $line"; fi
    done
}

# The file has every key. Its roles form a cluster of their own.
configuration() {
    cat > all.toml <<'END'
volmgrs = "127.0.0.1:7500"
metrics = "127.0.0.1:7509"
[log]
level = "warn"
dir = "/srv/log"
[volmgr]
dir = "/srv/volmgr"
listen = "127.0.0.1:7500"
backup_dir = "/srv/backups"
backup_interval = "1h"
backup_keep = 2
[metanode]
dir = "/srv/metanode"
listen = "127.0.0.1:7501"
leases = 100000
[[datanode]]
dir = "/srv/datanode"
disks = ["/srv/disk", "/srv/other"]
listen = "127.0.0.1:7502"
queue_depth = 4
io_uring = false
END
    answer format "${open[@]}" --config all.toml
    holdfast serve --config all.toml --check-config > /dev/null
    awk '/^\[/ { table = $1 " " } / = / { print "key " table $1 }' all.toml
    holdfast serve --config all.toml --json > serve.json &
    until [ "$(grep -c '"ready":true' serve.json)" = 3 ]; do kill -0 $!; sleep 0.2; done
    sed 's/^/json serve|/' serve.json
    answer 'disk add' --dir /srv/datanode --disk /srv/second --volmgr 127.0.0.1:7500
    answer 'volume create' stored --code 1+1 --failure-domain disk --volmgr 127.0.0.1:7500
    answer 'volmgr backup' cluster.backup --volmgr 127.0.0.1:7500
    kill $!
    wait $!
    answer 'metanode export' stored stored.metadata --dir /srv/metanode
    answer 'volmgr restore' cluster.backup --dry-run
    answer 'volmgr restore' cluster.backup --dir /srv/volmgr --yes
    answer 'volmgr recover' --dir /srv/volmgr --yes
    answer install --root /srv/staged
}

# A volume manager that is restored does not know the later volumes.
recovery() {
    up() {
        holdfast up "${open[@]}" --dir small --no-mount --metanodes 1 --datanodes 2 --code 1+1 --json > small.json &
        until grep -q '"ready"' small.json; do kill -0 $!; sleep 0.2; done
    }
    up
    holdfast volmgr backup small.backup > /dev/null
    local kept dropped
    kept=$(holdfast volume create kept --code 1+1 --json | number id)
    dropped=$(holdfast volume create dropped --code 1+1 --json | number id)
    kill $!
    wait $!
    rm -r small/volmgr small.json
    holdfast volmgr restore small.backup --dir small/volmgr --yes > /dev/null
    up
    until [ "$(holdfast status | grep -c 'volume adopt')" = 2 ]; do sleep 0.2; done
    answer 'volume adopt' "$kept"
    answer 'volume discard' "$dropped" --yes
    kill $!
    wait $!
    answer destroy --dir small --yes
}

# Makes the mount $1, whose metrics are on port $2, invalidate a name that the mount $3 removes. Its kernel keeps a name for under a second.
invalidate_name() {
    local attempt=0
    until scrape probe "$2" | grep 'operation="invalidate_name"' > /dev/null; do
        local directory=$1-$((attempt += 1))
        mkdir "/mnt/$1/$directory"
        touch "/mnt/$1/$directory/name"
        rm "/mnt/$3/$directory/name"
        rmdir "/mnt/$1/$directory"
    done
}

# Makes a datanode read a page of the file $1 from its disk.
read_cold() {
    local page
    for page in $(seq 0 100 2000); do
        holdfast disk list --json | grep -oE '"path":"[^"]+' | cut -d'"' -f4 |
            xargs -I@ find @ -type f -exec dd if={} iflag=nocache count=0 status=none \; || true
        dd if="$1" of=/dev/null bs=4K skip="$page" count=1 iflag=direct status=none
        if scrape probe 7409 | grep read_io_uring > /dev/null; then return; fi
    done
}

mounts() {
    mkdir /mnt/second
    answer mount 127.0.0.1/demo /mnt/second -o metrics=127.0.0.1:7410
    invalidate_name second 7410 demo
    invalidate_name demo 7409 second
    head -c 9M /dev/urandom > /mnt/second/file
    answer sync /mnt/second
    # The writer's kernel may still have the pages, and a read from them is in no metric.
    for mount in demo second; do dd if="/mnt/$mount/file" of=/dev/null bs=1M iflag=direct status=none; done
    read_cold /mnt/demo/file
    answer info /mnt/second/file
    (flock 9 && answer 'lock list' demo) 9< /mnt/second/file
    answer 'client set' demo "$(holdfast client list demo --json | number id)" --ops-limit 100000
    answer 'client list' demo
    mkdir -p /mnt/second/tree/below
    answer du /mnt/second/tree
    answer rm -r /mnt/second/tree
    exit_code rm-failed rm /mnt/second/missing
    answer stats /mnt/second --lines 1
    answer profile /mnt/second --seconds 1
    scrape mount 7410
    umount /mnt/second
    exit_code mount-failed mount 127.0.0.1/missing /mnt/second
    exit_code umount-failed umount /mnt/second
}

volumes() {
    answer 'volume create' other --code 2+1 --quota 1G --failure-domain disk
    answer 'volume set' other --quota 2G --read-limit 1G --write-limit 1G --ops-limit 100000
    answer_with '"present_shards"' 'volume show' demo
    answer 'volume list'
    answer 'volume export-metadata' other exported
    answer 'volume import-metadata' other exported --yes
    answer 'volume delete' other --yes
    answer 'blockgroup list' demo
    answer 'blockgroup show' demo 1
    answer fsck demo
    exit_code failed volume show missing
    exit_code usage volume
}

cluster() {
    answer 'node label' "$node" --zone east --rack r1
    answer 'node show' "$node"
    answer 'disk show' "$disk"
    for command in 'node list' 'disk list' 'host list' 'metanode list' 'volmgr list' 'scrub start' 'scrub status'; do
        answer "$command"
    done
    answer 'cluster set' --grace 10m --host-grace 2h --scrub-period 30d --balance off
    answer 'cluster shutdown'
    answer 'cluster shutdown' --cancel
    { holdfast host can-stop 127.0.0.1 --json || true; } | sed 's/^/json host can-stop|/'
    exit_code cannot-stop host can-stop 127.0.0.1
    answer 'task rate' 50
    answer 'disk drain' "$disk"
    answer 'task show' 1
    answer 'task list'
    answer 'task cancel' 1
    while answer status | grep '"kind":"open_slots"' > /dev/null; do sleep 0.2; done
    answer pause-healing
    answer_with '"problems":\[\{' status
    exit_code degraded status
    scrape cluster 7409
    answer resume-healing
    answer 'client evict' demo "$(holdfast client list demo --json | number id)"
}

# Two datanodes are lost, because one may hold no shard of the file. Then the metanodes hang.
failures() {
    for index in 0 1; do
        mv "holdfast-data/data-$((index + 1))" "lost-$index"
        kill -9 "$(cat "holdfast-data/run/datanode-$index.pid")" || true
    done
    answer_with '"findings":\[\{' fsck demo
    until grep -q '"died"' up.json; do sleep 0.2; done
    grep -E '"ready"|"died"' up.json | sed 's/^/json up|/'
    for index in 0 1 2; do kill -STOP "$(cat "holdfast-data/run/metanode-$index.pid")"; done
    mkdir /mnt/demo/waits &
    answer_with '"operation"' 'debug requests' /mnt/demo
}

# features.sh has a secure cluster. This script also runs with releases whose clusters are open by default.
mapfile -t open < <(holdfast up --help | grep -oE -e '--open( |$)' | tr -d ' ' | uniq)
mount_options
hidden_flags
configuration
recovery
holdfast up "${open[@]}" --mount /mnt/demo --datanodes 7 --separate-processes --metrics 127.0.0.1:7409 --json > up.json &
until grep -q '"ready"' up.json; do kill -0 $!; sleep 0.2; done
mounts
volumes
shard=$(holdfast info /mnt/demo/file --json | grep -oE '\{[^{}]*"disk":[^{}]*\}' | sed -n 1p)
node=$(number node <<< "$shard") disk=$(number disk <<< "$shard")
cluster
failures
