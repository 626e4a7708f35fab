# shellcheck shell=bash
mkdir point
for options in defaults asyncdirs; do
    # The end of a PID namespace kills all its processes at once, as a power failure does. The key ends the session of the last round.
    # Only they are in the mount namespace, which must not keep them from exiting.
    # shellcheck disable=SC2016 # for the inner shell
    unshare --pid --fork unshare --mount --mount-proc bash -euc '
        "$HOLDFAST" mount "$VOLMGR/demo" point -o "$1,client_key=crashing"
        [ "$(findmnt -no SOURCE "$PWD/point")" = "$VOLMGR/demo" ]
        mkfifo "$1.written"
        python3 -c "$3" "point/$2/$1" > "$1.written" &
        read -r < "$1.written"
        sync -f point' - "$options" "$(basename "$A")" \
        'import signal, sys; file = open(sys.argv[1], "wb", 0); file.write(b"saved\n"); print(flush=True); signal.pause()'
done
"$HOLDFAST" mount "$VOLMGR/demo" point -o syncfs,client_key=crashing
[ "$(cat "$A/defaults" "$A/asyncdirs")" = $'saved\nsaved' ]
device=$(findmnt -no MAJ:MIN "$PWD/point" | tr -d ' ')
exec {superblock}< "/sys/class/bdi/$device-fuseblk/read_ahead_kb"
echo last > "point/$(basename "$A")/last"
"$HOLDFAST" umount point
[ "$(cat "$A/last")" = last ]
# By a descriptor, because another mount may take the device at once.
refused 'No such device' cat <&"$superblock"
