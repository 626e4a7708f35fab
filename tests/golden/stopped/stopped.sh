#!/bin/bash
# A cluster in ./golden whose volumes 'created' and 'removed' have stopped at a log entry: release 08d2674 panics when a snapshot
# has to save a name of 85 CJK characters.
#   stopped.sh fill     creates it with that release, and kills it
#   stopped.sh check    starts it, and checks that nothing is lost
set -euo pipefail
trap 'echo "line $LINENO failed: $BASH_COMMAND" >&2' ERR
long=$(printf '\346\226\207%.0s' {1..85})

start() {
    : > up.json
    holdfast up --dir golden/data --no-mount --volume created --code 2+1 --datanodes 3 --separate-processes --json > up.json &
    cluster=$!
    until grep -q '"ready"' up.json; do kill -0 "$cluster"; sleep 0.2; done
}

# The key ends the session of the mount that was killed.
mount_volume() {
    mkdir -p "/mnt/$1"
    holdfast mount "127.0.0.1/$1" "/mnt/$1" -o retry=1min,client_key=golden
}

fill() {
    mkdir golden
    start
    holdfast volume create removed --code 2+1
    for volume in created removed; do
        mount_volume $volume
        seq 30000 > /mnt/$volume/before
        if [ $volume = removed ]; then echo long > "/mnt/removed/$long"; fi
        holdfast snapshot create $volume first
        seq 20000 | dd of=/mnt/$volume/after bs=1M iflag=fullblock conv=fsync status=none
    done
    touch "/mnt/created/$long" &
    rm "/mnt/removed/$long" &
    until [ "$(holdfast status --json | jq '[.problems[] | select(.kind == "failed_entry")] | length')" = 2 ]; do sleep 0.2; done
    # shellcheck disable=SC2046 # one word for each process
    kill -KILL "$cluster" $(cat golden/data/run/*.pid)
    wait "$cluster" || true
}

check() {
    start
    for volume in created removed; do
        mount_volume $volume
        for top in /mnt/$volume{,/.snapshots/first}; do seq 30000 | cmp - "$top/before"; done
        seq 20000 | cmp - /mnt/$volume/after
    done
    # Both entries were committed.
    [ "$(ls /mnt/created)" = "$(printf '%s\n' after before "$long")" ]
    [ "$(ls /mnt/created/.snapshots/first)" = before ]
    [ "$(ls /mnt/removed)" = "$(printf '%s\n' after before)" ]
    [ "$(cat "/mnt/removed/.snapshots/first/$long")" = long ]
    for volume in created removed; do
        echo new > "/mnt/$volume/$long"
        umount /mnt/$volume
        holdfast fsck $volume --verify-data
    done
    holdfast status --json > status.json || true
    jq -e 'all(.problems[]; .kind != "failed_entry")' status.json
    kill "$cluster"
    wait "$cluster"
}

export LC_ALL=C
"$1"
