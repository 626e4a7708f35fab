# shellcheck shell=bash
for name in replaced removed foreign foreign-removed; do
    echo "$name" > "$A/$name"
    bind "$A/$name" "$name"
done
sed -i s/e/E/ "$A/replaced" "$B/foreign"
rm "$A/removed" "$B/foreign-removed"
await_reaping "$A"
await_reaping "$B"
for name in replaced removed foreign foreign-removed; do
    echo more >> "$name"
    [ "$(cat "$name")" = "$name"$'\n'more ]
    [ "$(stat -c %h "$name")" = 0 ]
done

# Space returns when the last reference is gone, although the kernel has cached both names.
before=$(used_mib "$A")
dd if=/dev/urandom of="$A/large" bs=1M count=8 conv=fsync status=none
mv "$A/large" "$A/moved"
ln "$A/moved" "$A/second"
bind "$A/moved" large
sleep 1.2
rm "$B/moved" "$B/second"
await_reaping "$B"
[ "$(wc -c < large)" = $((8 << 20)) ]
umount large
eventually uses_at_most "$B" "$((before + 1))"

# The kernel keeps a directory while it caches a name in it.
has_inodes_at_most() {
    [ "$(df --output=iused "$B" | tr -dc 0-9)" -le "$1" ]
}
before=$(df --output=iused "$B" | tr -dc 0-9)
mkdir "$A/tree"
[ ! -e "$A/tree/absent" ]
rmdir "$B/tree"
eventually has_inodes_at_most "$before"
