# shellcheck shell=bash
cluster 2+1

holdfast pause-healing
reported held_back paused
holdfast resume-healing
healthy

halt datanode1 metanode1
reported silent_datanode "$(address datanode1)"
reported silent_metanode "$(address metanode1)"
reported bare_groups demo
halt datanode2 metanode2
reported unreadable_groups demo
reported unwritable demo
reported no_leader "$(address metanode2)"
launch datanode{1,2} metanode{1,2}
healthy

add volmgr{2,3}
reported waiting_volume_managers "$(address volmgr1)"
holdfast volmgr add
healthy
halt volmgr3
reported silent_volume_manager "$(address volmgr3)"
launch volmgr3
healthy
