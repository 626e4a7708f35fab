# shellcheck shell=bash
for remover in "$A" "$B"; do
    mkfifo -m 666 "$A/fifo"
    mkdir "$A/directory"
    bind "$A/fifo" fifo
    exec 3<> "$A/fifo"
    local_directory=$PWD
    cd "$A/directory" || exit
    rm -r "$remover/fifo" "$remover/directory"
    [ "$(stat -c '%h %F' . "$local_directory/fifo")" = $'0 directory\n0 fifo' ]
    [ -z "$(ls)" ]
    refused 'No such file or directory' touch new
    cd "$local_directory" || exit
    setpriv --reuid 1000 --regid 1000 --clear-groups sh -c 'echo hello > /dev/stdout' >&3
    read -r line <&3
    [ "$line" = hello ]
    exec 3>&-
    umount fifo
done
