# shellcheck shell=bash
# Precedes each script of the suite `status`, after the manual's prelude. A node is named by its role and a digit, such as datanode2.
PATH=$PWD:$PATH
export HOLDFAST_VOLMGR=127.0.0.1:7401
declare -A pids ports=([volmgr]=740 [metanode]=741 [datanode]=742)

address() {
    echo "127.0.0.1:${ports[${1%?}]}${1: -1}"
}

id_of() {
    query ".nodes[] | select(.address == \"$(address "$1")\").id" status
}

disk_of() {
    query ".nodes[] | select(.address == \"$(address "$1")\").disks[0].id" status
}

# The cluster is open: its nodes are formatted anew, copied and exchanged, each of which would need an enrollment.

# As `systemctl start holdfast` would.
launch() {
    local name
    for name; do
        start holdfast serve --config "$name.toml"
        pids[$name]=$!
    done
}

halt() {
    local name
    for name; do stop "${pids[$name]}"; done
}

add() {
    local name join section
    for name; do
        join=() section="[${name%?}]"
        case $name in
            volmgr[2-9]) join=(--join) ;;
            datanode?) section="[$section]"$'\n'"disks = '/srv/$name-disk'" ;;
        esac
        printf "open = true\nvolmgrs = '%s'\n%s\ndir = '/srv/%s'\nlisten = '%s'\n" "$HOLDFAST_VOLMGR" "$section" "$name" "$(address "$name")" > "$name.toml"
        holdfast format --config "$name.toml" "${join[@]}" --json | jq -e ".roles[0].role == \"${name%?}\" and .token == null"
        launch "$name"
    done
}

# cluster [CODE [NODE...]]
cluster() {
    add volmgr1 metanode{1..3} datanode{1..3} "${@:2}"
    holdfast volume create demo --code "${1:-2+1}"
    mkdir /mnt/demo
    holdfast mount "$HOLDFAST_VOLMGR/demo" /mnt/demo
    write first 1
    healthy
}

# write NAME MIB
write() {
    dd if=/dev/urandom of="/mnt/demo/$1" bs=1M count="$2" conv=fsync status=none
}

# small_disk DIRECTORY SIZE
small_disk() {
    mkdir "$1"
    mount -t tmpfs -o "size=$2" disk "$1"
}

# Nothing reaches this node's port, while its own connections work.
block() {
    nft "add table inet fault; add chain inet fault in { type filter hook input priority 0; }"
    nft add rule inet fault in tcp dport "$(address "$1" | cut -d: -f2)" reject with tcp reset
}

unblock() {
    nft delete table inet fault
}

# within SECONDS FILTER: waits until the status satisfies the jq filter.
within() {
    local - deadline=$((SECONDS + $1))
    set +x
    until query "$2" status > /dev/null; do
        if [ $SECONDS -ge $deadline ]; then
            env holdfast status --duties >&2
            return 1
        fi
        sleep 0.5
    done
}

# reported NAME WORDS: within the time of the manual's row, a problem of this kind or duty has these words and the row's command.
reported() {
    local count unit command begun=$SECONDS
    read -r count unit command <<< "$(awk -F ' [|] ' -v name="| \`$1\`" '$1 == name { split($4, code, "`"); print $3, code[2] }' "$MANUAL")"
    if [ "$unit" = min ]; then count=$((count * 60)); fi
    within "$count" "any(.problems[]; (.duty // .kind) == \"$1\" and (.text | contains(\"$2\") and contains(\"'${command:?}\")))"
    echo "$1: reported after $((SECONDS - begun)) s of $count"
}

# A slow disk is tolerated, because other tests use the same one.
healthy() {
    within 150 'all(.problems[]; .grade == "healthy" or .kind == "slow_disk")'
}
