# shellcheck shell=bash
cluster 2+1 datanode4

# faulty NODE DIRECTORY: restarts the node. From then on, the directory has the fault that the file `fault` names.
faulty() {
    halt "$1"
    : > fault
    start LD_PRELOAD="$FAULTY" HOLDFAST_FAULTY_{DISK="$2",CONTROL="$PWD/fault",MET="$PWD/met"} holdfast serve --config "$1.toml"
    # shellcheck disable=SC2034 # used by `halt`
    pids[$1]=$!
    healthy
}
while write busy 1; do sleep 0.1; done 2> /dev/null &

faulty metanode1 /srv/metanode1
printf writes > fault
reported failed_log_disk /srv/metanode1
halt metanode1
launch metanode1
healthy

faulty datanode1 /srv/datanode1-disk
printf writes > fault
reported failed_disk /srv/datanode1-disk
failed=$(disk_of datanode1)
holdfast disk recover "$failed" 2>&1 | grep 'the check failed'
halt datanode1
sed -i "s|^disks = .*|disks = ['/srv/datanode1-disk', '/srv/new-disk']|" datanode1.toml
launch datanode1
reported unusable_disk /srv/new-disk
holdfast disk replace "$failed" --dir /srv/datanode1 --disk /srv/new-disk
halt datanode1
sed -i "s|'/srv/datanode1-disk', ||" datanode1.toml
launch datanode1
healthy

faulty datanode2 /srv/datanode2-disk
printf slow > fault
reported slow_disk "$(address datanode2)"
holdfast disk drain "$(disk_of datanode2)"
within 150 'all(.problems[]; .kind != "slow_disk")'
healthy
