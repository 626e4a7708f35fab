# shellcheck shell=bash
cluster 1+1
for name in old{1..8}; do write "$name" 1; done

block datanode1
while write busy 8; do sleep 2; done &
reported cut_off_datanode "$(address datanode1)"
reported broken_path "$(address datanode1)"
rm /mnt/demo/old*
reported shard_deletion "disk $(disk_of datanode1)"
reported collection "disk $(disk_of datanode1)"
unblock
healthy
