# shellcheck shell=bash
# Precedes each script of this suite.
export LC_ALL=C

eventually() {
    for _ in $(seq 300); do
        "$@" && return
        sleep 0.1
    done
    return 1
}

# refused MESSAGE COMMAND...
refused() {
    local output
    output=$("${@:2}" 2>&1) && return 1
    [[ $output == *"$1"* ]]
}

bind() {
    touch "$2"
    mount --bind "$1" "$2"
}

used_mib() {
    df -BM --output=used "$1" | tr -dc 0-9
}

uses_at_most() {
    [ "$(used_mib "$1")" -le "$2" ]
}

# Waits until the leader has freed a file that was deleted after all others.
await_reaping() {
    local before
    before=$(used_mib "$1")
    dd if=/dev/urandom of="$1/marker" bs=1M count=3 conv=fsync status=none
    rm "$1/marker"
    eventually uses_at_most "$1" "$((before + 1))"
}
