#!/bin/sh
# A RUSTC_WRAPPER that compiles test programs without optimization, in a quarter of the time. Cargo's profiles cannot tell a
# library from its tests. The libraries that a test program links keep their level.
case " $* " in
*" --test "*)
    case $CARGO_CRATE_NAME in
    # These tests run longer without optimization than it takes.
    holdfast_common | holdfast_erasure | holdfast_table) ;;
    *) set -- "$@" -C opt-level=0 -C debug-assertions=off ;;
    esac
    ;;
esac
exec ${HOLDFAST_RUSTC_WRAPPER:+"$HOLDFAST_RUSTC_WRAPPER"} "$@"
