# shellcheck shell=bash
site a
attach a
top=/mnt/a/tree
mkdir -p $top/1/2/3/4/5/6/7/8/9

# back_up NAME [SINCE]: prints the bytes of data.
back_up() {
    holdfast snapshot create $top "$1" >&2
    query .data_bytes backup create $top "$1" ${2:+--since "$2"} -o "$1.tar"
}
is_reported() { { env holdfast status || true; } | grep restore; }

# Random changes. Every archive first arrives truncated, and an intermediate snapshot makes the diff repeat itself.
since=
for number in $(seq "$ROUNDS"); do
    tree change $top "$SEED-$number" "$CHANGES"
    holdfast snapshot create $top "between-$number"
    tree change $top "$SEED-$number-more" 20
    back_up "$number" "$since"
    head -c -1500 "$number.tar" | refused truncated holdfast backup restore demo/copy
    [ "$(stat -c %a /mnt/a/copy)" = 0 ]
    for delay in $(if [ -v HOLDFAST_TEST_WHOLE ]; then seq 0.02 0.02 0.4; fi); do
        timeout "$delay" holdfast backup restore demo/copy "$number.tar" || [ $? = 124 ]
    done
    holdfast backup restore demo/copy "$number.tar"
    same $top /mnt/a/copy
    since=$number
done
# The whole chain as one selection, and a part of it.
mapfile -t chain < <(seq -f %g.tar "$ROUNDS")
holdfast backup restore demo/selected "${chain[@]}" --path .
same $top /mnt/a/selected
query "length == $(find $top -mindepth 1 -printf x | wc -c)" backup list "${chain[@]}"
refused 'has no' holdfast backup restore demo/absent "${chain[@]}" --path absent
refused 'regular files' holdfast backup restore demo/absent --path . < 1.tar
refused 'out of order' holdfast backup list 2.tar
refused 'out of order' holdfast backup verify 1.tar 3.tar
refused 'out of order' holdfast backup verify 2.tar 3.tar 1.tar
holdfast backup verify 2.tar 3.tar 2>&1 | grep "also needs that of '1'"
refused 'out of order' holdfast backup restore demo/copy 2.tar
refused 'not empty' holdfast backup restore demo/tree 1.tar
refused 'not the beginning' holdfast backup create $top 2 -o 1.tar
refused 'No space left' holdfast backup create $top 1 -o /dev/full

# Only changed data is stored, also if directories swap their nesting.
top=/mnt/a/plain
mkdir -p $top/outer/inner /mnt/a/outside extracted
scribble $top/outer/inner/large 3
scribble $top/outer/sparse 1 5
echo small > $top/small
ln $top/small $top/outer/link
setfacl -m u:7:rw $top/small
ln -s ../outside $top/symlink
setfacl -dm g:8:r $top/outer/inner
python3 -c 'import os, sys; [os.mknod(it, 0o140600) for it in sys.argv[1:]]' $top/outer/{agent,agent.ssh}
back_up full
for tar in 'tar --xattrs --xattrs-include=*' 'tar --acls --xattrs' 'bsdtar -p'; do
    rm -r extracted
    mkdir extracted
    $tar -xf full.tar -C extracted 2>&1 | diff /dev/null -
    rsync -naHAXci --delete --exclude 'agent*' $top/ extracted/ | diff /dev/null -
done
tar -tvf full.tar | grep '^hrw-rw-r--'
mv $top/outer/inner $top/inner
mv $top/outer $top/inner/outer
rm $top/symlink
mkdir $top/symlink
touch $top/symlink/file
python3 -c 'import os; [os.pwrite(1, b"x", 2000 * it) for it in range(1500)]' 1<> $top/inner/large
[ "$(back_up moved full)" = 1500 ]
bsdtar -xf moved.tar -C extracted
[ "$(find extracted/holdfast-incremental -name 'large*' -printf %f)" = large.holdfast-ranges ]

# A file that was moved, cut and extended again, and one that was emptied.
truncate -s 1000 $top/inner/large
truncate -s 0 $top/small
back_up cut moved
truncate -s 2M $top/inner/large
back_up extended cut
holdfast backup restore demo/file {full,moved,cut,extended}.tar --path /inner/large
cmp $top/inner/large /mnt/a/file/large
holdfast backup restore demo/emptied {full,moved,cut}.tar --path small
cmp /dev/null /mnt/a/emptied/small
holdfast backup restore demo/directory {full,moved}.tar --path inner/
rsync -naAXci --delete $top/.snapshots/moved/inner/ /mnt/a/directory/ | diff /dev/null -
holdfast snapshot rollback $top moved --yes

