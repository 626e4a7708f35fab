#!/bin/bash
# Precedes each script of the suites `drill`, `mirror`, `restore` and `status`.
# It does what a person does without being told: open another terminal for a server, and wait.
#
# The suite `drill` runs its scripts on a host of its own, with `bash -eu`. Before that, tests/e2e/src/manual.rs replaces each line
# `follow PAGE#SECTION [N]` with the commands of that section of the manual, or of its Nth block.
set -x +o pipefail

retry() {
    until "$@"; do sleep 1; done
}

# Starts a server in the background, and waits until it prints that it is ready. $! is its process ID.
start() {
    local output
    output=$(mktemp -p /run)
    env "$@" > "$output" &
    until [ -s "$output" ]; do
        kill -0 $!
        sleep 0.2
    done
}

stop() {
    kill "$@"
    wait "$@"
}

stop_all() {
    # shellcheck disable=SC2046 # one word for each job
    kill $(jobs -p)
    wait
}

# query FILTER COMMAND...: applies a jq filter to the command's JSON. Fails if the result is false or empty.
query() {
    env holdfast "${@:2}" --json | jq -e "$1"
}

# A slow disk is tolerated, because other tests use the same one: see `health::wait_until_well`.
is_healthy() {
    env holdfast status || query 'any(.problems[]; .kind == "slow_disk")' status
}

holdfast() {
    case "$*" in
        *--check-config*) env holdfast "$@" ;;
        "up "* | console | "console --"* | *" serve "* | "audit-trail "*) start holdfast "$@" ;;
        status) retry is_healthy ;;
        *) env holdfast "$@" ;;
    esac
}
