#!/bin/sh
# Builds an OCI image archive without a container engine: image.sh PROGRAM DIRECTORY, both absolute. `cargo xtask dist` calls it.
# The base is the Debian release of the Dockerfile, which says why.
set -eu
umask 022
program=$1 out=$2 source=$(cd "$(dirname "$0")/.." && pwd) work=$(mktemp -d)
trap 'rm -r --one-file-system "$work"' EXIT
cd "$work"
version=$("$program" --version | cut -d ' ' -f 2)
image=layout:$version

unshare --mount mmdebstrap --quiet --variant=essential --include=mount,ca-certificates \
    --dpkgopt='path-exclude=/usr/share/locale/*' --dpkgopt='path-exclude=/usr/share/man/*' \
    --dpkgopt='path-exclude=/usr/share/doc/*' --dpkgopt='path-include=/usr/share/doc/*/copyright' bookworm root < /dev/null
# These come from the build host.
rm -rf root/etc/hostname root/etc/resolv.conf root/dev/*
install -m 755 "$program" root/usr/bin/holdfast
strip --strip-debug root/usr/bin/holdfast
install -D -m 644 "$source/LICENSE" root/usr/share/doc/holdfast/copyright
install -d -o 65534 -g 65534 root/data
chroot root /usr/bin/holdfast --version || { echo "the program does not run in the image; build it on Debian 12 or older" >&2; exit 1; }
tar --sort=name --numeric-owner -C root -cf layer.tar .

umoci init --layout layout
umoci new --image "$image"
umoci raw add-layer --image "$image" layer.tar
umoci config --image "$image" --config.entrypoint /usr/bin/holdfast --config.env PATH=/usr/sbin:/usr/bin:/sbin:/bin \
    --config.label org.opencontainers.image.title=Holdfast --config.label org.opencontainers.image.licenses=Apache-2.0 \
    --config.label "org.opencontainers.image.version=$version"
umoci gc --layout layout
tar --sort=name --mode=a+rX -C layout -cf "$out/holdfast-$version-linux-$(uname -m).oci.tar" oci-layout index.json blobs
