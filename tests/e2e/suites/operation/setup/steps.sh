# shellcheck shell=bash
# The steps of the suite `setup`. They run on host 1; $ROOTS lists /proc/PID/root of each host.
set -x
read -ra roots <<< "- ${ROOTS:?}"
list=10.0.0.1,10.0.0.2,10.0.0.3
server=(holdfast setup server --volmgr "$list" /srv/disk1 /srv/disk2)
client=(holdfast setup client "$list/photos")

on() { nsenter --mount --net --target "${roots[$1]//[^0-9]/}" env -C /srv/home "${@:2}"; }

# refused WORDS COMMAND...
refused() {
    local code=0
    "${@:2}" &> refusal || code=$?
    cat refusal >&2
    [ $code = 1 ] && grep -qF -- "$1" refusal
}

# query FILTER COMMAND...
query() {
    holdfast "${@:2}" --json > answer || true
    jq -ern "input | $1" answer || { cat answer >&2; false; }
}

is_untouched() { [ -z "$(on "$1" find /etc/holdfast /var/lib /srv/disk{1,2} -user holdfast -o -type f 2> /dev/null)" ]; }

remove_the_service_and_its_user() {
    rm /etc/systemd/system/holdfast.service /usr/lib/sysusers.d/holdfast.conf
    sed -i /^holdfast:/d /etc/{passwd,group,shadow,gshadow}
}

refusals_and_a_dry_run_change_nothing() {
    refused 'add --new' "${server[@]}"
    refused 'only for the first host' on 2 "${server[@]}" --new
    refused '/srv/home is not empty' "${server[@]}" --new /srv/home
    refused 'given twice' "${server[@]}" --new /srv/disk1/
    refused 'give the mount point' "${server[@]}" --new /srv/disk3
    refused '1, 3 or 5' holdfast setup server --new --volmgr 10.0.0.1,10.0.0.2 /srv/disk1
    on 4 "${server[@]/10.0.0.1,/10.0.0.4,}" --new --dry-run | grep 'install holdfast.service'
    on 4 test ! -e /etc/systemd/system/holdfast.service
    refused 'cannot reach' on 2 HOLDFAST_JOIN_TOKEN="$(printf hf1.%032d.%064d 0 0)" "${server[@]}"
    query '.dry_run and (.config | contains("10.0.0.1:7400"))' "${server[@]:1}" --new --dry-run
    is_untouched 1
    is_untouched 2
}

has_one_quorum() {
    query 'map(.part) | sort == ["leader", "member", "member"]' volmgr list
    query 'map(.nodes | length) == [3, 3, 3]' host list
}

repeating_changes_nothing() {
    has_one_quorum
    on 4 sh -ec 'head -c 3M /dev/urandom | tee sample > /mnt/photos/sample; sync /mnt/photos/sample'
    echo '# edited' >> /etc/holdfast/holdfast.toml
    holdfast credential list > credentials
    query '.token == null and .awaited_hosts == []' "${server[@]:1}" --new
    on 2 "${server[@]}"
    refused 'with other nodes, disks' holdfast setup server --new --volmgr $list /srv/disk1
    on 3 holdfast credential list | diff credentials -
    holdfast security token | grep -F "setup server --volmgr $list DISK"
    grep edited /etc/holdfast/holdfast.toml
    on 4 "${client[@]}" /mnt/photos/ --credential web.pem
    [ "$(on 4 grep -h /mnt/photos /etc/fstab /proc/mounts | wc -l)" = 2 ]
}

a_client_refuses_mistakes() {
    refused 'a different entry' on 4 "${client[@]}" /mnt/photos -o ro
    refused 'would hide its files' on 4 "${client[@]}" /srv/home
    refused "is for volume 'photos'" on 4 holdfast setup client $list/other /mnt/other --credential web.pem
    refused "not a client's credential" "${client[@]}" /mnt/other --credential /var/lib/holdfast/volmgr/admin.pem
    refused 'mount failed' on 4 "${client[@]}" /mnt/other -o nonsense
    refused nonsense on 4 "${client[@]}" /mnt/other -o nonsense --dry-run
    refused "no directory 'absent'" on 4 holdfast setup client $list/photos/absent /mnt/other --dry-run
    on 4 "${client[@]}" /mnt/other --dry-run
    on 4 sh -c '! grep /mnt/other /etc/fstab /proc/mounts && printf "# no newline" >> /etc/fstab'
    on 4 "${client[@]}" '/mnt/read only' -o ro
    on 4 umount '/mnt/read only'
    on 4 mount '/mnt/read only'
    refused Read-only on 4 touch '/mnt/read only/file'
    on 4 umount '/mnt/read only'
}

a_second_credential_serves_only_its_own_mount() {
    holdfast credential create reader --volume photos --read-only
    cp -p reader.pem "${roots[4]}/srv/home"
    for _ in first again; do on 4 "${client[@]}" /mnt/reader --credential reader.pem; done
    on 4 sh -ec 'rm reader.pem; umount /mnt/reader; mount /mnt/reader; cmp web.pem /etc/holdfast/credentials/photos.pem'
    refused Read-only on 4 touch /mnt/reader/file
    on 4 umount /mnt/reader
}

a_new_disk_is_to_be_mounted_and_configured() {
    on 2 holdfast disk add --dir /var/lib/holdfast/datanode1 --disk /var/lib/bare &> added
    grep 'is it mounted' added
    grep "'disks' in /etc/holdfast/holdfast.toml" added
}

