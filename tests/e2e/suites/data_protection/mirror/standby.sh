# shellcheck shell=bash
site a
attach a
holdfast volume create standby --quota 30M --trash 2d
holdfast volume set demo --trash 1d
holdfast replication create demo standby
mkdir /mnt/a/{www,own} /mnt/{whole,part,bound}
echo 0 > /mnt/a/www/index
for name in www own; do holdfast quota set demo/$name --inodes 100; done
holdfast snapshot schedule demo source --every 1y --keep 1
holdfast snapshot schedule standby own --every 1y --keep 1

# Clones are sent once, within a round and across rounds.
scribble /mnt/a/image 5
for name in 1 2; do holdfast clone demo/image demo/clone$name; done
[ "$(round)" = $(((5 << 20) + 2)) ]
holdfast quota set standby/own --inodes 7
holdfast mount a/standby /mnt/whole
holdfast mount a/standby/www /mnt/part
mount --bind /mnt/whole/www /mnt/bound
exec 7< /mnt/part/index 8< /mnt/whole/clone1
echo 1 > /mnt/a/www/index
mv /mnt/a/www /mnt/a/site
holdfast clone demo/clone2 demo/clone3
scribble /mnt/a/clone3 1 2
[ "$(round)" = $(((1 << 20) + 2)) ]
[ "$(cat /mnt/{whole/site,part,bound}/index - /mnt/whole/.snapshots/own-*/www/index <&7 | xargs)" = '1 1 1 0 0' ]

# So is data that was deduplicated against an earlier round. A round removes a directory, and keeps its snapshots.
mkdir /mnt/a/gone
scribble /mnt/a/gone/first 1
round
holdfast snapshot schedule standby/gone rare --every 1y --keep 1
holdfast snapshot create standby/gone kept
dd if=/mnt/a/gone/first of=/mnt/a/twin bs=1M conv=fsync status=none
holdfast dedupe run demo
rm -r /mnt/a/gone
[ "$(round)" = 0 ]
[ ! -e /mnt/whole/gone ]
query 'all(.is_directory_removed) and any(.name == "kept")' snapshot list standby/gone
# The inode of the directory is freed in the background.
sleep 3
holdfast backup create standby/gone kept --no-hold | tar -xO --wildcards '*first' | cmp - /mnt/a/twin

# A round that does not fit stays until the source has shrunk.
holdfast snapshot create standby before
scribble /mnt/a/mistake 15
refused quota holdfast replication run demo --once
holdfast snapshot create standby during
same /mnt/whole/.snapshots/during /mnt/whole
[ ! -e /mnt/whole/.snapshots/during/mistake ]
holdfast backup create standby before --output /srv/before.tar
holdfast backup create standby during --since before --output /srv/during.tar
holdfast volume create restored
for _ in 1 2; do holdfast backup restore restored /srv/{before,during}.tar; done
query 'map(.name) | sort == ["own", "source"]' snapshot schedule restored
query 'length == 1' quota list restored/own
snapshots=$(ls /mnt/a/.snapshots)
echo wanted > /mnt/a/small
refused quota holdfast replication run demo --once
[ "$(ls /mnt/a/.snapshots)" = "$snapshots" ]
rm /mnt/a/mistake
[ "$(round)" -lt $((15 << 20)) ]

# One file grows into the space that others have left.
truncate -s 0 /mnt/a/clone{1,2}
scribble /mnt/a/small 12
round
same /mnt/a /mnt/whole

# Promotion undoes a round that has removed the mounted directory, and one with a quota.
query 'length == 1' quota list standby
holdfast snapshot create standby/site returns
rm -r /mnt/a/site /mnt/a/own
scribble /mnt/a/mistake 15
refused quota holdfast replication run demo --once
query '.notes == []' replication promote standby --yes --force
touch /mnt/part/one /mnt/bound/two
[ "$(cd /mnt/whole/site && echo *)" = 'index one two' ]
query 'map(.limit_inodes) | sort == [7, 100]' quota list standby
query 'map(.name) == ["own", "source"]' snapshot schedule standby
query '.trash_s == 2 * 86400' volume show standby
[ "$(cat /mnt/part/.snapshots/returns/index)" = 1 ]
holdfast snapshot rollback standby/gone kept
cmp /mnt/whole/gone/first /mnt/a/twin

# Open files have kept the first round, and it goes when they are closed.
has_rounds() { query "map(select(.name | startswith(\"replication-\"))) | length == $1" snapshot list standby; }
await has_rounds 2
cmp - /mnt/a/image <&8
exec 7<&- 8<&-
await has_rounds 1
cmp /mnt/whole/.snapshots/during/clone1 /mnt/a/image

holdfast replication create demo standby --yes
query 'map(.limit_inodes) == [7]' quota list standby
umount /mnt/bound

# An adopted quota is dropped even after a rename, when the promotion's snapshot is gone.
for name in east west; do
    holdfast volume create $name
    mkdir /mnt/$name
    holdfast mount a/$name /mnt/$name
done
mkdir /mnt/east/limited
holdfast quota set east/limited --inodes 100
holdfast replication create east west --yes
round east
holdfast replication promote west --yes
query 'length == 1' quota list west
holdfast replication create west east --yes
mv /mnt/west/limited /mnt/west/moved
round west
holdfast replication promote east --yes
holdfast replication create east west --yes
query 'length == 0' quota list west
