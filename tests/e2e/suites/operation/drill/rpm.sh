#!/bin/bash
# The RPM in the working directory, on a host that appears to run systemd.
mkdir -p /run/systemd/system
printf '#!/bin/sh\necho "$*" >> /run/calls\n' > systemctl
install systemctl /usr/bin
# The database of a Debian host knows none of the dependencies.
rpm=(rpm --dbpath /var/lib/rpm --nodeps)

"${rpm[@]}" --install holdfast-*.rpm
ls -L /usr/bin/volmgr /sbin/mount.fuse.holdfast /usr/share/man/man1/holdfast.1 /usr/share/doc/holdfast/deploy/shares/smb.conf
cmp deploy/holdfast.service /usr/lib/systemd/system/holdfast.service
[ "$(stat -c %U:%a /var/lib/holdfast)" = holdfast:750 ]
runuser -u holdfast -- metanode format --dir /var/lib/holdfast/metanode

# To the scriptlets, this is an upgrade.
"${rpm[@]}" --reinstall holdfast-*.rpm
diff /run/calls <(printf '%s\n' daemon-reload daemon-reload)

"${rpm[@]}" --erase holdfast
diff /run/calls <(printf '%s\n' daemon-reload daemon-reload 'disable --now holdfast')
[ -z "$(find /usr/{bin,sbin,share,share/doc,lib/systemd/system} -maxdepth 1 -name '*holdfast*')" ]
id holdfast
test -e /var/lib/holdfast/metanode/superblock
