#!/bin/bash
# Precedes each scenario of the suite `released`. A scenario exercises the `holdfast` in PATH on a test host, and prints:
#   json COMMAND|VALUE    what a command answered
#   scraped SOURCE|LINE   a line of a metrics endpoint
#   anything else         an item of the list, as it stands
# It waits for each state, so that every run shows the same fields.
set -euo pipefail

# Runs a command with --json. Its name is the first argument; the exit code may report a problem of the cluster.
answer() {
    local words
    read -ra words <<< "$1"
    { holdfast "${words[@]}" "${@:2}" --json || [ $? -ge 3 ]; } | sed "s/^/json $1|/"
}

# Repeats `answer` until its output matches a regular expression.
answer_with() {
    until answer "${@:2}" | grep -E "$1"; do sleep 0.2; done
}

# Like `answer`, for a server. $! is its process ID.
server() {
    local words
    read -ra words <<< "$1"
    : > "$1.json"
    holdfast "${words[@]}" "${@:2}" --json > "$1.json" &
    until grep -q '}$' "$1.json"; do kill -0 $!; sleep 0.2; done
    sed -n "1s/^/json $1|/p" "$1.json"
}

stop() {
    kill $!
    wait $!
}

scrape() {
    exec 3<> "/dev/tcp/127.0.0.1/$2"
    printf 'GET /metrics HTTP/1.0\r\n\r\n' >&3
    grep -E '^(# TYPE )?holdfast_' <&3 | sed "s/^/scraped $1|/"
}

exit_code() {
    local code=0
    holdfast "${@:2}" > /dev/null 2>&1 || code=$?
    echo "exit $1 $code"
}

# The first number of a JSON field on standard input.
number() {
    grep -oE "\"$1\":[0-9]+" | sed -n '1s/.*://p'
}