# Several series can be verified together, but not restored together.
holdfast backup verify 1.tar 2.tar full.tar moved.tar
refused 'second full backup' holdfast backup restore demo/copy 1.tar full.tar
refused 'not empty' holdfast backup restore demo/copy full.tar

# An interrupted backup continues.
holdfast backup create $top full -o parts --split 1M
rm parts.00000004
truncate -s 1000 parts.00000003
holdfast backup create $top full -o parts --split 1M
cat parts.* | cmp - full.tar

# Damaged data does not survive the next attempt.
cp full.tar damaged.tar
scribble damaged.tar 1 1
refused "in or after 'outer/inner/large'" holdfast backup restore demo/second damaged.tar
refused 'out of order' holdfast backup restore demo/second moved.tar
[ "$({ head -c 3000000 full.tar | env holdfast backup restore demo/second 2>&1 || true; } | grep -cv '^+')" = 1 ]
await is_reported
holdfast snapshot create demo/second partial
refused 'unfinished restore' holdfast backup create demo/second partial -o partial.tar
# A symbolic link in the target is not followed.
ln -s ../outside/file /mnt/a/second/small
holdfast backup restore demo/second parts.*
same $top/.snapshots/full /mnt/a/second

# A changed target is refused, and an unfinished incremental restore can be given up.
rm /mnt/a/second/outer/sparse
refused 'has changed' holdfast backup restore demo/second moved.tar
head -c -1500 moved.tar | refused truncated holdfast backup restore demo/second --force
refused 'unfinished' holdfast backup restore demo/second full.tar
# An undo that has failed continues without --force.
holdfast snapshot create demo/second/symlink obstacle
refused 'has snapshots' holdfast backup restore demo/second full.tar --force
holdfast snapshot delete demo/second/symlink obstacle --yes
holdfast backup restore demo/second full.tar
same $top/.snapshots/full /mnt/a/second
holdfast quota set demo/second/outer --size 1G
query '.applied == 1' backup restore demo/second full.tar moved.tar --no-settings
query 'length == 1' quota list demo/second/inner/outer
query '.applied == 0' backup restore demo/second full.tar moved.tar
same $top /mnt/a/second
rmdir /mnt/a/outside

# Changes of an unfinished target are saved and undone, although the incremental archive does not mention those files.
holdfast backup restore demo/edited full.tar
head -c -1500 moved.tar | refused truncated holdfast backup restore demo/edited
echo edited > /mnt/a/edited/small
holdfast backup restore demo/edited moved.tar
same $top /mnt/a/edited
grep -x edited /mnt/a/edited/.snapshots/before-restore-1/small

# The session of a killed restore delays the next one by ten seconds.
if [ -v HOLDFAST_TEST_WHOLE ]; then
    env holdfast backup restore demo/third <(cat full.tar; head -c -1500 moved.tar; sleep 60) &
    await test -e /mnt/a/third/symlink/file
    refused 'is running' holdfast backup restore demo/third full.tar
    kill -9 $!
    holdfast backup restore demo/third full.tar moved.tar
    same $top /mnt/a/third
fi

# The mount of a snapshot has the live inode numbers and holds it. Commands do not take it for the live tree.
mkdir /mnt/snapshot
holdfast mount a/demo/plain/.snapshots/moved /mnt/snapshot
numbers() { python3 -c 'import os, sys; print([(it.inode(), it.stat().st_ino) for it in os.scandir(sys.argv[1])])' "$1"; }
[ "$(numbers /mnt/snapshot)" = "$(numbers $top)" ]
refused mount holdfast snapshot delete $top moved --yes
refused 'in a snapshot' holdfast backup restore /mnt/snapshot/inner full.tar
holdfast umount /mnt/snapshot
holdfast snapshot delete $top moved --yes

# A scheduled snapshot stays for the next incremental backup.
holdfast snapshot schedule $top daily --every 1d --keep 2
await compgen -G "$top/.snapshots/daily-*"
scheduled=("$top"/.snapshots/daily-*)
holdfast backup create $top "${scheduled[0]##*/}" -o /dev/null
refused backup holdfast snapshot delete $top "${scheduled[0]##*/}" --yes
back_up later
holdfast snapshot delete $top "${scheduled[0]##*/}" --yes
