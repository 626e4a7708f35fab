# shellcheck shell=bash
cluster 2+1
holdfast volume create other --code 2+1
mkdir /mnt/other
holdfast mount "$HOLDFAST_VOLMGR/other" /mnt/other

# checkpoint VOLUME: writes enough log for one.
checkpoint() {
    python3 -c 'import os, sys
for n in range(1100): os.setxattr(sys.argv[1], "user.a", os.urandom(64000))' "/mnt/$1"
}

# damage NODE head|tail: flips a bit in the checkpoint of its first or last volume.
damage() {
    python3 -c 'import os, sys
file = os.open(sys.argv[1], os.O_RDWR)
os.pwrite(file, bytes([os.pread(file, 1, 600)[0] ^ 1]), 600)' "$(printf '%s\n' "/srv/$1"/consensus/snapshots/*.snap | "$2" -1)"
}

have_checkpoints() {
    [ "$(find /srv/metanode?/consensus/snapshots -name '*.snap' -size +60k | wc -l)" = 6 ]
}

echo kept | tee /mnt/{demo,other}/kept
sync /mnt/{demo,other}/kept
checkpoint demo
checkpoint other
retry have_checkpoints
holdfast umount /mnt/demo
holdfast umount /mnt/other

# Each volume has lost another replica. They are not replaced while the third metanode is down.
halt metanode{1..3}
damage metanode1 head
damage metanode2 tail
launch metanode{1,2}
reported replica_damaged /srv/metanode1/consensus/snapshots/
query '[.nodes[] | select(.alive | not)] | length <= 1' status
launch metanode3
healthy

# One volume has lost two.
retry have_checkpoints
halt metanode{1..3}
damage metanode1 head
damage metanode3 head
launch metanode{1..3}
reported no_leader "damaged on 2 of 3 metanodes"
if holdfast volume recover demo --from "$(id_of metanode1)" --yes; then false; fi
holdfast volume recover demo --from "$(id_of metanode2)" --yes
healthy

for volume in demo other; do
    holdfast mount "$HOLDFAST_VOLMGR/$volume" "/mnt/$volume"
    [ "$(cat "/mnt/$volume/kept")" = kept ]
done
