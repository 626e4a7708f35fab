# shellcheck shell=bash
# Both ends of a running replication are renamed, and new volumes take their names.
site a
attach a
holdfast volume create copy
holdfast replication create demo copy --every 1s
start holdfast replication run demo
sender=$!
mkdir /mnt/b
holdfast mount a/copy /mnt/b
for volume in demo copy; do
    holdfast volume set $volume --rename old-$volume
    holdfast volume create $volume
done
for name in first second; do
    touch /mnt/a/$name
    await test -e /mnt/b/$name
done
stop $sender

# A replication to the new volume does not replace the one to the renamed volume.
holdfast replication create old-demo copy
touch /mnt/a/third
holdfast replication run old-demo old-copy --once
await test -e /mnt/b/third
