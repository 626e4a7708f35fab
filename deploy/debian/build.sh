#!/bin/sh
# Makes the Debian package: build.sh PROGRAM DIRECTORY, both absolute. `cargo xtask package` calls it.
set -eu
umask 022
program=$1 out=$2 deploy=$(cd "$(dirname "$0")/.." && pwd) work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
cd "$work"

"$program" install --prefix /usr --root root
strip --strip-debug root/usr/bin/holdfast
install -D -m 644 "$deploy/holdfast.service" root/lib/systemd/system/holdfast.service
install -D -m 644 "$deploy/holdfast.sysusers" root/usr/lib/sysusers.d/holdfast.conf
install -D -m 644 -t root/usr/share/holdfast "$deploy/grafana-dashboard.json" "$deploy/prometheus-alerts.yml"
install -D -m 644 -t root/usr/share/holdfast/three-hosts "$deploy"/three-hosts/*
install -D -m 644 -t root/usr/share/doc/holdfast "$deploy/../docs/OPERATIONS.md"
install -D -m 755 -t root/DEBIAN "$deploy/debian/postinst" "$deploy/debian/prerm"

# dpkg-shlibdeps wants to be in a source package.
mkdir debian && touch debian/control
libraries=$(dpkg-shlibdeps -O root/usr/bin/holdfast)
cat > root/DEBIAN/control <<END
Package: holdfast
Version: $("$program" --version | cut -d ' ' -f 2)
Architecture: $(dpkg --print-architecture)
Maintainer: The Holdfast developers
Section: admin
Priority: optional
Installed-Size: $(du -sk root | cut -f 1)
Depends: ${libraries#*=}, systemd | systemd-sysusers
Recommends: fuse3
Description: distributed POSIX file system
 Erasure-coded data and Raft-replicated metadata: all roles, the mount and the operator's commands in one program.
END
mkdir -p "$out"
dpkg-deb --root-owner-group -Zgzip -z6 --build root "$out"
