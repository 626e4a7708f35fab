# shellcheck shell=bash
# shellcheck source=/dev/null
. "$SUITE/../../operation/status/common.sh"
add volmgr1 metanode1 datanode{1..3}
holdfast volume create demo --code 2+1
mkdir /mnt/demo
holdfast mount "$HOLDFAST_VOLMGR/demo" /mnt/demo
seq -f '/mnt/demo/%g-long' 200 | sed "s/long/$(printf %0200d 0)/" | xargs touch
holdfast snapshot create demo full
rm /mnt/demo/*

limit_memory() {
    halt metanode1
    sed -i /memory/d metanode1.toml
    echo "memory = '$1'" >> metanode1.toml
    launch metanode1
}

limit_memory 300K
refused 'nothing was changed: the metanode lacks about' holdfast snapshot rollback demo full --yes
[ -z "$(ls /mnt/demo)" ]
query 'map(.name) == ["full"]' snapshot list demo
limit_memory 480K
holdfast snapshot rollback demo full --yes
same /mnt/demo/.snapshots/full /mnt/demo
