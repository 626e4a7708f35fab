#!/bin/bash
# The README's commands. The binary is already built, and `cargo xtask test` is what runs this.
cargo() {
    case "$*" in
        "run --release --no-default-features -- "*) holdfast "${@:5}" ;;
        *) [ "$*" = "xtask test" ] ;;
    esac
}
mkdir -p target/release
ln -s /usr/bin/holdfast target/release/

follow README.md#quick-start
mountpoint /mnt/demo

# The stop flushes the second mount too.
echo kept > /mnt/backup/closed
stop $!
holdfast up --no-mount
mkdir /mnt/again
holdfast mount 127.0.0.1:7400/backup /mnt/again
grep kept /mnt/again/closed
umount /mnt/again
umount -ilc /mnt/backup
stop $!
