# shellcheck shell=bash
# A cluster at 10.77.0.100, and numbered clients, each in a network namespace on one switch. The mount of client N is `mN`.
# The suite `cache_groups` and its benchmark source this in a network and a mount namespace of their own.
export HOLDFAST_VOLMGR=10.77.0.100:7400 HOLDFAST_CREDENTIAL=$PWD/cluster/volmgr/admin.pem
declare -A mounts
ip link add switch type bridge
ip address add 10.77.0.99/24 dev switch
ip link set switch up

# eventually SECONDS COMMAND...
eventually() {
    local - deadline=$((SECONDS + $1))
    set +x
    until "${@:2}" > /dev/null 2>&1; do
        [ $SECONDS -lt $deadline ] || { "${@:2}"; return; }
        sleep 0.3
    done
}

# query FILTER COMMAND...: applies a jq filter to the command's JSON. Fails if the result is false or empty.
query() { holdfast "${@:2}" --json | jq -e "$1"; }
on() { nsenter --net="/run/netns/h$1" "${@:2}"; }
unplug() { ip link set "port$1" nomaster; }
plug() { ip link set "port$1" master switch up; }

add_host() {
    ip netns add "h$1"
    ip link add "port$1" type veth peer name eth0 netns "h$1"
    ip -n "h$1" address add "10.77.0.$1/24" dev eth0
    ip -n "h$1" link set lo up
    ip -n "h$1" link set eth0 up
    plug "$1"
}

# serve OPTION...: starts the cluster, and mounts its volume at `writer` on the cluster's host.
serve() {
    add_host 100
    HOLDFAST_CREDENTIAL='' nsenter --net=/run/netns/h100 holdfast up --dir cluster --listen "$HOLDFAST_VOLMGR" \
        --remote-clients --mount writer "$@" > cluster.out &
    servers=$!
    eventually 120 mountpoint writer
}

# start N OPTIONS: mounts the volume on a client, with the credential `cN.pem`.
start() {
    [ -e "/run/netns/h$1" ] || add_host "$1"
    [ -e "c$1.pem" ] || holdfast credential create "c$1" --volume demo --cache-groups > /dev/null
    mkdir -p "m$1"
    nsenter --net="/run/netns/h$1" holdfast mount "$HOLDFAST_VOLMGR/demo" "m$1" --foreground \
        -o "credential=c$1.pem,cache_dir=ssd$1,$2" > /dev/null &
    mounts[$1]=$!
    eventually 120 mountpoint "m$1"
}

stop() {
    umount "m$1"
    wait "${mounts[$1]}"
    unset "mounts[$1]"
}

stop_all() {
    local client
    for client in "${!mounts[@]}"; do stop "$client"; done
    kill "$servers"
    wait "$servers"
}

# signal NAME N: to the processes of a mount.
signal() { pkill "-$1" --ns "${mounts[$2]}" --nslist net --exact holdfast; }
# corrupt N: overwrites the checksums in each file of a member's cache.
corrupt() { find "ssd$1/" -type f -size +256k -exec dd if=/dev/urandom of={} bs=16k count=1 seek=15 conv=notrunc status=none \;; }
# is_whole COUNT: whether so many members know of each other, and have no trouble.
is_whole() { query "[.[].cache_group | select(.members == $1 and .trouble == null)] | length == $1" client list demo; }
# The bytes that have left the cluster's host, with the headers of all protocols.
sent_bytes() { ip -json -stats link show port100 | jq '.[0].stats64.rx.bytes'; }

# together CLIENTS COMMAND...: runs a command in the mounts of several clients at once.
together() {
    local client jobs=()
    for client in $1; do
        (cd "m$client" && "${@:2}") &
        jobs+=($!)
    done
    for client in "${jobs[@]}"; do wait "$client" || return; done
}

# publish NAME SIZE: writes a random file, and keeps a copy in `originals`.
publish() {
    mkdir -p originals
    head -c "$2" /dev/urandom > "originals/$1"
    dd if="originals/$1" of="writer/$1" bs=1M conv=fsync status=none
}

# compare CLIENTS NAME
compare() { together "$1" cmp "$2" "$PWD/originals/$2"; }

# is_sent_once CLIENTS: whether a new file leaves the cluster once while they all read it. On a busy host a member may be avoided.
is_sent_once() {
    local name=new$RANDOM before
    publish "$name" 12M
    before=$(sent_bytes)
    compare "$1" "$name" || exit
    [ $(($(sent_bytes) - before)) -lt $((12 * 1024 * 1024 * 12 / 10)) ]
}
