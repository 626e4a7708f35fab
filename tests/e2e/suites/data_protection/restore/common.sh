# shellcheck shell=bash
# Precedes each script of the suite `restore`, after the manual's prelude.
PATH=$PWD:$PATH

await() {
    local deadline=$((SECONDS + 90))
    until "$@"; do
        [ $SECONDS -lt $deadline ] || { env holdfast status >&2; exit 1; }
        sleep 0.5
    done
}

# refused WORDS COMMAND...
refused() {
    ! env "${@:2}" 2> refusal && grep -F -- "$1" refusal
}

# problem KIND PATTERN
problem() {
    query ".problems[] | select(.kind == \"$1\")" status | grep -P -o -- "$2"
}

# Prints the ID of the unknown volume with this name.
unknown() {
    problem unknown_volume "volume '$1' .*holdfast volume adopt \K\d+"
}
