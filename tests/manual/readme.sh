#!/bin/bash
# The README's commands. The binary is already built, and `cargo xtask test` is what runs this.
cargo() {
    case "$*" in
        "run --release -- "*) holdfast "${@:4}" ;;
        *) [ "$*" = "xtask test" ] ;;
    esac
}
mkdir -p target/release
ln -s /usr/bin/holdfast target/release/

follow README.md#quick-start
mountpoint /mnt/demo
umount /mnt/backup
stop $!
