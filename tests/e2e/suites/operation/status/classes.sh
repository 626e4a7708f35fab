# shellcheck shell=bash
for disk in /srv/datanode{4,5}-disk; do small_disk "$disk" 80M; done
cluster 2+1 datanode{4,5}
holdfast disk label cold "$(disk_of datanode4)" "$(disk_of datanode5)"
holdfast class set demo archive --code 1+1 --label cold
healthy

for disk in /srv/datanode{4,5}-disk; do
    if cat /dev/zero > "$disk/filler"; then false; fi
done
reported class_full archive
rm /srv/datanode{4,5}-disk/filler
healthy

holdfast pause-healing
holdfast disk label cold "$(disk_of datanode3)"
holdfast disk label warm "$(disk_of datanode4)"
reported misplaced_slots archive
holdfast resume-healing
healthy

halt datanode5
reported silent_datanode "$(address datanode5)"
holdfast node remove "$(id_of datanode5)"
reported class_unplaceable archive
holdfast disk label cold "$(disk_of datanode4)"
healthy

# A disk that unreadable data needs is not given up for a replacement. A replacement gets the old disk's label.
old=$(disk_of datanode3)
halt datanode{1..4}
mv /srv/datanode3-disk{,.away}
launch datanode3
reported away_disk /srv/datanode3-disk
within 30 'any(.problems[]; .kind == "unreadable_groups")'
if holdfast disk replace "$old" --dir /srv/datanode3 --disk /srv/new-disk 2> refusal; then false; fi
grep "may need disk $old" refusal
launch datanode{1,2,4}
within 30 'all(.problems[]; .kind != "unreadable_groups")'
holdfast disk replace "$old" --dir /srv/datanode3 --disk /srv/new-disk
halt datanode3
sed -i 's|/srv/datanode3-disk|/srv/new-disk|' datanode3.toml
launch datanode3
healthy
query '.[] | select(.path == "/srv/new-disk").label == "cold"' disk list

for name in datanode{1,2}; do holdfast node label "$(id_of "$name")" --zone east; done
for name in datanode{3,4}; do holdfast node label "$(id_of "$name")" --zone west; done
holdfast volume create zoned --code 1+3 --zones 2
holdfast umount /mnt/demo
holdfast mount "$HOLDFAST_VOLMGR/zoned" /mnt/demo
halt datanode{3,4}
write exposed 1
reported exposed_data zoned
launch datanode{3,4}
healthy
