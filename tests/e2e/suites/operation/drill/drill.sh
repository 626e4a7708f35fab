#!/bin/bash
# The manual's failure drill, extended: disks and datanodes are lost, added, replaced and drained, and no data is lost.
# shellcheck disable=SC2034 # the variables in capitals fill the manual's placeholders

# A running node may create a file while its directory is being removed.
rm() {
    retry env rm "$@"
}

# Waits until so many lost disks hold no data any more.
wait_for_rebuilt() {
    retry query "map(select(.health == \"gone\")) | length == $1" disk list
}

as_service=(setpriv --reuid holdfast --regid holdfast --clear-groups)

# Starts datanode N of the manual's example host with these disks.
start_datanode() {
    local disks=("${@:2}")
    start "${as_service[@]}" holdfast datanode serve --dir "/var/lib/holdfast/datanode$1" "${disks[@]/#/--disk=}"
}

# Restarts datanode 1 with a second disk.
restart_with() {
    stop "$first"
    start_datanode 1 /srv/disk1 "$1"
    first=$!
    retry query 'any(.nodes[]; [.disks[] | select(.state == "healthy")] | length == 2)' status
}

follow docs/protect/recovery.md#rehearse-a-failure 1
follow docs/protect/recovery.md#rehearse-a-failure 2
follow docs/protect/recovery.md#rehearse-a-failure 3
wait_for_rebuilt 1
follow docs/protect/recovery.md#rehearse-a-failure 4

# Two new datanodes get their share of the data.
systemd-sysusers - < deploy/holdfast.sysusers
install -d -o holdfast -g holdfast /var/lib/holdfast /srv/disk{1..3}
for number in 2 1; do
    "${as_service[@]}" holdfast datanode format --dir /var/lib/holdfast/datanode$number --disk /srv/disk$number
    holdfast security join --dir /var/lib/holdfast/datanode$number
    start_datanode $number /srv/disk$number
done
first=$!
retry query '[.nodes[] | select(.role == "datanode" and .alive)] | length == 9' status
holdfast status
retry query 'map(select(.holds_data)) | length == 8' disk list
holdfast task show balance --wait

# One of them gets a second disk, which is lost and replaced.
follow docs/operate/maintenance.md#add-a-disk
restart_with /srv/disk3
DISK=$(query 'map(.id) | max' disk list)
rm -rf /srv/disk3
retry query '.state == "away"' disk show "$DISK"
follow docs/operate/maintenance.md#replace-a-disk
restart_with /srv/disk4

# A whole machine is lost. Its process is frozen first, or it could notice the loss and exit by itself.
victim=$(cat /srv/drill/run/datanode-4.pid)
kill -STOP "$victim"
env rm -r /srv/drill/data-5
kill -KILL "$victim"
wait_for_rebuilt 2

# One datanode is drained, and the lost ones are removed.
holdfast node drain "$(query 'map(select(.role == "datanode" and .health == "healthy"))[0].id' node list)" --wait
lost=$(query '.[] | select(.role == "datanode" and (.alive | not)) | .id' node list)
for node in $lost; do holdfast node remove "$node"; done
follow docs/protect/recovery.md#rehearse-a-failure 4

stop_all
follow docs/protect/recovery.md#rehearse-a-failure 5
test ! -e /srv/drill
