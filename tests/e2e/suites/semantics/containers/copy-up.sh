# shellcheck shell=bash
# CAP_NET_RAW, permitted and effective.
capability=0x0100000200200000000000000000000000000000
privileges() {
    echo "$(stat -c '%a %u' "$1") $(getfattr --absolute-names -m security.capability "$1" | grep -c '^security')"
}
grant() {
    chmod 6755 "$1"
    setfattr -n security.capability -v $capability "$1"
}

mkdir lower merged "$A/upper" "$A/work"
for name in touched linked moved given; do
    install -o 7 /bin/true lower/$name
    grant lower/$name
done
install -d -o 65534 -m 2777 lower/shared
for name in read written truncated allocated; do
    install -m 6777 /bin/true lower/shared/$name
done
mount -t overlay -o "lowerdir=lower,upperdir=$A/upper,workdir=$A/work" overlay merged
touch merged/touched
ln merged/linked merged/second
mv merged/moved merged/elsewhere
for name in touched linked elsewhere; do
    [ "$(privileges "$B/upper/$name")" = "6755 7 1" ]
done
chown 7:0 merged/given
[ "$(privileges "$B/upper/given")" = "755 7 0" ]

# The overlay acts as root, and the calling thread is not.
(
    cd merged || exit
    setpriv --reuid 7 --regid 7 --clear-groups bash -euc '
        touch shared/read
        echo >> shared/written
        truncate -s 1 shared/truncated
        fallocate -l 1M shared/allocated'
)
[ "$(cd "$B/upper/shared" && stat -c %a . read written truncated allocated | xargs)" = "2777 6777 777 777 777" ]

# One process makes the same calls as a copy-up, with the same owner.
touch "$A/plain"
for file in "$A/plain" merged/touched; do
    grant "$file"
    perl -e 'chmod(06755, @ARGV) && chown(0, 0, @ARGV) or die' "$file"
    [ "$(privileges "$file")" = "755 0 0" ]
done
umount merged
