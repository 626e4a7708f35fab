#!/bin/sh
# Builds the Debian package: build.sh PROGRAM DIRECTORY, both absolute. `cargo xtask dist` calls it.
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
install -D -m 644 -t root/usr/share/holdfast/shares "$deploy"/shares/*

# The documents keep the layout of the source tree, so that their links work.
doc=root/usr/share/doc/holdfast
install -D -m 644 -t $doc "$deploy/../README.md" "$deploy/../CHANGELOG.md" "$deploy/../CONTRIBUTING.md" "$deploy/../SECURITY.md"
install -m 644 "$deploy/../LICENSE" $doc/copyright
cp -R --no-preserve=mode "$deploy/../docs" $doc
ln -s copyright $doc/LICENSE
ln -s ../../holdfast $doc/deploy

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
 Erasure-coded data and Raft-replicated metadata: the servers, the FUSE client and the administration commands in one binary.
END
mkdir -p "$out"
dpkg-deb --root-owner-group -Zgzip "-z${DPKG_DEB_COMPRESSOR_LEVEL:-6}" --build root "$out"
