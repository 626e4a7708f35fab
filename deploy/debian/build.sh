#!/bin/sh
# Builds the Debian package: build.sh PROGRAM DIRECTORY, both absolute. `cargo xtask dist` calls it.
set -eu
umask 022
program=$1 out=$2 deploy=$(cd "$(dirname "$0")/.." && pwd) work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
cd "$work"

sh "$deploy/stage.sh" "$program" root
install -D -m 755 -t root/DEBIAN "$deploy/debian/postinst" "$deploy/debian/prerm"

# dpkg-shlibdeps wants to be in a source package. It prints nothing for a static binary.
mkdir debian && touch debian/control
libraries=$(dpkg-shlibdeps -O root/usr/bin/holdfast)
# The tilde sorts a release candidate before its release.
cat > root/DEBIAN/control <<END
Package: holdfast
Version: $("$program" --version | cut -d ' ' -f 2 | tr - '~')
Architecture: $(dpkg --print-architecture)
Maintainer: The Holdfast developers
Section: admin
Priority: optional
Installed-Size: $(du -sk root | cut -f 1)
Depends: ${libraries:+${libraries#*=}, }systemd | systemd-sysusers
Recommends: fuse3
Description: distributed POSIX file system
 Erasure-coded data and Raft-replicated metadata: the servers, the FUSE client and the administration commands in one binary.
END
mkdir -p "$out"
dpkg-deb --root-owner-group -Zgzip "-z${DPKG_DEB_COMPRESSOR_LEVEL:-6}" --build root "$out"
