# shellcheck shell=bash
# apt-get installs a package into an overlay of this machine whose upper layer is on the volume. The package is made here: rooms have no network.
mkdir -p upper work "$LOCAL"/{all,package/DEBIAN,package/opt}
cp -r /usr/include/linux "$LOCAL/package/opt"
printf '%s\n' 'Package: headers' 'Version: 1' 'Architecture: all' 'Maintainer: Tester' 'Description: Files' > "$LOCAL/package/DEBIAN/control"
dpkg-deb -b "$LOCAL/package" upper/headers.deb
inside() {
    unshare -m sh -ec "mount -t overlay none -o lowerdir=/,upperdir=upper,workdir=work $LOCAL/all; mount -B /dev $LOCAL/all/dev; chroot $LOCAL/all $*"
}
inside apt-get install -qq /headers.deb
diff -r /usr/include/linux upper/opt/linux
inside apt-get remove -qq headers
test ! -e upper/opt/linux
