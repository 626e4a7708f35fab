#!/bin/sh
{ # The shell runs nothing before it has read the closing brace, so a truncated copy of this script has no effect.
set -eu
umask 022

# `cargo xtask dist --url` fills in the address of the release.
from=''
prefix=/usr/local

usage() {
    cat <<END
Installs or upgrades Holdfast from the tarball of a release, after verifying its checksum.
It starts and restarts nothing.

Usage: install.sh [--from URL|DIR] [--prefix DIR]

  --from URL|DIR  Location of SHA256SUMS and the tarball${from:+ [default: $from]}
  --prefix DIR    /usr/local or /usr [default: /usr/local]
END
}

fail() {
    echo "install.sh: $*" >&2
    exit 1
}

has() {
    command -v "$1" > /dev/null
}

fetch() {
    case $from in
        http://* | https://*)
            if has curl; then
                curl --fail --silent --show-error --location --proto-redir =https \
                    --connect-timeout 30 --speed-limit 1 --speed-time 60 --output "$work/$1" "$from/$1"
            elif has wget; then
                wget -q -T 60 -t 1 -O "$work/$1" "$from/$1"
            else
                fail "downloading needs curl or wget"
            fi
            ;;
        *) cp -- "$from/$1" "$work/$1" ;;
    esac || fail "cannot fetch $from/$1; nothing was installed"
}

while [ $# -gt 0 ]; do
    case $1 in
        --from) from=${2:?--from needs a value} && shift ;;
        --prefix) prefix=${2:?--prefix needs a value} && shift ;;
        -h | --help) usage && exit ;;
        *) fail "unknown argument '$1'; see --help" ;;
    esac
    shift
done

case $(uname -s)/$(uname -m) in
    Linux/x86_64) architecture=x86_64 ;;
    Linux/aarch64 | Linux/arm64) architecture=aarch64 ;;
    *) fail "there is no binary for $(uname -s) on $(uname -m), only for Linux on x86_64 and aarch64" ;;
esac
# systemd finds units and generators only below these two.
case $prefix in
    /usr) other=/usr/local ;;
    /usr/local) other=/usr ;;
    *) fail "the prefix must be /usr/local or /usr; for another, unpack the tarball and run 'holdfast install'" ;;
esac
[ -n "$from" ] || fail "this copy does not know the address of its release; use --from"
[ "$(id -u)" = 0 ] || fail "run this script as root"
if [ -e /usr/bin/holdfast ] && { dpkg-query --search /usr/bin/holdfast || rpm --query --file /usr/bin/holdfast; } > /dev/null 2>&1; then
    fail "Holdfast is installed from a package; upgrade the package instead"
fi
[ ! -e "$other/bin/holdfast" ] || fail "Holdfast is installed in $other; use --prefix $other"

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
trap 'exit 1' HUP INT PIPE TERM

fetch SHA256SUMS
line=$(grep -E "^[0-9a-f]{64}  holdfast-[0-9A-Za-z.+-]+-linux-$architecture\.tar\.gz\$" "$work/SHA256SUMS") || :
[ "$(echo "$line" | grep -c .)" = 1 ] || fail "$from/SHA256SUMS must list exactly one tarball for $architecture; nothing was installed"
tarball=${line##* }
fetch "$tarball"
checksum=$(sha256sum < "$work/$tarball")
[ "${checksum%% *}" = "${line%% *}" ] || fail "$tarball does not match its checksum; nothing was installed"

tar -C "$work" -xzf "$work/$tarball"
files=$work/${tarball%.tar.gz}
"$files/holdfast" --version || fail "cannot run the binary; if ${TMPDIR:-/tmp} is mounted with noexec, set TMPDIR"
"$files/holdfast" install --prefix "$prefix"
if has systemd-sysusers; then
    mkdir -p "$prefix/lib/systemd/system" "$prefix/lib/sysusers.d"
    sed "s|^ExecStart=/usr/|ExecStart=$prefix/|" "$files/deploy/holdfast.service" > "$prefix/lib/systemd/system/holdfast.service"
    cat "$files/deploy/holdfast.sysusers" > "$prefix/lib/sysusers.d/holdfast.conf"
    sh "$files/deploy/debian/postinst" configure
    echo "installed holdfast.service and its user; nothing was started or restarted"
else
    echo "holdfast.service was not installed, because this host has no systemd-sysusers"
fi
}
