#!/bin/bash
# The manual's recovery from a log entry that stops all replicas.

METANODE_DIR=/srv/cluster/meta-1
export_to() { env holdfast metanode export "$1" "$2" --dir "$METANODE_DIR" "${@:3}" 2>&1; }
up() { holdfast up --dir /srv/cluster --volume other --no-mount; }
lists() {
    holdfast mount 127.0.0.1/photos /mnt/photos
    [ "$(cd /mnt/photos && echo *)" = "$1" ]
    seq 100000 | cmp - /mnt/photos/file
    holdfast fsck photos --verify-data
}

up
cluster=$!
mkdir /mnt/photos
holdfast volume create photos
holdfast mount 127.0.0.1/photos /mnt/photos
seq 100000 | dd of=/mnt/photos/file conv=fsync
stop "$cluster"
"$FAILING_ENTRY" photos /srv/cluster/meta-*
up
cluster=$!
mv /mnt/photos/file /mnt/photos/renamed &
retry query 'any(.problems[]; .kind == "failed_entry" and (.text | contains("holdfast volume recover photos --from")))' status
holdfast umount --force /mnt/photos || true
if wait $!; then exit 1; fi
export_to photos refused | grep 'in use'
cp -a --sparse=always "$METANODE_DIR" /srv/stopped

# The other volumes of these metanodes are served meanwhile.
holdfast snapshot create other
NODE=$(query '.[0].id' metanode list)
export NODE
follow docs/protect/failed-entries.md#recover-the-volume
lists file
holdfast status
mkdir /mnt/photos/later
umount /mnt/photos
stop "$cluster"

# The copy has the failing entry at the end of its log.
holdfast metanode export :/photos copy --dir /srv/stopped --json > copy.json
jq -e '.index < .last_index and (.failure | contains("version"))' copy.json
METANODE_DIR=/srv/stopped
before=$(find "$METANODE_DIR" -type f ! -name lock -exec cksum {} +)
INDEX=$(jq .index copy.json)
export INDEX
follow docs/protect/failed-entries.md#export-offline 1
cmp copy photos.metadata
for earlier in $(seq "$INDEX" -1 1); do
    if [ "$(export_to photos earlier --up-to "$earlier" --json | jq .inodes)" -lt "$(jq .inodes copy.json)" ]; then break; fi
done
[ "$earlier" -gt 1 ]
export_to other refused --up-to 999999 | grep 'only up to an index from'
export_to missing refused | grep "'other'"
[ ! -e refused ]
[ "$before" = "$(find "$METANODE_DIR" -type f ! -name lock -exec cksum {} +)" ]

up
follow docs/protect/failed-entries.md#export-offline 2
lists file
umount /mnt/photos
stop_all
