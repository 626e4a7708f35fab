# shellcheck shell=bash
cluster 2+1

# These schedules fit into the limit, but not beside the manual snapshots.
for name in manual{1..321}; do holdfast snapshot create demo "$name" > /dev/null; done
mkdir /mnt/demo/vm{1..255}
for name in vm{1..255}; do holdfast snapshot schedule "demo/$name" often --every 1s --keep 63 > /dev/null; done
if holdfast snapshot schedule demo surplus --every 1s --keep 64; then false; fi
retry query 'length >= 16384' snapshot list demo
reported snapshot_schedule "16,384 snapshots"
holdfast snapshot delete demo manual{1..321} --yes
healthy
