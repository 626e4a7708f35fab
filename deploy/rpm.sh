#!/bin/sh
# Builds the RPM: rpm.sh PROGRAM DIRECTORY, both absolute. `cargo xtask dist` calls it.
# Its scriptlets are the Debian package's scripts, with the arguments that dpkg would pass.
set -eu
umask 022
program=$1 out=$2 deploy=$(cd "$(dirname "$0")" && pwd) work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
cd "$work"

sh "$deploy/stage.sh" "$program" root
# /lib and /sbin are links into /usr.
mv root/lib/systemd/system root/usr/lib/systemd
mv root/sbin root/usr

cat > holdfast.spec <<END
Name: holdfast
Version: $("$program" --version | cut -d ' ' -f 2 | tr - '~')
Release: 1
Summary: Distributed POSIX file system
License: Apache-2.0
Requires(post): /usr/bin/systemd-sysusers
Recommends: fuse3

%description
Erasure-coded data and Raft-replicated metadata: the servers, the FUSE client
and the administration commands in one binary.

%post
set -- configure
$(cat "$deploy/debian/postinst")

%preun
# The argument is the number of versions that stay installed.
if [ "\$1" = 0 ]; then set -- remove; else set -- upgrade; fi
$(cat "$deploy/debian/prerm")

%files
%defattr(-, root, root)
/usr/share/holdfast
/usr/share/doc/holdfast
$(find root -name holdfast -type d -prune -o ! -type d -printf '/%P\n')
END
rpmbuild --quiet -bb --buildroot "$work/root" --define "_topdir $work" --define "_dbpath $work/database" \
    --define "_rpmdir $out" --define '_rpmfilename %%{NAME}-%%{VERSION}-%%{RELEASE}.%%{ARCH}.rpm' \
    --define '_build_id_links none' --define "_binary_payload w${RPM_COMPRESSOR_LEVEL:-6}.gzdio" holdfast.spec
