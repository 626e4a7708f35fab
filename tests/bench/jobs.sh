#!/usr/bin/env bash
# Times the commands that process a whole tree, each beside the tool that does the same on a local file system.
# usage: jobs.sh HOLDFAST DIRECTORY FILES [GROUP...]
# FILES is a number of small files, or 1 for one file of 2 GiB. It needs root, minio, restic, rclone, rsync and jq.
# Keep the default order of the groups: data that a clone shares does not move to a store.
set -euo pipefail
if [ "${1:-}" != --inside ]; then exec unshare --net --mount "$0" --inside "$@"; fi
binary=$(realpath "$2") work=$(mktemp -d "$(realpath "$3")/jobs.XXXXXX") files_count=$4
groups=("${@:5}")
[ ${#groups[@]} -gt 0 ] || groups=(backups store replication import objects trees)
# rclone cannot use it.
unset AWS_CA_BUNDLE
key=benchmark-key
export HOME=$work RESTIC_PASSWORD=$key RESTIC_REPOSITORY=$work/repository
export {HOLDFAST_S3,HOLDFAST_SOURCE,HOLDFAST_STORE,RCLONE_S3}_{ACCESS_KEY_ID,SECRET_ACCESS_KEY}=$key
export RCLONE_CONFIG_{OWN,MINIO}_TYPE=s3 RCLONE_S3_PROVIDER=Other RCLONE_TRANSFERS=32 RCLONE_QUIET=true
export RCLONE_CONFIG_OWN_ENDPOINT=http://127.0.0.1:9000 RCLONE_CONFIG_MINIO_ENDPOINT=http://127.0.0.1:9100
export MINIO_ROOT_{USER,PASSWORD}=$key MINIO_STORAGE_CLASS_STANDARD=EC:2 MINIO_CI_CD=1 MINIO_{UPDATE,BROWSER}=off

cd "$work"
mkdir bin mount source
ln -s "$binary" bin/holdfast
PATH=$work/bin:$PATH
servers=()
trap 'umount -l mount 2>/dev/null || true; kill "${servers[@]}"; wait; rm -rf "$work"' EXIT

# Prints the seconds of a command and of a final sync, and its peak memory.
timed() {
    /usr/bin/time -o time -f '%e s, %M KiB' timeout 30m bash -eo pipefail -c "$1; sync -f ." >output 2>&1 || { cat output >&2; exit 1; }
    cat time
}

# row TITLE COMMAND [TOOL COMMAND]...
row() {
    local line
    line="$1: $(timed "$2")"
    shift 2
    while [ $# -gt 0 ]; do
        line+="; $1: $(timed "$2")"
        shift 2
    done
    echo "$line"
}

backups() {
    restic init --quiet
    mkdir untarred
    holdfast volume create restored >/dev/null
    row backup 'holdfast backup create demo first --output own.tar' tar 'tar -cf plain.tar source' restic 'restic backup source'
    row verify 'holdfast backup verify own.tar' restic 'restic check --read-data'
    row restore 'holdfast backup restore restored own.tar' tar 'tar -xf plain.tar -C untarred' restic 'restic restore latest --target fetched'
    rm -r own.tar plain.tar repository untarred fetched
}

replication() {
    { holdfast volume create standby && holdfast replication create demo 127.0.0.1/standby; } >/dev/null
    row replication 'holdfast replication run demo --once' rsync 'rsync -a source/ synced'
    rm -r synced
}

trees() {
    row fsck 'holdfast fsck demo'
    row du 'holdfast du -s :/demo' du 'du -s source'
    row clone 'holdfast clone demo/source demo/copy' 'cp -al' 'cp -al source linked'
    holdfast snapshot create demo/copy whole >/dev/null
    row rm 'holdfast rm -r :/demo/copy/0' 'rm -r' 'rm -r linked'
    row rollback 'holdfast snapshot rollback demo/copy whole --yes'
}

import() {
    rclone mkdir own:copied
    row import 'holdfast s3 import http://127.0.0.1:9000/demo imported' rclone 'rclone copy --s3-no-check-bucket --disable copy own:demo own:copied'
}

objects() {
    rclone mkdir own:objects
    rclone mkdir minio:objects
    row 'S3 upload' 'rclone copy source own:objects/a' MinIO 'rclone copy source minio:objects/a'
    row 'S3 listing' 'rclone size --fast-list own:objects' MinIO 'rclone size --fast-list minio:objects'
    row 'S3 copy' 'rclone copy own:objects/a own:objects/b' MinIO 'rclone copy minio:objects/a minio:objects/b'
}

# Moves the files to a class, and waits until the other one is empty.
move_to() {
    holdfast storage set demo/source --class "$1"
    until holdfast class list demo --json | jq -e "all(.name == \"$1\" or .logical_bytes == 0)"; do sleep 0.2; done
}
export -f move_to

store() {
    rclone mkdir minio:cold
    holdfast snapshot delete demo first --yes >/dev/null
    holdfast store add cold http://127.0.0.1:9100/cold/own --volume demo --after 30d --allow-plaintext --gather 1s >/dev/null
    row 'to a store' 'move_to cold' rclone 'rclone copy source minio:cold/plain'
    row 'from a store' 'move_to standard' rclone 'rclone copy minio:cold/plain returned'
}

ip link set lo up
holdfast up --dir cluster --no-mount --open --separate-processes --s3 127.0.0.1:9000 >cluster.log 2>&1 &
servers+=($!)
minio server --address 127.0.0.1:9100 "$work/minio{1...6}" >minio.log 2>&1 &
servers+=($!)
python3 - "$files_count" <<'PYTHON'
import os, sys
count = int(sys.argv[1])
for number in range(count):
    os.makedirs(directory := f"source/0/{number // 5000}/{number // 100}", exist_ok=True)
    with open(f"{directory}/{number}", "wb") as file:
        file.writelines(map(os.urandom, [1 << 20] * 2048 if count == 1 else [500 + number * 37 % 7000]))
PYTHON
timeout 60 sh -c 'until holdfast mount -o asyncdirs 127.0.0.1/demo mount 2>/dev/null; do sleep 0.3; done'
tar -c source | tar -x -C mount
holdfast umount mount >/dev/null
holdfast snapshot create demo first >/dev/null
sync -f .
for group in "${groups[@]}"; do "$group"; done
