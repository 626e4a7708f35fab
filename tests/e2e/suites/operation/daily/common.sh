# shellcheck shell=bash
# Precedes each script of the suite `daily`, after the manual's prelude.
PATH=$PWD:$PATH
exec 9< "$(which holdfast)"

# as UID COMMAND...: runs it as a user without a credential, who may not be able to reach the binary by its path.
as() {
    local program=$2
    [ "$program" != holdfast ] || program=/proc/self/fd/9
    HOME=/nonexistent setpriv --reuid "$1" --regid "$1" --clear-groups "$program" "${@:3}"
}

# refused WORDS COMMAND...
refused() {
    local said
    if said=$("${@:2}" 2>&1); then return 1; fi
    [[ $said == *"$1"* ]]
}

# eventually SECONDS COMMAND...
eventually() {
    local - deadline=$((SECONDS + $1))
    set +x
    until "${@:2}" > /dev/null 2>&1; do
        [ $SECONDS -lt $deadline ] || { "${@:2}"; return; }
        sleep 0.3
    done
}
