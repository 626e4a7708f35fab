# shellcheck shell=bash
# shellcheck source=/dev/null
. "$SUITE/../status/common.sh"
remount() {
    holdfast umount /mnt/demo
    holdfast mount "$HOLDFAST_VOLMGR/demo" /mnt/demo
}
facts() { stat -c '%i %h %a %u %y' "$@"; }

cluster 2+1
touch /mnt/demo/large
mkdir /mnt/demo/old
for name in same patched changed stamped old/moved; do write "$name" 4; done
ln /mnt/demo/same /mnt/demo/link
chown 7 /mnt/demo/same
setfattr -n user.tag -v kept /mnt/demo/same
holdfast snapshot create demo monday
holdfast backup create demo monday --output monday.tar
dd if=/dev/urandom of=/mnt/demo/patched bs=1M seek=1 count=1 conv=notrunc,fsync status=none
truncate -s 3M /mnt/demo/patched
truncate -s 6M /mnt/demo/patched
holdfast snapshot create demo tuesday
holdfast backup create demo tuesday --since monday --output tuesday.tar
cp -a /mnt/demo expected

mv /mnt/demo/old /mnt/demo/new
for name in changed stamped unsaved; do write "$name" 4; done
touch -r expected/stamped /mnt/demo/stamped
chmod 600 /mnt/demo/changed
facts /mnt/demo/{same,patched,new/moved} > before
query '.files == []' backup restore demo --lost monday.tar tuesday.tar

lost=("$(id_of datanode1)" "$(id_of datanode2)")
holdfast cluster set --balance off
add datanode{4,5}
halt datanode{1,2}
for node in "${lost[@]}"; do eventually 60 holdfast node remove "$node"; done
remount
if cat /mnt/demo/same > /dev/null; then false; fi
eventually 120 write intact 1
eventually 180 query '.files_to_rewrite == [] and (.lost_files | length > 7)' fsck demo

# A scheduled backup stores its first part, and then stops at a lost file.
if [ -v HOLDFAST_TEST_WHOLE ]; then
    export HOLDFAST_S3_{ACCESS_KEY_ID,SECRET_ACCESS_KEY}=store-key
    printf 'store-key\nstore-key\n' > store.key
    holdfast up --dir /srv/bucket --listen 127.0.0.1:7900 --metanodes 1 --datanodes 3 --code 2+1 --no-mount --volume vault --s3 127.0.0.1:9000
    holdfast store add vault http://127.0.0.1:9000/vault/lab --key-file store.key
    rm /mnt/demo/first
    write large 100
    holdfast backup schedule demo --store vault --allow-plaintext
    eventually 120 query 'any(.problems[]; .duty == "backup")' status
    query '.[0] | .running.stored_bytes > 0 and .last_good == null' backup schedule demo
fi

refused "cannot be accepted yet" holdfast fsck demo --accept-loss --yes
if env holdfast backup restore demo --lost monday.tar tuesday.tar --json > result; then false; fi
jq -e '.files | map({ (.path[1:] | sub("^link$"; "same")): .result }) | add | del(.first) == {
    same: "restored", patched: "restored", "new/moved": "restored", changed: "beside", stamped: "beside", unsaved: "not_in_backup" }' result
remount
facts /mnt/demo/{same,patched,new/moved} | diff - before
getfattr -n user.tag /mnt/demo/same
for name in same link patched; do cmp expected/$name /mnt/demo/$name; done
cmp expected/old/moved /mnt/demo/new/moved
for name in changed stamped; do cmp expected/$name /mnt/demo/$name.restored; done
[ "$(stat -c %a /mnt/demo/changed.restored)" = 600 ]
refused "version is /changed.restored" holdfast backup restore demo --lost monday.tar tuesday.tar
[ ! -e /mnt/demo/changed.restored-2 ]

# The snapshots stay, the cluster heals, and what is lost never reads as other bytes.
rm /mnt/demo/{changed,stamped,unsaved}
if [ -v HOLDFAST_TEST_WHOLE ]; then
    holdfast backup schedule demo --now
    eventually 120 query '.[0].last_good' backup schedule demo
    # The job still holds its snapshot.
    holdfast backup schedule demo --remove
    eventually 60 query 'length == 2' snapshot list demo
fi
accept() { env holdfast fsck demo --accept-loss --yes; }
eventually 180 accept
healthy
query '.lost_files == [] and (.accepted_lost_files | index("/.snapshots/monday/same"))' fsck demo --verify-data
query 'map(.name) == ["monday", "tuesday"]' snapshot list demo
halt metanode{1..3}
launch metanode{1..3}
remount
refused "Input/output error" cat /mnt/demo/.snapshots/monday/same
holdfast clone demo/.snapshots/monday/same demo/copy
query '.lost_files | map(.path) == ["/copy"]' fsck demo
rm /mnt/demo/copy
holdfast snapshot delete demo monday tuesday --yes
eventually 60 query '.accepted_lost_files == [] and .table == null' fsck demo
healthy
holdfast umount /mnt/demo
