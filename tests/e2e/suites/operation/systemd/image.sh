#!/bin/bash
# Builds the root file system of the hosts, Debian 12 with systemd, unless it exists: image.sh DIRECTORY
set -eu
image=$(realpath -m "$1")
[ ! -d "$image" ] || exit 0
rm -rf --one-file-system "$image.partial"
unshare --mount debootstrap --variant=minbase --include=systemd,systemd-sysv,dbus,libpam-systemd,fuse3,iproute2,procps bookworm "$image.partial" > /dev/null
cd "$image.partial/etc"
: > machine-id
: > resolv.conf
rm -f ../var/lib/dbus/machine-id

# These would change the machine's kernel, or need its console.
for unit in systemd-{sysctl,binfmt,pstore,modules-load}.service console-getty.service timers.target; do
    ln -sf /dev/null "systemd/system/$unit"
done

# As with ifupdown, the address goes away during the shutdown.
cat > systemd/system/lan.service << 'END'
[Unit]
Wants=network.target
Before=network.target network-online.target
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=sh -c "ip addr add $(cat /etc/address)/24 dev eth0; ip link set eth0 up"
ExecStop=ip addr flush eth0
END
ln -sf ../lan.service systemd/system/multi-user.target.wants/
mv "$image.partial" "$image"
