#!/bin/sh
# Copies the files that the Debian package and the RPM share below a directory: stage.sh PROGRAM ROOT.
set -eu
umask 022
program=$1 root=$2 deploy=$(cd "$(dirname "$0")" && pwd)

"$program" install --prefix /usr --root "$root"
strip --strip-debug "$root/usr/bin/holdfast"
install -D -m 644 "$deploy/holdfast.service" "$root/lib/systemd/system/holdfast.service"
install -D -m 644 "$deploy/holdfast.sysusers" "$root/usr/lib/sysusers.d/holdfast.conf"
install -D -m 644 -t "$root/usr/share/holdfast" "$deploy/grafana-dashboard.json" "$deploy/prometheus-alerts.yml"
install -D -m 644 -t "$root/usr/share/holdfast/three-hosts" "$deploy"/three-hosts/*
install -D -m 644 -t "$root/usr/share/holdfast/shares" "$deploy"/shares/*

# The documents keep the layout of the source tree, so that their links work.
doc=$root/usr/share/doc/holdfast
install -D -m 644 -t "$doc" "$deploy/../README.md" "$deploy/../CHANGELOG.md" "$deploy/../CONTRIBUTING.md" "$deploy/../SECURITY.md"
install -m 644 "$deploy/../LICENSE" "$doc/copyright"
cp -R --no-preserve=mode "$deploy/../docs" "$doc"
ln -s copyright "$doc/LICENSE"
ln -s ../../holdfast "$doc/deploy"
# A static binary contains glibc.
[ ! -e /usr/share/common-licenses/LGPL-2.1 ] || install -m 644 /usr/share/common-licenses/LGPL-2.1 "$doc/LICENSE.glibc"
