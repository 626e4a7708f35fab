# shellcheck shell=bash
cluster 2+1

follower=metanode1
if [ "$(query .leader_node volume show demo)" = "$(id_of $follower)" ]; then follower=metanode2; fi
block $follower
touch /mnt/demo/missed
reported replica_lagging "$(address $follower)"
add metanode4
holdfast metanode replace "$(id_of $follower)"
healthy
unblock

# 4 MB of attributes.
churn() {
    python3 -c 'import os
for n in range(64): os.setxattr(os.open(f"/mnt/demo/x{n}", os.O_CREAT), "user.a", os.urandom(64000))'
}
churn
halt metanode3
echo "memory = '2M'" >> metanode3.toml
launch metanode3
reported metadata_memory "$(address metanode3)"
halt metanode3
sed -i /memory/d metanode3.toml
launch metanode3
healthy

checkpoints=/srv/metanode3/consensus/snapshots
mount --bind -o ro $checkpoints $checkpoints
for _ in {1..20}; do churn; done
reported raft_checkpoint "$(address metanode3)"
halt metanode3
umount $checkpoints
launch metanode3
healthy
