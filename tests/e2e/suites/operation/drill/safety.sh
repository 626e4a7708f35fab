#!/bin/bash
# The manual's examples for modes, quotas, the trash, snapshots, the change feed and encryption.

holdfast up --open --mount /mnt/demo

follow docs/protect/snapshots.md#take-a-snapshot
grep -x draft /mnt/demo/project/notes
follow docs/protect/snapshots.md#hold-a-snapshot
follow docs/protect/snapshots.md#list-and-delete
follow docs/protect/snapshots.md#schedules

follow docs/protect/trash.md#restore-a-tree
grep -x figures /mnt/demo/reports/2026/march
follow docs/protect/trash.md#restore-your-own-files
grep -x draft /mnt/demo/letter
# An open cluster shows any user the whole trash, unless they ask for their own files.
touch /mnt/demo/{mine,theirs}
chown 7 /mnt/demo/mine
rm /mnt/demo/{mine,theirs}
list_as_user() {
    setpriv --reuid 7 --regid 7 --clear-groups /proc/self/fd/9 trash list /mnt/demo --json "$@" 9< "$(which holdfast)"
}
list_as_user | jq -e 'any(.path == "/theirs")'
list_as_user --mine | jq -e 'map(.path) == ["/mine"]'
follow docs/protect/trash.md#limit-its-size
follow docs/protect/trash.md#empty-the-trash

follow docs/operate/quotas.md#set-a-quota
# Users who have files get rows for the default.
query 'map(select(.kind != "user" or .limit_bytes != 5368709120)) | length == 3' quota list demo
holdfast quota remove demo --default-user
follow docs/operate/quotas.md#see-your-own-quotas

follow docs/operate/rate-limits.md#limit-a-volume
query '.rate_limits.operations_per_s == 5000' volume show demo
follow docs/operate/rate-limits.md#limit-a-client
follow docs/operate/rate-limits.md#limit-a-user
query '.[0].rate_limits.write_bytes_per_s == 20971520' client list demo

mkdir -p /mnt/demo/build/objects
follow docs/operate/trees.md#count-and-remove
test ! -e /mnt/demo/build
follow docs/operate/trees.md#find-out-what-uses-the-space
follow docs/operate/trees.md#purge-unused-files
holdfast volume set demo --trash off --yes

follow docs/access/change-feed.md#watch-a-directory
follow docs/access/change-feed.md#resume
grep -F /inbox/new changes.json
follow docs/protect/audit-trail.md#send-the-trail
retry grep -F /inbox/new trail.jsonl
stop $!

follow docs/protect/backup.md#back-up
follow docs/protect/backup.md#restore
follow docs/protect/backup.md#restore-one-file-or-directory
grep -x draft /mnt/demo/part/notes
cp -a /mnt/demo/project /mnt/old
follow docs/access/nfs-import.md#copy
follow docs/access/nfs-import.md#switch-over
diff -r /mnt/old /mnt/moved
holdfast umount /mnt/moved
export RESTIC_REPOSITORY=/srv/restic RESTIC_PASSWORD=test RESTIC_CACHE_DIR=/srv/restic-cache
restic -q init
follow docs/protect/backup.md#use-restic-or-rclone
set +o pipefail
grep -x draft /mnt/demo/recovered/project/notes
follow docs/protect/backup.md#back-up-single-files
tar -xOf files.tar ./project/notes | grep -x draft

follow docs/operate/compression.md#compress-a-volume
mkdir /mnt/demo/logs
seq 1000 > /mnt/demo/logs/today
follow docs/operate/compression.md#compress-a-directory-or-file

follow docs/operate/deduplication.md#run-it
follow docs/operate/deduplication.md#schedule-it

follow docs/operate/storage-classes.md#change-the-code
follow docs/operate/storage-classes.md#label-disks
follow docs/operate/storage-classes.md#move-unused-data-to-cheaper-disks
follow docs/operate/storage-classes.md#choose-a-class-for-a-directory
follow docs/operate/storage-classes.md#remove-a-class

follow docs/start/volumes.md#modes
stop_all

follow docs/protect/encryption.md#create-an-encrypted-volume
follow docs/protect/encryption.md#rotate-the-master-key
query '[.keys[].volumes_count] == [2, 0]' key status
holdfast snapshot create demo secret
holdfast backup create demo secret -o secret.tar 2>&1 | grep -e 'add --allow-unencrypted'
holdfast backup create demo secret -o secret.tar --allow-unencrypted
holdfast volume create plain
holdfast backup restore plain secret.tar 2>&1 | grep -e 'add --allow-unencrypted'
holdfast backup restore demo/recovered secret.tar
stop_all
