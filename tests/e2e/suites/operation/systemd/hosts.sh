#!/bin/bash
# Hosts with a real systemd, in namespaces. Needs root and cgroup v2. Their files are in the working directory.
# Host N is 10.0.0.N on a private bridge without a route out. Its root is an overlay of ./base that survives reboots.
#   boot N          power on; ./share is /share, and the file ./hN/NAME.img is the device /disks/NAME
#   run N COMMAND   run a command on the host
#   off N           shut down in order
#   cut N           unplug the cable and kill all processes; unlike in a power failure, the page cache survives
#   clean           cut all hosts, and remove the bridge, the loop devices and the cgroups
set -eu
shopt -s nullglob
verb=$1 number=${2:-} top=$PWD
host=$top/h$number
group=$(findmnt -fnt cgroup2 -o TARGET)$(sed -n 's/^0:://p' /proc/self/cgroup)/hosts-$(cksum <<< "$top" | cut -d ' ' -f 1)
# The kernel is shared, so no host may set the clock, load modules or reach the kernel's logs.
confined=(setpriv --bounding-set '-sys_time,-sys_module,-sys_rawio,-syslog,-audit_control,-audit_read,-wake_alarm'
    env -i PATH=/usr/sbin:/usr/bin HOME=/root LANG=C.UTF-8)

lan() { nsenter -n -t "$(cat "$top/lan.pid")" "$@"; }
init() { pgrep -P "$(cat "$host/pid")"; }
is_running() { grep -qs 'populated 1' "$group/$number/cgroup.events"; }

release() {
    while is_running; do sleep 0.1; done
    [ ! -d "$group/$number" ] || find "$group/$number" -depth -type d -delete
    lan ip link del "port$number" 2> /dev/null || true
    for image in "$host"/*.img; do losetup -nO NAME -j "$image" | xargs -r losetup -d; done
}

boot() {
    if [ ! -e lan.pid ]; then
        setsid unshare -n "$0" bridge &> /dev/null &
        until [ -s lan.pid ]; do sleep 0.1; done
    fi
    mkdir -p "$group/$number" "$host"/{upper,work,root} share
    (
        echo $BASHPID > "$group/$number/cgroup.procs"
        exec setsid unshare -nmuiCp --kill-child "$0" inside "$number"
    ) < /dev/null &> "$host/log" &
    echo $! > "$host/pid"
    until [ -e "/proc/$(init)/root/etc/address" ] && [ -S "/proc/$(init)/root/run/dbus/system_bus_socket" ]; do
        kill -0 $! || { cat "$host/log"; exit 1; }
        sleep 0.2
    done
}

# Process 1 of a host.
inside() {
    ip link add eth0 address "02:00:00:00:00:0$number" type veth peer name "port$number" netns "/proc/$(cat lan.pid)/ns/net"
    lan ip link set "port$number" master lan up
    mount -t overlay root -o "lowerdir=$top/base,upperdir=$host/upper,workdir=$host/work" "$host/root"
    cd "$host/root"
    echo "host$number" > etc/hostname
    echo "10.0.0.$number" > etc/address
    mkdir -p share disks
    mount --bind "$top/share" share
    for place in dev run disks; do mount -t tmpfs -o mode=755 $place $place; done
    cp -a /dev/{null,zero,full,random,urandom,tty,fuse} dev/
    chmod 666 dev/*
    mkdir dev/pts
    mount -t devpts -o newinstance,ptmxmode=666,gid=5 pts dev/pts
    ln -s pts/ptmx dev/ptmx
    for image in "$host"/*.img; do cp -a "$(losetup -f --show "$image")" "disks/$(basename "$image" .img)"; done
    mount -t proc proc proc
    mount --bind -o ro proc/sys proc/sys
    cat /proc/sys/kernel/random/uuid > run/boot_id
    mount --bind run/boot_id proc/sys/kernel/random/boot_id
    mount -t sysfs -o ro sys sys
    mount -t cgroup2 cgroup sys/fs/cgroup
    pivot_root . mnt
    cd /
    hash -r
    umount -l /mnt
    mount --make-rshared /
    exec "${confined[@]}" container=other /lib/systemd/systemd
}

case $verb in
boot) boot ;;
inside) inside ;;
bridge)
    ip link add lan up type bridge
    echo $$ > lan.pid
    exec sleep infinity
    ;;
run)
    is_running || { echo "host $number is off" >&2; exit 1; }
    mkdir -p "$group/$number/shell"
    echo $$ > "$group/$number/shell/cgroup.procs"
    exec nsenter -t "$(init)" -n -m -u -i -C -p "${confined[@]}" "${@:3}"
    ;;
off)
    if is_running; then kill -RTMIN+4 "$(init)"; fi
    release
    ;;
cut)
    if is_running; then
        lan ip link set "port$number" down || true
        echo 1 > "$group/$number/cgroup.kill"
    fi
    release
    ;;
clean)
    [ -e lan.pid ] || exit 0
    for name in h[0-9]; do "$0" cut "${name#h}"; done
    kill "$(cat lan.pid)"
    rm lan.pid
    rmdir "$group"
    ;;
*) exit 2 ;;
esac
