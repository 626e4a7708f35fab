#!/usr/bin/env bash
# Measures cache groups against their targets: eight clients, and the servers behind a link of 200 Mbit/s.
# usage: cache_groups.sh HOLDFAST DIRECTORY [model|alone|epochs|faults]...
# It needs root, iproute2, jq and Python.
set -euo pipefail
if [ "${1:-}" != --inside ]; then
    work=$(mktemp -d "$(realpath "$2")/groups.XXXXXX")
    trap 'rm -rf "$work"' EXIT
    unshare --net --mount --pid --fork --kill-child --mount-proc "$(realpath "$0")" --inside "$(realpath "$1")" "$work" "${@:3}"
    exit
fi
parts=("${@:4}")
[ ${#parts[@]} -gt 0 ] || parts=(model alone epochs faults)
export HOME=$3 PATH=$3/bin:$PATH TIMEFORMAT=%R
here=$(dirname "$0") all='1 2 3 4 5 6 7 8'
cd "$3"
mkdir bin
ln -s "$2" bin/holdfast
ip link set lo up
mount -t tmpfs run /run
# shellcheck source=/dev/null
. "$here/../e2e/suites/several_mounts/cache_groups/site.sh"

# measure LABEL COMMAND...
measure() {
    local before seconds
    before=$(sent_bytes)
    seconds=$({ time "${@:2}" >&3 2>&3; } 2>&1)
    echo "$1: $seconds s, and the servers sent $((($(sent_bytes) - before) >> 20)) MiB"
} 3>&1

start_all() {
    rm -rf ssd?
    for client in $all; do start "$client" "$1" 2>> mounts.log; done
    [[ $1 != *cache_group* ]] || eventually 60 is_whole 8
}
stop_clients() { for client in $all; do stop "$client"; done; }
reader() { python3 "$here/cache_groups.py" "$@"; }

model() {
    start_all cache_group=gpu
    for how in read map; do
        publish "$how" 1G
        measure "eight members, 1 GiB by $how" together "$all" reader "$how" "$how" "$PWD/originals/$how"
    done
    stop_clients
}

alone() {
    start_all cache_size=10G
    publish alone 1G
    measure "eight hosts without a group, 1 GiB by read" together "$all" reader read alone "$PWD/originals/alone"
    stop_clients
}

# Each member reads another eighth of the files in each epoch, after a new mount has emptied its memory.
epochs() {
    mkdir -p originals/set
    head -c 384M /dev/urandom | split -b 100000 -d -a 4 - originals/set/
    cp -r originals/set writer/
    sync -f writer
    # Repacking gives the data of new small files other names.
    eventually 600 query '[.chunks[].count] | add > 2000' volume show demo
    eventually 600 query '[.chunks[] | select(.wanted_shards < 6).count] | add < 20' volume show demo
    start_all cache_group=gpu,cache_size=128M
    for epoch in 1 2; do
        measure "epoch $epoch of 384 MiB, with caches of 128 MiB" together "$all" reader "epoch$epoch" set "$PWD/originals/set"
        stop_clients
        for client in $all; do start "$client" cache_group=gpu,cache_size=128M 2>> mounts.log; done
        eventually 60 is_whole 8
    done
    stop_clients
}

faults() {
    start_all cache_group=gpu
    for fault in 'true' 'corrupt 8' 'signal STOP 8' 'unplug 8' 'signal KILL 8'; do
        publish faulty 256M
        [[ $fault != corrupt* ]] || holdfast warmup m1/faulty > /dev/null
        ([[ $fault == corrupt* ]] || sleep 3; $fault) &
        measure "seven members, 256 MiB, with '$fault'" together "${all% 8}" reader pauses faulty "$PWD/originals/faulty"
        wait $!
        [[ $fault == *KILL* ]] || { signal CONT 8; plug 8; eventually 180 is_whole 8; }
    done
}

serve 2> cluster.log
on 100 tc qdisc add dev eth0 root tbf rate 200mbit burst 256k latency 100ms
for part in "${parts[@]}"; do "$part"; done
