#!/bin/sh
# The RUSTC_WRAPPER of `cargo xtask test`. Cargo's profiles cannot tell a library from its tests.
# - Test programs and examples are compiled without optimization, in a quarter of the time. The libraries that they link keep their level.
# - Clippy's driver compiles them, and so lints each crate without a pass of its own. It also compiles the targets that have no tests.
lint=
case " $* " in
*" --test "* | *" --cfg test "* | */examples/*)
    lint=clippy-driver
    case $CARGO_CRATE_NAME in
    # These tests run longer without optimization than it takes.
    holdfast_common | holdfast_erasure | holdfast_table) ;;
    *) set -- "$@" -C opt-level=0 -C debug-assertions=off ;;
    esac
    ;;
# The tests start this binary often, and a fixed address saves its relocation at each start.
*" --crate-name holdfast "*) set -- "$@" -C relocation-model=static ;;
*" --crate-name holdfast_bench "*) ;;
*" --crate-type bin "* | *" --crate-type cdylib "*) lint=${CARGO_PRIMARY_PACKAGE:+clippy-driver} ;;
esac
exec ${HOLDFAST_RUSTC_WRAPPER:+"$HOLDFAST_RUSTC_WRAPPER"} ${lint:+"$lint"} "$@"
