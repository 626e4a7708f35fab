# shellcheck shell=bash
# Three volume managers are restored from copies of different times. The first also has a backup schedule.
export HOLDFAST_VOLMGR=127.0.0.1,127.0.0.2,127.0.0.3

serve() {
    holdfast volmgr serve --dir "v$1" --listen "127.0.0.$1:7400" --volmgr $HOLDFAST_VOLMGR "${@:2}"
    pid[$1]=$!
}

# has_backups NUMBER: only two are kept, and the older has at least this number.
has_backups() {
    local files=(backups/volmgr-*.backup)
    local number=${files[0]##*-}
    [ ${#files[@]} = 2 ] && [ "${number%.backup}" -ge "$1" ]
}

touch backups
holdfast volmgr format --open --dir v1
serve 1 --backup-dir backups --backup-interval 1s --backup-keep 2
await problem duty_failed 'scheduled backup'
rm backups
for n in 2 3; do
    holdfast volmgr format --open --dir v$n --join
    serve $n
done
holdfast volmgr add
await has_backups 2
await is_healthy

echo precious > notes
refused 'not a backup of this cluster' holdfast volmgr backup notes
holdfast volmgr backup whole
head -c -1 whole > short
refused damaged holdfast volmgr restore short --dir new --yes
[ ! -e new ]
stop "${pid[@]}"
refused 'neither empty' holdfast volmgr restore whole --dir . --yes
holdfast volmgr format --open --dir other
refused 'belongs to cluster' holdfast volmgr restore whole --dir other --yes

# The third keeps entries that the others forget, and the others then reach a later term.
mkdir copies
cp -a v1 v2 copies
serve 1
serve 3
for minutes in 11 12 13; do await holdfast cluster set --grace ${minutes}m; done
stop "${pid[1]}" "${pid[3]}"
rm -r v1 v2
mv copies/* .
for _ in 1 2; do
    stop_all 2> /dev/null || true
    serve 1
    serve 2
    await holdfast cluster set --grace 6m
done
serve 3
await problem volmgr_not_following '127.0.0.3.*holdfast volmgr replace 3'

stop "${pid[3]}"
rm -r v3
holdfast volmgr format --open --dir v3 --join
serve 3
holdfast volmgr replace 3 --by "$(query '.[] | select(.part == "waiting") | .id' volmgr list)"
await is_healthy
stop_all

# A backup is restored at another address, and the original returns. Neither is told of the other.
holdfast volmgr serve --dir other
await query 'length == 1' volmgr list
holdfast volmgr backup single
stop_all
holdfast volmgr restore single --dir moved --yes
holdfast volmgr serve --dir moved --listen 127.0.0.4:7400
await query 'all(.problems[]; .kind != "open_cluster")' status --volmgr 127.0.0.4
refused fenced timeout 60 holdfast volmgr serve --dir other
query 'length == 1' volmgr list --volmgr 127.0.0.4
stop_all
