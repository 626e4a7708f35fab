#!/bin/bash
# The install script, with the files of a release in `files/`. They were packed for the address that is served here.
mkdir /run/temporary served
export TMPDIR=/run/temporary
sums=files/SHA256SUMS
tarball=$(basename files/*.tar.gz)
python3 -m http.server --bind 127.0.0.1 --directory served 8000 2> /dev/null &
retry curl --silent --output /dev/null http://127.0.0.1:8000/

written() {
    find /usr/local/{bin,lib,share} /usr/sbin /var/lib /etc/passwd "$TMPDIR" -maxdepth 1 -printf '%p %T@\n' | grep -v "^$TMPDIR "
}
before=$(written)

# refused WORDS COMMAND...: the command fails with these words, and leaves nothing behind.
refused() {
    if "${@:2}" 2> said; then exit 1; fi
    grep -F -- "$1" said
    [ "$(written)" = "$before" ]
}

refused 'cannot fetch' sh files/install.sh
head -c 70 $sums > served/SHA256SUMS
refused 'exactly one tarball' sh files/install.sh
cp $sums served
refused 'cannot fetch' sh files/install.sh
head -c 100000 "files/$tarball" > "served/$tarball"
refused 'does not match its checksum' sh files/install.sh
ln -f "files/$tarball" served
sed -E "s/^.{64}/$(printf %064d 0)/" $sums > served/SHA256SUMS
refused 'does not match its checksum' sh files/install.sh --from served
cp $sums served
refused 'there is no binary for Linux on' setarch linux32 sh files/install.sh
refused 'as root' runuser -u nobody -- sh < files/install.sh
refused 'use --from' sh deploy/install.sh
refused 'prefix must be' sh files/install.sh --prefix /opt
for lines in $(seq 2 $(($(wc -l < files/install.sh) - 1))); do
    if head -n "$lines" files/install.sh | sh 2> /dev/null; then exit 1; fi
done
[ "$(written)" = "$before" ]

cp files/install.sh served
curl --silent http://127.0.0.1:8000/install.sh | sh
[ -z "$(ls -A $TMPDIR)" ]
grep '^ExecStart=/usr/local/bin/holdfast serve' /usr/local/lib/systemd/system/holdfast.service
[ "$(stat -c %U:%a /var/lib/holdfast)" = holdfast:750 ]
/sbin/mount.holdfast --help > /dev/null
before=$(written)
refused 'use --prefix /usr/local' sh files/install.sh --prefix /usr
kill $!
