# shellcheck shell=bash
mkdir /srv/datanode2-disk /srv/metanode2
for disk in /srv/datanode2-disk /srv/metanode2; do
    truncate -s 1G "$disk.img"
    mkfs.ext4 -q "$disk.img"
    mount -o loop "$disk.img" "$disk"
    rmdir "$disk/lost+found"
done
cluster 1+2

halt datanode1
mv /srv/datanode1-disk /srv/away
launch datanode1
reported away_disk /srv/datanode1-disk
mv /srv/away /srv/datanode1-disk
healthy

thaw() {
    for disk in /srv/datanode2-disk /srv/metanode2; do fsfreeze --unfreeze "$disk" || true; done
}
trap thaw EXIT
for disk in /srv/datanode2-disk /srv/metanode2; do fsfreeze --freeze "$disk"; done
touch /mnt/demo/logged &
reported hung_disk /srv/datanode2-disk
reported hung_log_disk /srv/metanode2
thaw
healthy

halt datanode1
for segment in /srv/datanode1-disk/bulk-*.seg; do dd if=/dev/zero of="$segment" bs=8K count=1 conv=notrunc; done
kept=(/srv/datanode1-disk/bulk-*.seg)
rm /srv/datanode1-disk/checkpoint
launch datanode1
reported unreadable_segments /srv/datanode1-disk
retry holdfast fsck demo
rm "${kept[@]}"
healthy
