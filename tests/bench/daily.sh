#!/usr/bin/env bash
# Measures searches, `holdfast top` and scheduled backups against their targets.
# usage: daily.sh HOLDFAST DIRECTORY [searches|top|backups]...
# It needs root, fio and jq.
set -euo pipefail
if [ "${1:-}" != --inside ]; then
    work=$(mktemp -d "$(realpath "$2")/daily.XXXXXX")
    trap 'rm -rf "$work"' EXIT
    unshare --net --mount --pid --fork --kill-child --mount-proc "$0" --inside "$(realpath "$1")" "$work" "${@:3}"
    exit
fi
groups=("${@:4}")
[ ${#groups[@]} -gt 0 ] || groups=(top backups searches)
export HOME=$3 PATH=$3/bin:$PATH TIMEFORMAT=%R HOLDFAST_S3_{ACCESS_KEY_ID,SECRET_ACCESS_KEY}=benchmark-key
cd "$3"
chmod 755 .
mkdir bin mount
ln -s "$2" bin/holdfast
ip link set lo up
mount -t tmpfs run /run

seconds() { { time "$@" > /dev/null; } 2>&1; }
wait_for() { until "$@" > /dev/null 2>&1; do sleep 0.1; done; }
says() { holdfast "${@:2}" --json | jq -e "$1"; }
io() { fio --name io --size 64M --bs 4k --time_based --output-format json "$@"; }
repeat() { until [ -e stop ]; do "$@" > /dev/null; done; }

# beside COMMAND WORK...: runs a command while some work is repeated.
beside() {
    rm -f stop
    repeat "${@:2}" &
    "$1"
    touch stop
    wait $!
}

# fill VOLUME DOUBLINGS: makes 1,000 files of ten owners, and doubles them. The volume is left mounted.
fill() {
    holdfast volume create "$1" > /dev/null
    holdfast mount "127.0.0.1/$1" mount > /dev/null
    mkdir -p mount/tree/0
    head -c 4000000 /dev/urandom | split -b 4000 -d -a 3 - mount/tree/0/
    for owner in {0..9}; do chown "$owner" mount/tree/0/"$owner"*; done
    for level in $(seq "$2"); do
        holdfast clone "$1/tree" "$1/copy" > /dev/null
        mv mount/copy "mount/tree/$level"
    done
    remount "$1"
}

remount() {
    holdfast umount mount > /dev/null
    holdfast mount "127.0.0.1/$1" mount > /dev/null
}

latency_ms() { io --directory mount --rw write --fsync 1 --rate_iops 100 --runtime 10 | jq '.jobs[0].sync.lat_ns.percentile["99.000000"] / 1e4 | round / 100'; }

searches() {
    fill large 10
    echo "find(1) on a cold mount: $(seconds find mount/tree -uid 7) s"
    echo "holdfast find: $(seconds holdfast find mount/tree -uid 7) s"
    echo "holdfast du --by owner: $(seconds holdfast du --by owner mount/tree) s"
    echo "99th percentile of fsync: $(latency_ms) ms alone"
    echo "  $(beside latency_ms holdfast find mount/tree -uid 7) ms beside find"
    echo "  $(beside latency_ms holdfast du --by owner mount/tree) ms beside du"
    holdfast umount mount > /dev/null
}

reads_per_s() { io --directory "$1" --rw randread --direct 1 --runtime 500ms | jq '.jobs[0].read.iops'; }

# Prints the speed in a watched volume, relative to that in another one, 20 times.
compare() {
    holdfast top "$1" > /dev/null &
    sleep 11
    for _ in {1..20}; do jq -n "$(reads_per_s "$1") / $(reads_per_s "$2")"; done
    kill $!
}

touch_all() { for it in clients/*; do touch "$it/${it##*/}"; done && sleep 1; }

find_storm() {
    # shellcheck disable=SC2016 # Perl's variables
    setpriv --reuid 8 perl -e 'fork for 1..3; until (-e "stop") { open my $f, ">", "mount/job/$$" or die; close $f; unlink "mount/job/$$" }' &
    seconds wait_for says '.rows[0] | .uid == 8 and .directory == "/job"' top --by user,directory --count 1
}

top() {
    fill busy 0
    for it in one two; do mkdir $it && holdfast volume create $it && holdfast mount 127.0.0.1/$it $it; done > /dev/null
    echo "Quartiles of the relative speed of 4 KiB reads while top runs:"
    { compare one two && compare two one; } | jq -sc 'sort | [.[10, 20, 30]]'
    install -d -o 8 mount/job
    for it in clients/{1..99}; do mkdir -p "$it" && holdfast mount 127.0.0.1/busy "$it" > /dev/null; done
    echo "top names a storm among 100 clients after $(beside find_storm touch_all) s"
    for it in mount one two clients/*; do holdfast umount "$it" > /dev/null; done
}

back_up() {
    holdfast backup schedule "$1" --store vault --backup-key backup.key 2> /dev/null
    wait_for says '.[0].last_good' backup schedule "$1"
}

backups() {
    holdfast up --dir bucket --listen 127.0.0.1:7500 --no-mount --volume vault --s3 127.0.0.1:9000 > bucket.log 2>&1 &
    printf 'benchmark-key\nbenchmark-key\n' > store.key
    wait_for holdfast store add vault http://127.0.0.1:9000/vault/backups --key-file store.key
    fill small 4
    holdfast umount mount > /dev/null
    fill big 0
    head -c 1G /dev/urandom > mount/file
    holdfast umount mount > /dev/null
    for volume in small big; do
        echo "$volume: backup $(seconds back_up "$volume") s"
        wait_for says 'all(.checked_ns)' backup list --from vault
        holdfast volume create "$volume-again" > /dev/null
        echo "$volume: restore $(seconds holdfast backup restore "$volume-again" --from vault --backup "$volume" --backup-key backup.key) s"
    done
}

holdfast up --dir cluster --no-mount --separate-processes > cluster.log 2>&1 &
wait_for holdfast volume show demo
for group in "${groups[@]}"; do "$group"; done
