# shellcheck shell=bash
for disk in /srv/datanode{1..3}-disk; do small_disk "$disk" 80M; done
for disk in /srv/metanode{1..3}; do small_disk "$disk" 200M; done
cluster 2+1

if cat /dev/zero > /srv/metanode1/filler; then false; fi
reported raft_log "$(address metanode1)"
write elsewhere 1
for disk in /srv/metanode{2,3}; do
    if cat /dev/zero > "$disk/filler"; then false; fi
done
reported metadata_disk_full "('demo')"
rm /srv/metanode{1..3}/filler
healthy

# One file is saved again and again.
holdfast volume set demo --trash 7d
save() {
    write new "$1" && mv /mnt/demo/{new,draft}
}
until query '.volumes[0].available_bytes < 32 * 1048576' status; do
    save 3
    sleep 0.3
done
reported low_space "holdfast trash empty demo"
while save 1; do :; done
reported no_room "holdfast trash empty demo"
holdfast trash empty demo --yes
healthy
write other 8
within 60 '[.duties[] | select(.success_age_ms).duty] | contains(["file_deletion", "shard_deletion"])'