no_second_host_can_stop() {
    refused "no host 'typo'" holdfast host can-stop typo --wait
    holdfast host can-stop --wait=2m
    refused 'waiting will not change that' holdfast host can-stop 10.0.0.2 10.0.0.3 --wait=2m
    systemctl stop holdfast
    # The others may have to elect a leader first.
    until query '[.obstacles[] | select(.permanent | not).kind] == ["volmgr_quorum", "metadata_quorum", "unreadable"]' host can-stop 10.0.0.2; do
        refused holdfast: holdfast host can-stop 10.0.0.2 --wait=1s
    done
    on 4 sh -ec 'cp sample /mnt/photos/copy; sync /mnt/photos/copy; cmp sample /mnt/photos/sample'
}

# Host 1 is stopped.
a_host_without_its_state_founds_no_cluster() {
    rm -r /var/lib/holdfast
    refused '/srv/disk1 already belongs to a cluster' "${server[@]}" --new
    rm -r /etc/holdfast
    refused '/srv/disk1 is not empty' "${server[@]}" --new
    rm -r /srv/disk{1,2}
    mkdir /srv/disk{1,2}
    refused 'a cluster already runs' "${server[@]}" --new
    refused 'belongs to another cluster' env HOLDFAST_JOIN_TOKEN="$(printf hf1.%032d.%064d 0 0)" "${server[@]}"
    is_untouched 1
}

# Host 1 is empty.
a_reinstalled_host_replaces_its_former_nodes() {
    on 2 holdfast security token --roles volmgr,metanode,datanode --json | jq -r .token > invitation
    "${server[@]}" --token-file invitation | tee /dev/stderr | grep 'holdfast host remove 10.0.0.1'
    until query '[.problems[].text | select(contains("host remove 10.0.0.1"))] | length == 3' status; do sleep 0.5; done
    query '.removed | length == 3' host remove 10.0.0.1
    until holdfast status; do sleep 0.5; done
    has_one_quorum
    refused 'is online' holdfast host remove 10.0.0.1
}

# persist HOST COMMAND...: kills the command and its children a little later each time, until it succeeds.
persist() {
    local ms code
    for ((ms = 5; ; ms += 1 + ms / 8)); do
        code=0
        on "$1" timeout -s KILL "${ms}e-3" "${@:2}" > "result$1" || code=$?
        [ $code = 137 ] || return $code
        # A killed process keeps its locks until its last sync returns.
        on "$1" sh -c 'while pgrep --ns $$ --nslist net -f "^[^ ]*holdfast format"; do sleep 0.1; done'
    done
}

interrupted_setups_complete() {
    local token second
    umask 077
    persist 1 "${server[@]}" --new --json
    jq -e '.awaited_hosts == ["10.0.0.2", "10.0.0.3"]' result1
    refused 'waiting will not change that' holdfast host can-stop --wait
    token=$(query .token security token --roles volmgr,metanode,datanode --hosts 50)
    persist 2 env HOLDFAST_JOIN_TOKEN="$token" "${server[@]}" &
    second=$!
    persist 3 env HOLDFAST_JOIN_TOKEN="$token" "${server[@]}"
    wait $second
    has_one_quorum
    on 2 holdfast volume create photos
    on 3 holdfast credential create web --volume photos
    cp -p "${roots[3]}/srv/home/web.pem" "${roots[4]}/srv/home"
    on 4 "${client[@]}" /mnt/photos --credential web.pem
}

an_unlisted_host_adds_disks() {
    on 5 HOLDFAST_JOIN_TOKEN="$(query .token security token)" "${server[@]}" | grep -e --viewer
    holdfast credential create fifth --viewer
    cp -p fifth.pem "${roots[5]}/etc/holdfast/admin.pem"
    on 5 holdfast host can-stop --wait=2m
    query 'map(.nodes | length) == [3, 3, 3, 2]' host list
}

restarts_interrupt_no_writer() {
    local number writer
    holdfast volume create idle --code 2+1
    until query .asleep volume show idle; do sleep 1; done
    on 4 sh -ec 'head -c 1M /dev/urandom > sample
        until [ -e enough ]; do cp sample /mnt/photos/file; sync /mnt/photos/file; cmp sample /mnt/photos/file; sleep 0.1; done' &
    writer=$!
    for number in 1 2 3 5 1; do
        holdfast host can-stop "10.0.0.$number" --wait=2m
        on $number systemctl restart holdfast
    done
    on 4 touch enough
    wait $writer
}

a_restore_provides_an_admin_credential() {
    local single=(holdfast setup server --new --volmgr 10.0.0.1 /srv/disk1 /srv/disk2)
    "${single[@]}" | grep -e "--code 1+1"
    holdfast volume create photos --code 1+1 --failure-domain disk
    holdfast volmgr backup cluster.backup
    cp /var/lib/holdfast/volmgr/admin.pem former.pem
    systemctl stop holdfast
    rm -r /var/lib/holdfast/volmgr
    holdfast volmgr restore cluster.backup --yes
    [ "$(stat -c %U:%a /var/lib/holdfast/volmgr/admin.pem)" = holdfast:600 ]
    systemctl start holdfast
    query 'any(.name == "admin-restored")' credential list
    query '.[0].name == "photos"' volume list --credential former.pem
    "${single[@]}"
}
