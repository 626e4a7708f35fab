# shellcheck shell=bash
# Precedes each script of the suite `mirror`, after the manual's prelude. Sites a and b are clusters on loopback addresses.
set -o pipefail
PATH=$PWD:$PATH
printf '127.0.0.2 a\n127.0.0.3 b\n' >> /etc/hosts
export HOLDFAST_VOLMGR=a

# site NAME: starts its cluster, or starts it again. $! is its process.
site() {
    holdfast up --dir "/srv/$1" --listen "$1:7400" --no-mount --metanodes 1
}

attach() {
    mkdir "/mnt/$1"
    holdfast mount "$1/demo" "/mnt/$1"
}

await() {
    local deadline=$((SECONDS + 120))
    until "$@" > /dev/null; do
        [ $SECONDS -lt $deadline ]
        sleep 0.4
    done
}

tree() {
    python3 -B "$SUITE/tree.py" "$@"
}

# rsync does not notice surplus hard links, holes or chattr flags.
same() {
    rsync -naHAXci --delete --modify-window=-1 "$1/" "$2/" | diff /dev/null -
    tree compare "$1" "$2"
}

# refused WORDS COMMAND...
refused() {
    if "${@:2}" 2> refusal; then return 1; fi
    grep -v '^+' refusal | tee /dev/stderr | grep -F -- "$1" > /dev/null
}

# scribble FILE MIB [OFFSET_MIB]
scribble() {
    dd if=/dev/urandom of="$1" bs=1M count="$2" seek="${3:-0}" conv=notrunc status=none
}

# The usage in `volume show` lags behind a round.
has_same_usage() {
    query ".used_bytes == $(du -sB1 --files0-from=<(find /mnt/a -type f -print0) -c | tail -1 | cut -f1)" volume show demo --volmgr b
}

round() {
    query .sent_bytes replication run "${1:-demo}" --once
}
