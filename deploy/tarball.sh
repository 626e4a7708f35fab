#!/bin/sh
# Builds the tarball: tarball.sh PROGRAM DIRECTORY, both absolute. `cargo xtask dist` calls it.
set -eu
umask 022
program=$1 out=$2 work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
cd "$(dirname "$0")/.."
name=holdfast-$("$program" --version | cut -d ' ' -f 2)-linux-$(uname -m)

install -D -m 755 "$program" "$work/$name/holdfast"
strip --strip-debug "$work/$name/holdfast"
cp -R --no-preserve=mode LICENSE README.md CHANGELOG.md CONTRIBUTING.md SECURITY.md docs deploy "$work/$name"
# A static binary contains glibc.
[ ! -e /usr/share/common-licenses/LGPL-2.1 ] || install -m 644 /usr/share/common-licenses/LGPL-2.1 "$work/$name/LICENSE.glibc"
tar --sort=name --owner=0 --group=0 --numeric-owner -C "$work" -czf "$out/$name.tar.gz" "$name"
