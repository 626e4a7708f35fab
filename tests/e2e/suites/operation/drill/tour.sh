#!/bin/bash
# The manual's examples, one after another on one cluster.
# shellcheck disable=SC2034 # the variables in capitals fill the manual's placeholders

# The ID of the node that listens on an address.
node_at() {
    query ".nodes[] | select(.address == \"$1\") | .id" status
}

follow docs/start/deploy.md#one-machine
head -c 12M /dev/urandom > /mnt/demo/video.mp4
follow docs/start/mounts.md#flush-pending-writes
follow docs/operate/monitoring.md#find-the-heaviest-users
follow docs/operate/monitoring.md#inspect-a-mount
follow docs/operate/performance-check.md#performance-check
follow docs/operate/monitoring.md#collect-diagnostics
follow docs/access/cache.md#enable-the-cache
follow docs/access/cache.md#warm-it-up
follow docs/access/cache-groups.md#join-a-group
follow docs/access/cache-groups.md#warm-it-up-and-watch-it

follow docs/start/volumes.md#create-a-volume
follow docs/start/volumes.md#change-or-delete-a-volume
follow docs/access/asyncdirs.md#turn-it-on
holdfast volume delete builds --yes
follow docs/start/mounts.md#mount-a-volume
follow docs/start/mounts.md#clients-and-locks
follow docs/operate/mount-upgrades.md#upgrade-a-mount
follow docs/start/mounts.md#unmount
follow docs/protect/recovery.md#export-metadata
follow docs/protect/recovery.md#import-metadata

follow docs/start/deploy.md#run-roles-separately 1
datanode=$!
follow docs/start/deploy.md#run-roles-separately 2
follow docs/operate/monitoring.md#cluster-health
follow docs/operate/maintenance.md#put-a-host-into-maintenance
follow docs/operate/maintenance.md#planned-downtime
follow docs/operate/shutdown.md#shut-down-the-cluster

# A second disk, so that one of the new datanode's disks can be drained alone.
holdfast disk add --dir /srv/datanode --disk /srv/disks/b
stop $datanode
holdfast datanode serve --dir /srv/datanode --disk /srv/disks/a --disk /srv/disks/b --listen 127.0.0.1:7402
datanode=$!
follow docs/operate/maintenance.md#rebalancing

NODE=$(node_at 127.0.0.1:7402)
DISK=$(query 'map(.id) | max' disk list)
TASK=1
follow docs/operate/disk-faults.md#failed-disks
follow docs/operate/maintenance.md#drain-a-disk-or-datanode 1
follow docs/operate/maintenance.md#background-tasks
follow docs/operate/maintenance.md#drain-a-disk-or-datanode 2
kill $datanode
retry query ".nodes[] | select(.id == $NODE) | .alive | not" status
follow docs/operate/maintenance.md#drain-a-disk-or-datanode 3

follow docs/operate/monitoring.md#check-a-volume
follow docs/operate/maintenance.md#scrubbing

# The manual labels one node; the others get a rack each.
NODE=2
for node in $(seq 3 11); do holdfast node label "$node" --zone east --rack "r$node"; done
follow docs/start/volumes.md#failure-domains
follow docs/start/volumes.md#file-layout
follow docs/protect/zones.md#plan-capacity-and-durability
follow docs/start/sizing.md#estimate-a-layout

NODE=$(node_at 127.0.0.1:7401)
follow docs/operate/maintenance.md#replace-a-metanode

follow docs/operate/maintenance.md#change-the-volume-managers 1
follow docs/operate/maintenance.md#change-the-volume-managers 2
NODE1=$(node_at 127.0.0.2:7400)
NODE2=$(node_at 127.0.0.3:7400)
follow docs/operate/maintenance.md#change-the-volume-managers 3

follow docs/operate/upgrading.md#require-a-protocol-level

stop_all
follow docs/start/deploy.md#delete-the-cluster
test ! -e holdfast-data

install -D -m 644 deploy/three-hosts/host1.toml /etc/holdfast/holdfast.toml
follow docs/reference/configuration.md#check-a-configuration
