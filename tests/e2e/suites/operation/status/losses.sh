# shellcheck shell=bash
cluster 2+1

halt datanode3
reported silent_datanode "$(address datanode3)"
holdfast node remove "$(id_of datanode3)"
reported removed_datanode "$(address datanode3)"
reported open_slots demo
add datanode4
holdfast task show rebuild --wait
healthy

# The only disk that could take the drained data goes offline.
holdfast pause-healing
add datanode5
holdfast disk drain "$(disk_of datanode1)"
halt datanode5
within 30 'any(.nodes[]; .alive | not)'
holdfast resume-healing
reported held_back_task disk
holdfast task cancel "$(query '.tasks[0].id' status)"
healthy

# A metanode loses its log, and cannot receive a copy.
halt metanode3
rm -r /srv/metanode3/consensus
block metanode3
launch metanode3
reported replicas_change demo
unblock
healthy

halt metanode{1..3}
"$FAILING_ENTRY" demo /srv/metanode{1..3}
launch metanode{1..3}
mv /mnt/demo/{first,renamed} &
reported failed_entry demo
reported replica_stopped version
holdfast umount --force /mnt/demo || true
holdfast volume recover demo --from "$(id_of metanode1)" --yes
healthy

holdfast volmgr format --open --dir /srv/stray
start holdfast volmgr serve --dir /srv/stray --listen "$(address volmgr2)"
HOLDFAST_VOLMGR+=,$(address volmgr2)
reported second_cluster "$(address volmgr2)"
stop $!
rm -r /srv/stray
add volmgr{2,3}
holdfast volmgr add
healthy
